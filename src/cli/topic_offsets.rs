//! The offset range of each partition of a topic.

use std::collections::BTreeMap;

use crate::client::{Admin, ClientError, OffsetSpec, TopicView};
use crate::types::{Offset, PartitionIndex};

#[derive(Default)]
pub(super) struct Offsets(BTreeMap<PartitionIndex, OffsetRange>);

/// Both are `None` for a partition without a leader.
#[derive(Clone, Copy, Default)]
pub(super) struct OffsetRange {
    pub(super) log_start_offset: Option<Offset>,
    pub(super) high_watermark: Option<Offset>,
}

impl Offsets {
    /// Queries the leaders of the topic's partitions.
    pub(super) async fn list(admin: &Admin, topic: &TopicView) -> Result<Offsets, ClientError> {
        let online = topic.partitions.iter().filter(|it| it.leader.is_some());
        let online: Vec<PartitionIndex> = online.map(|it| it.partition).collect();
        if online.is_empty() {
            return Ok(Offsets::default());
        }
        let specs = |spec: OffsetSpec| Vec::from_iter(online.iter().map(|&index| (index, spec)));
        let (earliest, latest) = (specs(OffsetSpec::Earliest), specs(OffsetSpec::Latest));
        let starts = admin.list_offsets(&topic.name, &earliest).await?;
        let ends = admin.list_offsets(&topic.name, &latest).await?;
        let ranges = starts
            .into_iter()
            .zip(ends)
            .map(|(start, end)| OffsetRange {
                log_start_offset: start,
                high_watermark: end,
            });
        Ok(Offsets(online.into_iter().zip(ranges).collect()))
    }

    pub(super) fn of(&self, partition: PartitionIndex) -> OffsetRange {
        self.0.get(&partition).copied().unwrap_or_default()
    }
}
