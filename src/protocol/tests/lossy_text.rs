//! Strings that are not valid UTF-8.

use bytes::Bytes;

use super::encoded;
use crate::messages::fetch_request::FetchTopic;
use crate::messages::{ApiVersionsRequest, FetchRequest, TopicName};
use crate::{Api, StrBytes};

/// Stands for an invalid byte until the message is encoded.
const MARK: &str = "~";

fn with_invalid_bytes(body: &[u8]) -> Bytes {
    let invalid = |&byte: &u8| {
        if byte == MARK.as_bytes()[0] {
            0xff
        } else {
            byte
        }
    };
    body.iter().map(invalid).collect()
}

/// A request with `text` in a tagged field, inside an array and at the end.
fn fetch(version: i16, text: &str) -> FetchRequest {
    let text = || StrBytes::from_string(text.to_owned());
    let topic = FetchTopic::default().with_topic(TopicName(text()));
    FetchRequest::default()
        .with_cluster_id((version >= 12).then(text))
        .with_max_bytes(77)
        .with_topics(vec![topic.clone(), FetchTopic::default(), topic])
        .with_rack_id(text())
}

#[test]
fn invalid_bytes_become_replacement_characters_and_the_rest_is_unchanged() {
    for version in [11, 12] {
        // From 43 bytes on, the repaired string needs a wider varint than the original.
        for count in [1, 2, 40, 41, 42, 43, 100, 6000] {
            let text = format!("é{}", MARK.repeat(count));
            let body = with_invalid_bytes(&encoded(&fetch(version, &text), version));
            let checked = Api::Fetch.check_request(version, body.clone()).unwrap();
            assert!(checked.decoded_size() > body.len() + 3 * 2 * count);
            let decoded: FetchRequest = checked.decode_request().unwrap();
            assert_eq!(decoded, fetch(version, &text.replace(MARK, "\u{fffd}")));
        }
    }
}

#[test]
fn a_repaired_string_is_truncated_to_the_protocol_limit() {
    let name = StrBytes::from_string(MARK.repeat(32_767));
    let request = ApiVersionsRequest::default().with_client_software_name(name);
    let body = with_invalid_bytes(&encoded(&request, 3));
    let checked = Api::ApiVersions.check_request(3, body).unwrap();
    let decoded: ApiVersionsRequest = checked.decode_request().unwrap();
    assert_eq!(*decoded.client_software_name, "\u{fffd}".repeat(32_767 / 3));
}
