//! The part of the image that describes mirrors.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use ringlog_config::security::acl::Acl;
use ringlog_log_state::ProducerReset;
use ringlog_protocol::types::{LeaderEpoch, MirrorPhase, SourceCommit, TopicId, TopicIdPartition};

use super::{ApplyError, MetadataImage, TopicImage};
use crate::metadata::{
    ConfigResource, MetadataDelta, MirrorImage, MirrorRecord, MirroredTopic, PromotedTopic,
};

/// The commits of all promotions that are kept. Replay drops the oldest, so this is part of the
/// format.
const COMMITS_MAX: usize = 50_000;

/// **Invariant:** every entry of `topics` belongs to an existing topic and an unpromoted mirror.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Mirrors {
    by_name: Arc<BTreeMap<Arc<str>, Arc<MirrorImage>>>,
    pub(super) topics: Arc<BTreeMap<TopicId, MirroredTopic>>,
    source_epochs: Arc<BTreeMap<Arc<str>, LeaderEpoch>>,
    source_brokers: Arc<BTreeMap<Arc<str>, Vec<String>>>,
    acls: Arc<BTreeSet<(Arc<str>, Acl)>>,
    promoted: Arc<BTreeMap<TopicId, PromotedTopic>>,
    /// Oldest first.
    commits: Arc<VecDeque<SourceCommit>>,
}

impl Mirrors {
    pub(super) fn remove_topic(&mut self, topic_id: TopicId) {
        if self.topics.contains_key(&topic_id) {
            Arc::make_mut(&mut self.topics).remove(&topic_id);
        }
        if self.promoted.contains_key(&topic_id) {
            Arc::make_mut(&mut self.promoted).remove(&topic_id);
        }
    }

    /// Returns the fewest records that replay into this state.
    pub(super) fn records(&self) -> impl Iterator<Item = MirrorRecord> {
        let mirrors = self.by_name.values().cloned().map(MirrorRecord::Mirror);
        let topics = (self.topics.iter()).map(|(id, it)| MirrorRecord::Topic(*id, it.clone()));
        let epochs = (self.source_epochs.iter())
            .map(|(name, epoch)| MirrorRecord::SourceEpoch(Arc::clone(name), *epoch));
        let acls = self.acls.iter().map(|(mirror, acl)| MirrorRecord::Acl {
            mirror: Arc::clone(mirror),
            acl: acl.clone(),
            is_copied: true,
        });
        let brokers = (self.source_brokers.iter())
            .map(|(name, all)| MirrorRecord::SourceBrokers(Arc::clone(name), all.clone()));
        let promoted =
            (self.promoted.iter()).map(|(id, it)| MirrorRecord::Promoted(*id, it.clone()));
        mirrors
            .chain(topics)
            .chain(epochs)
            .chain(brokers)
            .chain(acls)
            .chain(promoted)
            .chain(self.commits.iter().cloned().map(MirrorRecord::Commit))
    }
}

impl MetadataImage {
    /// Returns all mirrors, by name.
    pub fn mirrors(&self) -> impl ExactSizeIterator<Item = &MirrorImage> {
        self.mirrors.by_name.values().map(|it| &**it)
    }

    pub fn mirror(&self, name: &str) -> Option<&MirrorImage> {
        self.mirrors.by_name.get(name).map(|it| &**it)
    }

    /// Returns `None` for a writable topic, including a promoted one.
    pub fn mirrored_topic(&self, topic_id: TopicId) -> Option<&MirroredTopic> {
        self.mirrors.topics.get(&topic_id)
    }

    /// Returns the mirror that makes a topic read-only.
    pub fn mirror_of(&self, topic_id: TopicId) -> Option<&MirrorImage> {
        self.mirror(&self.mirrored_topic(topic_id)?.mirror)
    }

    pub fn mirror_has_topic(&self, mirror: &str, topic: &str) -> bool {
        let mirrored = self
            .topic_by_name(topic)
            .and_then(|it| self.mirrored_topic(it.topic_id));
        mirrored.is_some_and(|it| &*it.mirror == mirror)
    }

    pub fn mirrored_topics(&self) -> impl Iterator<Item = (TopicId, &MirroredTopic)> {
        self.mirrors.topics.iter().map(|(id, topic)| (*id, topic))
    }

    /// Returns a mirror's topics in the order of their IDs.
    pub fn topics_of_mirror(
        &self,
        name: &str,
    ) -> impl Iterator<Item = (&TopicImage, &MirroredTopic)> {
        let own = (self.mirrored_topics()).filter(move |(_, it)| &*it.mirror == name);
        own.map(|(topic_id, mirrored)| {
            let topic = self.topic(topic_id).expect("a mirrored topic exists");
            (&**topic, mirrored)
        })
    }

    /// Returns a mirror's partitions in order, each with its topic's name.
    pub fn partitions_of_mirror(
        &self,
        name: &str,
    ) -> impl Iterator<Item = (&Arc<str>, TopicIdPartition)> {
        self.topics_of_mirror(name).flat_map(|(topic, _)| {
            (0..).take(topic.partitions.len()).map(move |partition| {
                let of = TopicIdPartition {
                    topic_id: topic.topic_id,
                    partition,
                };
                (&topic.name, of)
            })
        })
    }

    /// Returns the highest leader epoch that a mirror has recorded of its source, or -1.
    pub fn mirror_source_epoch(&self, name: &str) -> LeaderEpoch {
        self.mirrors.source_epochs.get(name).copied().unwrap_or(-1)
    }

    /// Returns the addresses that a mirror has recorded of its source's brokers.
    pub fn mirror_source_brokers(&self, name: &str) -> &[String] {
        self.mirrors
            .source_brokers
            .get(name)
            .map_or(&[], Vec::as_slice)
    }

    /// Returns the ACLs that a mirror has created.
    pub fn acls_of_mirror(&self, name: &str) -> impl Iterator<Item = &Acl> {
        let own = (self.mirrors.acls.iter()).filter(move |(mirror, _)| &**mirror == name);
        own.map(|(_, acl)| acl)
    }

    /// Returns `None` also if the topic was promoted before release 0.5.0 was finalized.
    pub fn promoted_topic(&self, topic_id: TopicId) -> Option<&PromotedTopic> {
        self.mirrors.promoted.get(&topic_id)
    }

    pub fn producer_reset(&self, of: TopicIdPartition) -> Option<ProducerReset> {
        let topic = self.promoted_topic(of.topic_id)?;
        Some(ProducerReset {
            leader_epoch: topic.leader_epoch,
            offset: *topic.ends.get(of.partition as usize)?,
        })
    }

    /// Returns the commits of promoted mirrors' sources that producers can repeat here.
    pub fn source_commits(&self) -> impl Iterator<Item = &SourceCommit> {
        self.mirrors.commits.iter()
    }

    pub(super) fn apply_mirror(
        &mut self,
        record: &MirrorRecord,
        delta: &mut MetadataDelta,
    ) -> Result<(), ApplyError> {
        let state = &mut self.mirrors;
        match record {
            MirrorRecord::Mirror(mirror) => {
                Arc::make_mut(&mut state.by_name).insert(mirror.name.clone(), mirror.clone());
                if mirror.phase == MirrorPhase::Promoted {
                    self.release_mirror(&mirror.name, delta);
                }
            }
            MirrorRecord::Remove(name) => {
                Arc::make_mut(&mut state.by_name).remove(name);
                self.release_mirror(name, delta);
            }
            MirrorRecord::Topic(topic_id, mirrored) => {
                let topic = self.topics.get(topic_id);
                let name = &topic.ok_or(ApplyError::UnknownTopic(*topic_id))?.name;
                let topics = Arc::make_mut(&mut state.topics);
                if topics.insert(*topic_id, mirrored.clone()).is_none() {
                    let resource = ConfigResource::topic(Arc::clone(name));
                    delta.configs_changed.insert(resource);
                }
            }
            MirrorRecord::Stop(of, stop) => {
                let topic = Arc::make_mut(&mut state.topics).get_mut(&of.topic_id);
                let topic = topic.ok_or(ApplyError::UnknownTopic(of.topic_id))?;
                topic.stops.insert(of.partition, *stop);
            }
            MirrorRecord::SourceBrokers(name, addresses) => {
                Arc::make_mut(&mut state.source_brokers)
                    .insert(Arc::clone(name), addresses.clone());
            }
            MirrorRecord::SourceEpoch(name, epoch) => {
                Arc::make_mut(&mut state.source_epochs).insert(Arc::clone(name), *epoch);
            }
            MirrorRecord::Promoted(topic_id, topic) => {
                Arc::make_mut(&mut state.promoted).insert(*topic_id, topic.clone());
            }
            MirrorRecord::Commit(commit) => {
                let commits = Arc::make_mut(&mut state.commits);
                if commits.len() == COMMITS_MAX {
                    commits.pop_front();
                }
                commits.push_back(commit.clone());
            }
            MirrorRecord::Acl {
                mirror,
                acl,
                is_copied,
            } => {
                let entry = (Arc::clone(mirror), acl.clone());
                if *is_copied {
                    Arc::make_mut(&mut state.acls).insert(entry);
                } else {
                    Arc::make_mut(&mut state.acls).remove(&entry);
                }
            }
        }
        Ok(())
    }

    fn release_mirror(&mut self, name: &str, delta: &mut MetadataDelta) {
        let topics = self.topics_of_mirror(name);
        let resources = topics.map(|(topic, _)| ConfigResource::topic(Arc::clone(&topic.name)));
        delta.configs_changed.extend(resources);
        Arc::make_mut(&mut self.mirrors.topics).retain(|_, topic| &*topic.mirror != name);
        Arc::make_mut(&mut self.mirrors.source_epochs).remove(name);
        Arc::make_mut(&mut self.mirrors.source_brokers).remove(name);
        Arc::make_mut(&mut self.mirrors.acls).retain(|(mirror, _)| &**mirror != name);
    }
}
