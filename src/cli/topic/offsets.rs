//! The offset range of each partition of a topic.

use std::collections::BTreeMap;

use ringlog_client::client::{Admin, ClientError, ConfigTarget, OffsetSpec, TopicView};
use ringlog_protocol::types::{KafkaErrorCode, Offset, PartitionIndex};

const TIERING_KEY: &str = "remote.storage.enable";

#[derive(Default)]
pub(super) struct Offsets {
    ranges: BTreeMap<PartitionIndex, OffsetRange>,
    pub(super) is_tiered: bool,
}

/// All are `None` for a partition without a leader.
#[derive(Clone, Copy, Default)]
pub(super) struct OffsetRange {
    /// Also `None` while the leader of a tiered partition has not read it from the remote store.
    pub(super) log_start_offset: Option<Offset>,
    /// Only for a tiered topic.
    pub(super) local_log_start_offset: Option<Offset>,
    pub(super) high_watermark: Option<Offset>,
}

impl Offsets {
    /// Queries the leaders of the topic's partitions.
    pub(super) async fn list(
        admin: &Admin,
        topic: &TopicView,
        is_tiered: bool,
    ) -> Result<Offsets, ClientError> {
        let online = topic.partitions.iter().filter(|it| it.leader.is_some());
        let online: Vec<PartitionIndex> = online.map(|it| it.partition).collect();
        let mut ranges = BTreeMap::new();
        if online.is_empty() {
            return Ok(Offsets { ranges, is_tiered });
        }
        let look_up = async |lookup| {
            let lookups = Vec::from_iter(online.iter().map(|&index| (index, lookup)));
            admin.list_offsets(&topic.name, &lookups).await
        };
        let (starts, local_starts) = if is_tiered {
            let starts = look_up(OffsetSpec::EarliestIfKnown).await?;
            (starts, look_up(OffsetSpec::EarliestLocal).await?)
        } else {
            let starts = look_up(OffsetSpec::Earliest).await?;
            (starts, vec![None; online.len()])
        };
        let ends = look_up(OffsetSpec::Latest).await?;
        for (index, &partition) in online.iter().enumerate() {
            let range = OffsetRange {
                log_start_offset: starts[index],
                local_log_start_offset: local_starts[index],
                high_watermark: ends[index],
            };
            ranges.insert(partition, range);
        }
        Ok(Offsets { ranges, is_tiered })
    }

    pub(super) fn of(&self, partition: PartitionIndex) -> OffsetRange {
        self.ranges.get(&partition).copied().unwrap_or_default()
    }
}

/// Reads `remote.storage.enable`. Returns false if the user may not describe the configuration,
/// because offsets need no such permission.
pub(super) async fn is_tiered(admin: &Admin, topic: &TopicView) -> Result<bool, ClientError> {
    if topic.error.is_error() || topic.is_internal {
        return Ok(false);
    }
    let target = ConfigTarget::Topic(topic.name.to_string());
    match admin.describe_configs(&target, Some(&[TIERING_KEY])).await {
        Ok(entries) => {
            let entry = entries.iter().find(|it| it.name == TIERING_KEY);
            let value = entry.and_then(|it| it.value.as_deref());
            Ok(value.is_some_and(|it| it.eq_ignore_ascii_case("true")))
        }
        Err(error) if error.broker_code() == Some(KafkaErrorCode::TOPIC_AUTHORIZATION_FAILED) => {
            Ok(false)
        }
        Err(error) => Err(error),
    }
}
