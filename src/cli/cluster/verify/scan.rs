//! Walks through the partitions of one topic, and holds one chunk of each replica at a time.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, Result};
use ringlog_client::client::{Admin, Client, PartitionView, TopicView};
use ringlog_protocol::StrBytes;
use ringlog_protocol::messages::TopicName;
use ringlog_protocol::types::{Monotonic, NodeId, Offset};

use super::brokers::{Bounds, Brokers, Failure, Read, Target};
use super::compare::{Chunk, compare};
use super::findings::{Findings, Obstacle, Reason};

/// How long a replica that has joined the ISR can go unnoticed.
const METADATA_AGE_MAX: Duration = Duration::from_secs(5);

const RETRY_PAUSE: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(super) struct Report {
    pub(super) leader: Option<NodeId>,
    pub(super) replicas: Vec<NodeId>,
    /// The leader's local log below the high watermark, when the partition's scan began.
    pub(super) offsets: Option<Range<Offset>>,
    pub(super) findings: Findings,
}

#[derive(Default)]
struct Replica {
    chunk: Chunk,
    /// Its local log is known to have nothing below this offset.
    start_offset: Offset,
    failing_since: Option<Monotonic>,
    /// Why it is no longer read.
    abandoned: Option<Obstacle>,
}

type Replicas = BTreeMap<NodeId, Replica>;

pub(super) struct Scan<'a, 'b> {
    pub(super) client: &'a Client,
    pub(super) brokers: &'a mut Brokers<'b>,
    pub(super) topic: TopicView,
    pub(super) described_at: Monotonic,
    /// Why the topic is missing from the latest metadata.
    pub(super) topic_error: Option<Obstacle>,
    /// The progress within the current partition.
    pub(super) percent: &'a Cell<f64>,
}

impl Scan<'_, '_> {
    /// Compares the replicas of one partition. Fails only if no broker returns metadata.
    pub(super) async fn partition(&mut self, index: usize) -> Result<Report> {
        let mut report = Report::default();
        self.percent.set(0.0);
        match self.bounds(index).await? {
            Ok(Bounds { remote, local }) => {
                report.findings.skip(None, remote, Reason::Remote.into());
                self.walk(index, &local, &mut report.findings).await?;
                report.offsets = Some(local);
            }
            Err(obstacle) => report.findings.skip_partition(obstacle),
        }
        let view = &self.topic.partitions[index];
        (report.leader, report.replicas) = (view.leader, view.replicas.clone());
        Ok(report)
    }

    async fn bounds(&mut self, index: usize) -> Result<Result<Bounds, Obstacle>> {
        let mut failing_since = None;
        loop {
            let target = match self.target(index).await? {
                Ok(target) => target,
                Err(obstacle) => return Ok(Err(obstacle)),
            };
            let failure = match self.brokers.bounds(&target).await {
                Ok(bounds) => return Ok(Ok(bounds)),
                Err(failure) => failure,
            };
            if !self.prepare_retry(&failure, &mut failing_since).await? {
                return Ok(Err(self.brokers.give_up(target.leader, failure)));
            }
        }
    }

    async fn walk(
        &mut self,
        index: usize,
        offsets: &Range<Offset>,
        findings: &mut Findings,
    ) -> Result<()> {
        let (mut replicas, mut epoch, mut offset) = (Replicas::new(), None, offsets.start);
        while offset < offsets.end {
            let target = match self.target(index).await? {
                Ok(target) => target,
                Err(obstacle) => {
                    findings.skip(None, offset..offsets.end, obstacle);
                    break;
                }
            };
            // An unclean election may have replaced the records that were read before it.
            if epoch.replace(target.leader_epoch) != Some(target.leader_epoch) {
                replicas
                    .values_mut()
                    .for_each(|it| it.chunk = Chunk::default());
            }
            let view = self.topic.partitions[index].clone();
            replicas.retain(|id, _| view.replicas.contains(id));
            for &id in &view.replicas {
                replicas.entry(id).or_insert_with(|| {
                    findings.skip(Some(id), offsets.start..offset, Reason::Reassigned.into());
                    Replica::default()
                });
            }
            let obstacles = self.obstacles(&view, &replicas, offset);
            let can_compare = replicas.len() - obstacles.len() >= 2;
            let mut readable = replicas
                .iter_mut()
                .filter(|(id, _)| !obstacles.contains_key(*id));
            match readable.find(|(_, it)| can_compare && it.chunk.end_offset <= offset) {
                Some((&id, replica)) => self.read(&target, id, replica, offset).await?,
                None => offset = advance(&mut replicas, &obstacles, offset..offsets.end, findings),
            }
            let done = (offset - offsets.start) as f64 / (offsets.end - offsets.start) as f64;
            self.percent.set(100.0 * done);
        }
        Ok(())
    }

    /// Returns the replicas that cannot be read at `offset`.
    fn obstacles(
        &self,
        view: &PartitionView,
        replicas: &Replicas,
        offset: Offset,
    ) -> BTreeMap<NodeId, Obstacle> {
        let obstacle = |id: &NodeId, replica: &Replica| {
            if replica.abandoned.is_some() {
                replica.abandoned.clone()
            } else if view.isr.contains(id) {
                (offset < replica.start_offset).then(|| Reason::Deleted.into())
            } else if self.client.view().brokers.contains_key(id) {
                Some(Reason::NotInSync.into())
            } else {
                Some(Reason::BrokerDown.into())
            }
        };
        let obstacles = replicas
            .iter()
            .filter_map(|(id, it)| Some((*id, obstacle(id, it)?)));
        obstacles.collect()
    }

    async fn read(
        &mut self,
        target: &Target,
        id: NodeId,
        replica: &mut Replica,
        offset: Offset,
    ) -> Result<()> {
        match self.brokers.read(target, id, offset).await {
            Ok(Read::Records(chunk)) => replica.chunk = chunk,
            Ok(Read::StartsAt(start)) => replica.start_offset = start,
            Err(failure) => {
                if self
                    .prepare_retry(&failure, &mut replica.failing_since)
                    .await?
                {
                    return Ok(());
                }
                replica.abandoned = Some(self.brokers.give_up(id, failure));
            }
        }
        replica.failing_since = None;
        Ok(())
    }

    /// Pauses and refreshes the metadata, or returns false if the failure is final.
    async fn prepare_retry(
        &mut self,
        failure: &Failure,
        failing_since: &mut Option<Monotonic>,
    ) -> Result<bool> {
        let now = self.client.reactor().now();
        let deadline = *failing_since.get_or_insert(now) + self.client.options().api_timeout;
        if !failure.is_retriable() || now > deadline {
            return Ok(false);
        }
        self.client.reactor().sleep(RETRY_PAUSE).await;
        self.refresh().await?;
        Ok(true)
    }

    async fn target(&mut self, index: usize) -> Result<Result<Target, Obstacle>> {
        if self.client.reactor().now() - self.described_at > METADATA_AGE_MAX {
            self.refresh().await?;
        }
        let view = &self.topic.partitions[index];
        Ok(match (&self.topic_error, view.leader) {
            (Some(obstacle), _) => Err(obstacle.clone()),
            (None, None) => Err(Obstacle::new(
                Reason::Offline,
                "the partition has no leader",
            )),
            (None, Some(leader)) => Ok(Target {
                topic: TopicName(StrBytes::from_string(self.topic.name.to_string())),
                topic_id: self.topic.topic_id,
                partition: view.partition,
                leader,
                leader_epoch: view.leader_epoch,
            }),
        })
    }

    async fn refresh(&mut self) -> Result<()> {
        // This leaves a broker that hangs or has stale metadata. The next call reports an outage.
        let _ = self.client.refresh().await;
        let (admin, names) = (Admin::new(self.client), [&*self.topic.name]);
        let mut topics = admin.describe_topics(Some(&names)).await?;
        let topic = topics.pop().context("the Metadata response has no topic")?;
        // The list of brokers must not be older than the ISR, to determine why a replica has left
        // it.
        if topic.partitions != self.topic.partitions {
            let _ = self.client.refresh().await;
        }
        self.described_at = self.client.reactor().now();
        self.topic_error = if topic.error.is_error() {
            Some(Obstacle::new(Reason::Failed, topic.error))
        } else if topic.topic_id != self.topic.topic_id {
            Some(Obstacle::new(Reason::Failed, "the topic was recreated"))
        } else {
            for (known, latest) in self.topic.partitions.iter_mut().zip(topic.partitions) {
                *known = latest;
            }
            None
        };
        Ok(())
    }
}

/// Compares or skips as much of `rest` as needs no further read, and returns the next offset.
fn advance(
    replicas: &mut Replicas,
    obstacles: &BTreeMap<NodeId, Obstacle>,
    rest: Range<Offset>,
    findings: &mut Findings,
) -> Offset {
    // A replica that returns to the ISR gets the full time for its retries.
    replicas.values_mut().for_each(|it| it.failing_since = None);
    let starts = replicas.values().map(|it| it.start_offset);
    let mut end = starts
        .filter(|it| *it > rest.start)
        .fold(rest.end, Offset::min);
    let readable = replicas
        .iter()
        .filter(|(id, _)| !obstacles.contains_key(*id));
    let chunks = Vec::from_iter(readable.map(|(id, it)| (*id, &it.chunk)));
    if chunks.len() >= 2 {
        end = chunks
            .iter()
            .map(|(_, it)| it.end_offset)
            .fold(end, Offset::min);
        compare(&chunks, rest.start..end, findings);
    } else if replicas.len() < 2 {
        findings.skip(None, rest.start..end, Reason::SingleReplica.into());
    } else if let Some((id, _)) = chunks.first() {
        findings.skip(Some(*id), rest.start..end, Reason::OnlyCopy.into());
    }
    for (id, obstacle) in obstacles {
        findings.skip(Some(*id), rest.start..end, obstacle.clone());
    }
    assert!(end > rest.start, "each step passes an offset");
    end
}
