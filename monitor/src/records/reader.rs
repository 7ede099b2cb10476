//! Fetches from one topic with growing fetch sizes, and follows retention.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use futures_util::future::try_join;
use ringlog_client::client::OffsetSpec;
use ringlog_protocol::types::{Offset, PartitionIndex};

use super::render::Renderer;
use crate::cluster::{Cluster, FetchLimits, Fetched, KafkaError, Topic};

/// The first fetch is small, because most pages need few records. Each later one is twice as large.
const PARTITION_BYTES_MIN: usize = 64 << 10;
const FETCH_BYTES_MAX: usize = 4 << 20;

/// A range of offsets for each partition.
pub(crate) type Ranges = BTreeMap<PartitionIndex, Range<Offset>>;

pub(crate) struct Reader {
    cluster: Arc<Cluster>,
    topic: Topic,
    limits: FetchLimits,
    pub(crate) renderer: Arc<Renderer>,
}

impl Reader {
    pub(crate) fn new(
        cluster: &Arc<Cluster>,
        topic: &Topic,
        is_committed_only: bool,
        renderer: Renderer,
    ) -> Reader {
        Reader {
            cluster: Arc::clone(cluster),
            topic: topic.clone(),
            renderer: Arc::new(renderer),
            limits: FetchLimits {
                partition_bytes: PARTITION_BYTES_MIN,
                total_bytes: FETCH_BYTES_MAX,
                is_committed_only,
            },
        }
    }

    pub(crate) fn topic(&self) -> &Topic {
        &self.topic
    }

    /// Returns the offsets that can be read now.
    pub(crate) async fn ranges(&self, partitions: &[PartitionIndex]) -> Result<Ranges, KafkaError> {
        let end = if self.limits.is_committed_only {
            OffsetSpec::LastStable
        } else {
            OffsetSpec::Latest
        };
        let starts = self.offsets(partitions, OffsetSpec::Earliest);
        let ends = self.offsets(partitions, end);
        let (starts, ends) = try_join(starts, ends).await?;
        let range = |(index, start)| Some((index, start..*ends.get(&index)?));
        Ok(starts.into_iter().filter_map(range).collect())
    }

    /// See [`Cluster::offsets`].
    pub(crate) async fn offsets(
        &self,
        partitions: &[PartitionIndex],
        spec: OffsetSpec,
    ) -> Result<BTreeMap<PartitionIndex, Offset>, KafkaError> {
        self.cluster.offsets(&self.topic, partitions, spec).await
    }

    /// Fetches once. A position that retention has passed moves to the start of the log.
    pub(crate) async fn fetch(
        &mut self,
        positions: &BTreeMap<PartitionIndex, Offset>,
    ) -> Result<Vec<Fetched>, KafkaError> {
        let (cluster, limits) = (&self.cluster, self.limits);
        let mut fetched = cluster.fetch(&self.topic, positions, limits).await?;
        let outside = fetched.iter().filter(|it| it.is_out_of_range());
        let outside: Vec<_> = outside.map(|it| it.partition).collect();
        if !outside.is_empty() {
            let mut starts = self.offsets(&outside, OffsetSpec::Earliest).await?;
            starts.retain(|index, start| positions.get(index).is_some_and(|it| it < start));
            fetched.retain(|it| !starts.contains_key(&it.partition));
            fetched.extend(cluster.fetch(&self.topic, &starts, limits).await?);
        }
        self.limits.partition_bytes = (limits.partition_bytes * 2).min(FETCH_BYTES_MAX);
        Ok(fetched)
    }
}
