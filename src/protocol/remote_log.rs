//! Ringlog's tagged field for tiered storage in DescribeLogDirs responses.

use std::collections::BTreeMap;

use bytes::Bytes;

/// An int64 on each partition of a tiered topic. Kafka's clients skip unknown tags.
const REMOTE_SIZE_TAG: i32 = 10_000;

const UNKNOWN_SIZE: i64 = -1;

/// A broker's information about the remote segments of a partition of a tiered topic.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub struct RemoteLog {
    /// Bytes of records. `None` on a follower, and until the leader has read the manifest.
    pub size: Option<u64>,
}

impl RemoteLog {
    /// Reads the `unknown_tagged_fields` of a partition in a DescribeLogDirs response. Returns
    /// `None` for a topic without tiered storage, and for any topic of Apache Kafka.
    pub fn from_tags(tags: &BTreeMap<i32, Bytes>) -> Option<RemoteLog> {
        let size = i64::from_be_bytes(*tags.get(&REMOTE_SIZE_TAG)?.first_chunk()?);
        Some(RemoteLog {
            size: u64::try_from(size).ok(),
        })
    }

    pub fn to_tags(self) -> BTreeMap<i32, Bytes> {
        let size = self.size.map_or(UNKNOWN_SIZE, u64::cast_signed);
        BTreeMap::from([(REMOTE_SIZE_TAG, Bytes::copy_from_slice(&size.to_be_bytes()))])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_and_unknown_sizes_survive_the_wire() {
        for size in [None, Some(0), Some(1 << 50)] {
            let log = RemoteLog { size };
            assert_eq!(RemoteLog::from_tags(&log.to_tags()), Some(log));
        }
    }

    #[test]
    fn absent_and_short_fields_are_ignored() {
        let short = BTreeMap::from([(REMOTE_SIZE_TAG, Bytes::from_static(&[1; 7]))]);
        assert_eq!(RemoteLog::from_tags(&short), None);
        assert_eq!(RemoteLog::from_tags(&BTreeMap::new()), None);
    }
}
