//! Commits and fetches a group's offset through its coordinator.

use std::collections::BTreeSet;

use ringlog_protocol::coordinator_partition;
use ringlog_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ringlog_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use ringlog_protocol::messages::{GroupId, OffsetCommitRequest, OffsetFetchRequest};
use ringlog_protocol::types::{LeaderEpoch, NodeId, Offset, TopicIdPartition};

use super::link::{Link, text, topic_name};
use crate::cluster::event::Event;
use crate::cluster::shared::Activity;

struct Committer {
    link: Link,
    group: String,
    next: Offset,
    /// The latest acknowledged commit, and the coordinator that acknowledged it.
    acknowledged: Option<(Offset, NodeId)>,
    /// Commits without a response, which can take effect at any later time.
    unanswered: BTreeSet<Offset>,
    /// Commits since the acknowledged one that returned an error but may have been written.
    failed: BTreeSet<Offset>,
}

/// Returns when a fetch and a commit have succeeded after the fault phase.
pub(super) async fn run(link: Link, group: String) {
    let mut committer = Committer {
        link,
        group,
        next: 0,
        acknowledged: None,
        unanswered: BTreeSet::new(),
        failed: BTreeSet::new(),
    };
    while committer.use_coordinator().await.is_none() {
        committer.link.back_off().await;
    }
}

impl Committer {
    async fn use_coordinator(&mut self) -> Option<()> {
        let node = self.link.coordinator(&self.group).await?;
        loop {
            let is_last = self.link.shared.is_healed.get();
            self.fetch(node).await?;
            self.commit(node).await?;
            if is_last {
                return Some(());
            }
            self.link.sleep_up_to(500).await;
        }
    }

    async fn commit(&mut self, node: NodeId) -> Option<()> {
        self.next += 1;
        let offset = self.next;
        let partition = OffsetCommitRequestPartition::default().with_committed_offset(offset);
        let topic = OffsetCommitRequestTopic::default()
            .with_name(topic_name(self.link.shared.plan.topics()[0].name))
            .with_partitions(vec![partition]);
        let request = OffsetCommitRequest::default()
            .with_group_id(GroupId(text(&self.group)))
            .with_topics(vec![topic]);
        let Some(response) = self.link.call(node, 8, request).await else {
            self.unanswered.insert(offset);
            return None;
        };
        let code = response.topics[0].partitions[0].error_code;
        if !self.link.succeeded("OffsetCommit", code, &[]) {
            self.failed.insert(offset);
            return None;
        }
        self.link.shared.count(Event::CommitAcknowledged);
        self.link
            .shared
            .succeeded(Activity::Commits(self.group.clone()));
        self.acknowledged = Some((offset, node));
        self.failed.clear();
        Some(())
    }

    async fn fetch(&mut self, node: NodeId) -> Option<()> {
        let topic = OffsetFetchRequestTopic::default()
            .with_name(topic_name(self.link.shared.plan.topics()[0].name))
            .with_partition_indexes(vec![0]);
        let request = OffsetFetchRequest::default()
            .with_group_id(GroupId(text(&self.group)))
            .with_topics(Some(vec![topic]));
        let leadership = self.leadership(node);
        let response = self.link.call(node, 7, request).await?;
        if !self.link.succeeded("OffsetFetch", response.error_code, &[]) {
            return None;
        }
        let result = &response.topics[0].partitions[0];
        if !self.link.succeeded("OffsetFetch", result.error_code, &[]) {
            return None;
        }
        let (shared, found) = (&self.link.shared, result.committed_offset);
        if let Some((expected, coordinator)) = self.acknowledged
            && let Some((partition, _)) = leadership
            && leadership == self.leadership(node)
            && !shared.may_lose(partition)
        {
            shared.count(if coordinator == node {
                Event::CommitChecked
            } else {
                Event::CommitSurvivedFailover
            });
            let is_in_doubt = self.unanswered.contains(&found) || self.failed.contains(&found);
            if found != expected && !is_in_doubt {
                let group = &self.group;
                let text = format!("{group} committed {expected}, but node {node} has {found}");
                shared.check_partition(partition, Err(text));
            }
        }
        Some(())
    }

    /// The group's partition of `__consumer_offsets` and its leader epoch, if `node` leads it.
    fn leadership(&self, node: NodeId) -> Option<(TopicIdPartition, LeaderEpoch)> {
        let topic = self.link.shared.plan.offsets_topic();
        let index = coordinator_partition(&self.group, topic.partition_count);
        let metadata = self.link.shared.metadata();
        let mut partitions = metadata.live();
        let (of, _) =
            partitions.find(|(of, it)| it.topic.name == topic.name && of.partition == index)?;
        Some((of, metadata.epoch_led_by(node, of)?))
    }
}
