//! Follows the source's topics, partitions and settings.

use std::collections::BTreeMap;

use ringlog_client::client::BrokerAddress;
use ringlog_config::Overrides;
use ringlog_controller::{MirrorRejection, MirrorStep};
use ringlog_protocol::mirror::MirrorOrigin;
use ringlog_protocol::types::{MirrorStop, NodeId, Release, TopicId};
use ringlog_state::metadata::ConfigResource;

use super::listing::DescribedTopic;
use super::round::{Problems, Round};

pub(super) const TOPICS_PER_REQUEST: usize = 200;

/// The source's addresses that a mirror records, and the bytes of each.
const SOURCE_BROKERS_MAX: usize = 16;
const ADDRESS_SIZE_MAX: usize = 260;

/// Rejects a topic that the source copies from this cluster.
pub(super) fn check_loop(origins: &[MirrorOrigin], topic: &str) -> Result<(), MirrorRejection> {
    if origins.iter().any(|it| it.topics.contains(topic)) {
        return Err(MirrorRejection::invalid(format!(
            "The source mirrors topic `{topic}` from this cluster, so this would be a loop. \
             Promote the source's mirror first, or use a pattern that excludes the topic."
        )));
    }
    Ok(())
}

impl Round<'_> {
    /// Returns the listed topics whose IDs one of their leaders confirms.
    pub(super) async fn describe_topics(&mut self) -> Vec<DescribedTopic> {
        let mut by_leader: BTreeMap<NodeId, Vec<&str>> = BTreeMap::new();
        for (name, topic) in &self.listing.topics {
            match topic.leaders.values().find(|(leader, _)| *leader >= 0) {
                Some(&(leader, _)) => by_leader.entry(leader).or_default().push(name),
                None => self
                    .report
                    .add_problem(format!("topic `{name}` has no leader at the source")),
            }
        }
        let mut all = Vec::new();
        for (leader, names) in by_leader {
            for names in names.chunks(TOPICS_PER_REQUEST) {
                let described = self.source.describe(leader, names).await;
                let Some(mut described) = self.report.check(described) else {
                    break;
                };
                let listed_id = |name: &str| self.listing.topics.get(name).map(|it| it.topic_id);
                described.retain(|it| listed_id(&it.name) == Some(it.topic_id));
                if described.len() < names.len() {
                    self.report
                        .add_problem("the source's brokers disagree about its topics");
                }
                all.append(&mut described);
            }
        }
        all
    }

    /// Creates, grows and configures topics, and follows the ACLs. It never deletes a topic.
    pub(super) async fn follow_metadata(&mut self, topics: &[DescribedTopic]) {
        let (followed, image) = (self.followed, self.followed.shard.image());
        self.follow_brokers().await;
        // A topic must not become readable before the ACLs that deny access to it exist.
        let may_create = !followed.mirror.spec.copies_acls || self.follow_acls().await;
        let mut origins = None;
        if may_create
            && topics
                .iter()
                .any(|it| image.topic_by_name(&it.name).is_none())
        {
            origins = self
                .report
                .check(self.source.origins(self.node, &followed.cluster_id).await);
        }
        for topic in topics {
            if let Err(error) = self.follow_topic(topic, origins.as_deref()).await {
                self.report
                    .add_problem(format!("topic `{}`: {error}", topic.name));
            }
            followed.shard.core.reactor().yield_now().await;
        }
        let epoch = self.listing.highest_epoch();
        if epoch > image.mirror_source_epoch(&followed.mirror.name) {
            self.report
                .check(followed.submit(MirrorStep::SourceEpoch(epoch)).await);
        }
    }

    /// Records the source's brokers when one is new, so that any shard can reach them later.
    async fn follow_brokers(&mut self) {
        let (image, view) = (self.followed.shard.image(), self.source.client.view());
        let addresses = view.brokers.values().map(BrokerAddress::to_string);
        let valid =
            addresses.filter(|it| it.len() <= ADDRESS_SIZE_MAX && BrokerAddress::parse(it).is_ok());
        let live = Vec::from_iter(valid.take(SOURCE_BROKERS_MAX));
        let known = image.mirror_source_brokers(&self.followed.mirror.name);
        if image.finalized_release() >= Release::V0_5 && live.iter().any(|it| !known.contains(it)) {
            let stored = self.followed.submit(MirrorStep::SourceBrokers(live)).await;
            self.report.check(stored);
        }
    }

    /// Without `origins`, it does not create the topic.
    async fn follow_topic(
        &self,
        source: &DescribedTopic,
        origins: Option<&[MirrorOrigin]>,
    ) -> Result<(), MirrorRejection> {
        let (followed, image) = (self.followed, self.followed.shard.image());
        let partition_count = source.partition_count as i32;
        let Some(topic) = image.topic_by_name(&source.name) else {
            if !followed.topics.contains(&source.name) {
                return Ok(());
            }
            let origins = origins.ok_or_else(|| MirrorRejection::not_ready("not yet created"))?;
            check_loop(origins, &source.name)?;
            let step = MirrorStep::CreateTopic {
                name: source.name.clone(),
                topic_id: followed.shard.new_topic_id(),
                source_topic_id: source.topic_id,
                partition_count,
                source_replica_count: source.replica_count,
                source_min_isr: source.settings.as_ref().map_or(0, |it| it.min_isr),
                configs: self.config_changes(source, &Overrides::new())?,
                created_at: followed.shard.core.reactor().wall_clock(),
            };
            return followed.submit(step).await;
        };
        let mirrored = image.mirrored_topic(topic.topic_id).ok_or_else(|| {
            MirrorRejection::invalid("it already exists here; leave it out with --exclude")
        })?;
        if mirrored.mirror != followed.mirror.name {
            let message = format!("it is already mirrored by `{}`", mirrored.mirror);
            return Err(MirrorRejection::invalid(message));
        }
        if !mirrored.is_copy_of(source.topic_id) {
            let stop = MirrorStop::Recreated;
            return Err(MirrorRejection::invalid(format!(
                "{stop}; {}",
                stop.remedy(followed.mirror.is_restored)
            )));
        }
        if mirrored.source_topic_id == TopicId::ZERO && !mirrored.stops.is_empty() {
            // Without IDs, a stop is the only sign of a recreated topic.
            return Ok(());
        }
        if source.partition_count > topic.partitions.len() {
            followed
                .submit(MirrorStep::Grow(topic.topic_id, partition_count))
                .await?;
        }
        if followed.mirror.is_restored {
            // The source's settings could compact or expire records that were written here.
            return Ok(());
        }
        let current = image.config(&ConfigResource::topic(topic.name.clone()));
        let changes = self.config_changes(source, &current.cloned().unwrap_or_default())?;
        if changes.is_empty() {
            return Ok(());
        }
        followed
            .submit(MirrorStep::Configure(topic.topic_id, changes))
            .await
    }

    fn config_changes(
        &self,
        source: &DescribedTopic,
        current: &Overrides,
    ) -> Result<Overrides, MirrorRejection> {
        let settings = source.settings.as_ref().map_err(|&code| {
            MirrorRejection::new(
                code,
                format!("the source responded to DescribeConfigs with {code}"),
            )
        })?;
        let broker = self.followed.shard.broker_settings();
        let overrides = &self.followed.mirror.spec.configs;
        Ok(settings.changes(overrides, current, |it| broker.topic(it).is_ok()))
    }
}
