//! `/share-groups`: the share partitions that this broker has loaded, as JSON.

use std::sync::Arc;

use ringlog_io::http::{Response, Status};

use super::Monitor;

impl Monitor {
    pub(in crate::server) async fn share_groups_page(&self, query: &str) -> Response {
        let encoded = query.split('&').find_map(|it| it.strip_prefix("group="));
        let group_id = match encoded.map(percent_decode) {
            Some(None) => {
                let reason = "the parameter group must be percent-encoded UTF-8";
                return Response::refused(Status::BadRequest, reason);
            }
            decoded => decoded.flatten().map(Arc::from),
        };
        let scrape = self.shard.scrape_shares(group_id).await;
        let json = serde_json::to_string(&scrape).expect("plain data becomes JSON");
        Response::ok("application/json", json)
    }
}

pub(in crate::server) fn percent_decode(text: &str) -> Option<String> {
    let (mut bytes, mut decoded) = (text.bytes(), Vec::new());
    while let Some(byte) = bytes.next() {
        let mut digit = || char::from(bytes.next()?).to_digit(16);
        decoded.push(match byte {
            b'%' => (digit()? * 16 + digit()?) as u8,
            b'+' => b' ',
            _ => byte,
        });
    }
    String::from_utf8(decoded).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn group_ids_are_percent_decoded() {
        assert_eq!(percent_decode("a%26b+%C3%bc").as_deref(), Some("a&b ü"));
        for invalid in ["%", "%4", "%zz", "%ff"] {
            assert_eq!(percent_decode(invalid), None, "{invalid}");
        }
    }
}
