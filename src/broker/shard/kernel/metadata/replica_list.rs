//! The contents of `ringlog-partitions`: how far this node has come in creating each replica.
//!
//! Release 0.5.0 reads the lines that begin with a topic ID, and skips the others.

use std::collections::BTreeMap;
use std::fmt::Write;

use ringlog_protocol::types::{TopicId, TopicIdPartition};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Creation {
    /// The broker knows of the replica, and has not let it take records.
    Pending,
    /// The log has existed, and may have taken records.
    Done,
    /// A startup could not determine whether the log has existed.
    Unknown,
}

impl Creation {
    const ALL: [Creation; 3] = [Creation::Done, Creation::Pending, Creation::Unknown];

    fn prefix(self) -> &'static str {
        match self {
            Creation::Done => "",
            Creation::Pending => "pending ",
            Creation::Unknown => "unknown ",
        }
    }
}

pub(super) type ReplicaList = BTreeMap<TopicIdPartition, Creation>;

pub(super) const SEAL_SIZE: usize = "sealed 01234567\n".len();

/// Returns the last line of a file, which ties the preceding lines to their writer. `checksum` is
/// that of the bytes before `lines`, or 0 if there are none.
pub(super) fn seal(checksum: u32, lines: &str, writer: &str) -> String {
    let checksum = crc32c::crc32c_append(checksum, lines.as_bytes());
    let checksum = crc32c::crc32c_append(checksum, writer.as_bytes());
    format!("sealed {checksum:08x}\n")
}

/// Returns whether `text` is exactly what `writer` has sealed.
pub(super) fn is_sealed_by(text: &str, writer: &str) -> bool {
    text.rfind("sealed ")
        .is_some_and(|at| text[at..] == seal(0, &text[..at], writer))
}

pub(super) fn encode(list: &ReplicaList, writer: &str) -> String {
    let mut text = encode_lines(list, usize::MAX);
    text.push_str(&seal(0, &text, writer));
    text
}

/// Returns the entries without a seal, in lines of at most `partition_count_max` partitions.
pub(super) fn encode_lines(list: &ReplicaList, partition_count_max: usize) -> String {
    let mut text = String::new();
    for creation in Creation::ALL {
        let replicas = Vec::from_iter(list.iter().filter(|it| *it.1 == creation).map(|it| it.0));
        let topics = replicas.chunk_by(|a, b| a.topic_id == b.topic_id);
        for of_topic in topics.flat_map(|it| it.chunks(partition_count_max)) {
            let _ = write!(text, "{}{}", creation.prefix(), of_topic[0].topic_id);
            for of in of_topic {
                let _ = write!(text, " {}", of.partition);
            }
            text.push('\n');
        }
    }
    text
}

/// Parses a list, and skips corrupt entries.
pub(super) fn decode(text: &str) -> ReplicaList {
    let mut list = ReplicaList::new();
    for creation in Creation::ALL {
        let prefix = creation.prefix();
        for line in text.lines().filter_map(|it| it.strip_prefix(prefix)) {
            let mut words = line.split(' ');
            let Some(topic_id) = words.next().and_then(TopicId::parse) else {
                continue;
            };
            for partition in words.filter_map(|it| it.parse().ok()) {
                let of = TopicIdPartition {
                    topic_id,
                    partition,
                };
                list.entry(of).or_insert(creation);
            }
        }
    }
    list
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINES: &str = "uqhOXAg-RGipUwwpdLt0xA 0 2\n\
                         pending uqhOXAg-RGipUwwpdLt0xA 1\n\
                         unknown uqhOXAg-RGipUwwpdLt0xA 3\n";

    #[test]
    fn a_list_keeps_the_state_of_each_replica() {
        use Creation::{Done, Pending, Unknown};
        let list = decode(LINES);
        assert!(list.values().eq(&[Done, Pending, Done, Unknown]));
        assert!(encode(&list, "a").starts_with(LINES));
        assert_eq!(decode(&encode(&list, "a")), list);
    }

    #[test]
    fn any_change_or_another_writer_breaks_the_seal() {
        let text = encode(&decode(LINES), "a");
        assert!(is_sealed_by(&text, "a") && !is_sealed_by(&text, "b"));
        for at in 0..text.len() {
            let changed = format!("{}?{}", &text[..at], &text[at + 1..]);
            assert!(!is_sealed_by(&changed, "a") && !is_sealed_by(&text[..at], "a"));
        }
    }
}
