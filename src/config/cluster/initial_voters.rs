//! The first voters of a dynamic quorum (KIP-853), as `kafka-storage format --initial-controllers`
//! takes them.

use std::fmt;

use base64::Engine;
use base64::alphabet::URL_SAFE;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use ringlog_protocol::types::{DirectoryId, NodeId};

use super::check::is_unroutable;
use super::{QuorumVoter, voter};

/// The largest metadata quorum.
pub const VOTER_COUNT_MAX: usize = 64;

const LIST_SIZE_MAX: usize = 32 << 10;
const HOST_SIZE_MAX: usize = 255;

/// Kafka reserves the directory IDs below this number.
const RESERVED_DIRECTORY_ID_COUNT: u128 = 100;

/// Java's decoder. It ignores the unused bits of the last character, and Helm charts rely on that:
/// they generate IDs as 22 random letters and digits.
const JAVA_BASE64: GeneralPurpose = GeneralPurpose::new(
    &URL_SAFE,
    GeneralPurposeConfig::new()
        .with_decode_allow_trailing_bits(true)
        .with_decode_padding_mode(DecodePaddingMode::Indifferent),
);

/// A voter, and the ID that formatting gives to its metadata directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct InitialVoter {
    pub endpoint: QuorumVoter,
    pub directory_id: DirectoryId,
}

/// At least one voter, ordered by node ID. Node IDs and addresses are distinct.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct InitialVoters(Vec<InitialVoter>);

impl InitialVoters {
    /// Parses `id@host:port:directory` entries that are separated by commas.
    pub fn parse(text: &str) -> Result<InitialVoters, String> {
        if text.len() > LIST_SIZE_MAX {
            return Err(format!("the list is longer than {LIST_SIZE_MAX} bytes"));
        }
        let entries = text.split(',').map(str::trim).filter(|it| !it.is_empty());
        let mut voters: Vec<InitialVoter> = Vec::new();
        for (number, entry) in (1..).zip(entries) {
            if number > VOTER_COUNT_MAX {
                return Err(format!("a quorum has at most {VOTER_COUNT_MAX} voters"));
            }
            let voter = parse_entry(entry).map_err(|reason| format!("entry {number} {reason}"))?;
            for other in &voters {
                check_distinct(&other.endpoint, &voter.endpoint)?;
            }
            voters.push(voter);
        }
        if voters.is_empty() {
            return Err("the list names no controller".to_owned());
        }
        voters.sort_by_key(|voter| voter.endpoint.node_id);
        Ok(InitialVoters(voters))
    }

    pub fn as_slice(&self) -> &[InitialVoter] {
        &self.0
    }

    pub fn get(&self, node_id: NodeId) -> Option<&InitialVoter> {
        (self.0.iter()).find(|voter| voter.endpoint.node_id == node_id)
    }
}

impl fmt::Display for InitialVoters {
    /// Writes one line that [`InitialVoters::parse`] reads.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, voter) in self.0.iter().enumerate() {
            let (endpoint, directory_id) = (&voter.endpoint, voter.directory_id);
            let (node_id, host, port) = (endpoint.node_id, &endpoint.host, endpoint.port);
            let separator = if index == 0 { "" } else { "," };
            if host.contains(':') {
                write!(f, "{separator}{node_id}@[{host}]:{port}:{directory_id}")?;
            } else {
                write!(f, "{separator}{node_id}@{host}:{port}:{directory_id}")?;
            }
        }
        Ok(())
    }
}

fn parse_entry(entry: &str) -> Result<InitialVoter, &'static str> {
    const MALFORMED: &str = "is not of the form id@host:port:directory; write, for example, \
        1@host1:9093:JEXY6aqzQY-32P5TStzaFg, with an ID from `ringlog cluster random-uuid`";
    let (endpoint, directory) = entry.rsplit_once(':').ok_or(MALFORMED)?;
    let endpoint = voter(endpoint).ok_or(MALFORMED)?;
    let is_valid = |c: char| c.is_alphanumeric() || "-._:%".contains(c);
    if endpoint.host.len() > HOST_SIZE_MAX || !endpoint.host.chars().all(is_valid) {
        return Err("has an invalid host name");
    }
    if is_unroutable(&endpoint.host, endpoint.port) {
        return Err("has a wildcard address or port 0, to which other nodes cannot connect");
    }
    let bytes = JAVA_BASE64.decode(directory).ok();
    let bytes = bytes.and_then(|bytes| <[u8; 16]>::try_from(bytes).ok());
    let bytes = bytes.filter(|bytes| u128::from_be_bytes(*bytes) >= RESERVED_DIRECTORY_ID_COUNT);
    let bytes = bytes.ok_or(
        "has an invalid or reserved directory ID; `ringlog cluster random-uuid` generates one",
    )?;
    Ok(InitialVoter {
        endpoint,
        directory_id: DirectoryId(bytes),
    })
}

fn check_distinct(one: &QuorumVoter, other: &QuorumVoter) -> Result<(), String> {
    let (id, other_id) = (one.node_id, other.node_id);
    if id == other_id {
        return Err(format!("node ID {id} is listed twice"));
    }
    if one.port == other.port && one.host.eq_ignore_ascii_case(&other.host) {
        return Err(format!("nodes {id} and {other_id} have the same address"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "JEXY6aqzQY-32P5TStzaFg";

    #[test]
    fn kafkas_spellings_are_normalized() {
        let text = format!(" 2@[::1]:9093:{ID}==, +1@host:1:JEXY6aqzQY-32P5TStzaFv,,");
        let voters = InitialVoters::parse(&text).unwrap();
        let normal = format!("1@host:1:{ID},2@[::1]:9093:{ID}");
        assert_eq!(voters.to_string(), normal);
        assert_eq!(InitialVoters::parse(&normal), Ok(voters));
    }

    #[test]
    fn invalid_lists_are_rejected_with_the_reason() {
        let many = (0..=VOTER_COUNT_MAX).map(|id| format!("{id}@h{id}:1:{ID},"));
        for (text, reason) in [
            (" , ".to_owned(), "names no controller"),
            ("1@host:9093".to_owned(), "entry 1 is not of the form"),
            (format!("1@a:1:{ID},-2@b:1:{ID}"), "entry 2 is not"),
            (format!("1@a\nb:1:{ID}"), "invalid host name"),
            (format!("1@0.0.0.0:1:{ID}"), "wildcard address"),
            ("1@a:1:short".to_owned(), "directory ID"),
            ("1@a:1:AAAAAAAAAAAAAAAAAAAAAQ".to_owned(), "reserved"),
            (format!("1@a:1:{ID},1@b:1:{ID}"), "listed twice"),
            (format!("1@a:1:{ID},2@A:1:{ID}"), "same address"),
            (many.collect(), "at most 64 voters"),
            (" ".repeat(LIST_SIZE_MAX + 1), "longer than"),
        ] {
            let error = InitialVoters::parse(&text).unwrap_err();
            assert!(error.contains(reason), "{text}: {error}");
        }
    }
}
