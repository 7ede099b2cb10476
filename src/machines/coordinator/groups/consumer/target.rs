//! The group epoch and the target assignment.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::group::ConsumerGroup;
use super::partitions::Partitions;
use crate::assignor;
use crate::config::{GroupSettings, ServerAssignor};
use crate::coordinator::compile_pattern;
use crate::coordinator::groups::context::{Context, own};
use crate::coordinator::groups::records::{Subject, consumer as record};
use crate::coordinator::groups::request::Subscriber;
use crate::metadata::{MetadataImage, TopicImage};
use crate::protocol::StrBytes;
use crate::types::TopicId;

/// Returns the sorted topics that match. Only an imported group can have an invalid expression.
fn matching_topics(
    image: &MetadataImage,
    regex: &str,
    subscriber: Option<&Subscriber>,
) -> Option<Vec<StrBytes>> {
    let regex = compile_pattern(regex).ok()?;
    let matching = image.topics().filter(|topic| {
        regex.is_match(&topic.name)
            && subscriber.is_none_or(|it| it.may_describe(image, &topic.name))
    });
    let mut topics: Vec<_> = matching.map(|topic| own(&topic.name)).collect();
    topics.sort();
    Some(topics)
}

/// FNV-1a over the topics' IDs and partition counts; 0 without topics.
pub(in crate::coordinator::groups) fn metadata_hash(topics: &[Arc<TopicImage>]) -> i64 {
    let bytes = topics.iter().flat_map(|topic| {
        let count = topic.partitions.len() as u32;
        topic.topic_id.0.into_iter().chain(count.to_be_bytes())
    });
    let step = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    match topics.is_empty() {
        true => 0,
        false => bytes.fold(0xcbf2_9ce4_8422_2325, step) as i64,
    }
}

impl ConsumerGroup {
    /// Raises the group epoch if `has_changed` says that members or subscriptions have changed, or
    /// if a subscribed topic has.
    pub(in crate::coordinator::groups) fn update_epoch(
        &mut self,
        context: &mut Context<'_>,
        has_changed: bool,
    ) {
        let has_changed = has_changed || self.epoch == 0;
        let is_stale = self.topics_version != context.shared.topics_version;
        if !has_changed && !is_stale {
            return;
        }
        self.topics_version = context.shared.topics_version;
        let has_new_matches = self.resolve_regexes(context, is_stale);
        let hash = metadata_hash(&self.existing_topics(&context.shared.image));
        if has_changed || has_new_matches || hash != self.metadata_hash {
            // As in Kafka, epoch 1 stands for the new group without members.
            self.epoch = self.epoch.max(1).saturating_add(1);
            self.metadata_hash = hash;
            context.rebalance_count += 1;
            context.write(record::group_epoch(context.group_id, self.epoch, hash));
        }
    }

    /// Matches the expressions again if `subscriber` is not the one that they were matched for.
    pub(super) fn set_subscriber(&mut self, subscriber: &Option<Arc<Subscriber>>) {
        let identities = [&self.subscriber, subscriber];
        let [old, new] = identities.map(|it| it.as_ref().map(|it| (&it.principal, it.ip)));
        if old != new {
            self.subscriber.clone_from(subscriber);
            self.topics_version = 0;
        }
    }

    /// Matches new expressions, or all if `is_stale`. Returns whether any result has changed.
    fn resolve_regexes(&mut self, context: &mut Context<'_>, is_stale: bool) -> bool {
        let used = self.members.values().map(|member| &member.metadata.regex);
        let used: BTreeSet<_> = used.filter(|regex| !regex.is_empty()).collect();
        self.regexes.retain(|regex, _| {
            if !used.contains(regex) {
                context.write(Subject::Regex(regex).tombstone(context.group_id));
            }
            used.contains(regex)
        });
        let subscriber = self.subscriber.as_deref();
        let mut has_changed = false;
        for regex in used {
            let before = self.regexes.get(regex);
            if (is_stale || before.is_none())
                && let Some(topics) = matching_topics(&context.shared.image, regex, subscriber)
                && before != Some(&topics)
            {
                context.write(record::regex(
                    context.group_id,
                    regex,
                    &topics,
                    context.now.wall,
                ));
                self.regexes.insert(regex.clone(), topics);
                has_changed = true;
            }
        }
        has_changed
    }

    /// The subscribed topics that exist, sorted by name.
    fn existing_topics(&self, image: &MetadataImage) -> Vec<Arc<TopicImage>> {
        let names = self.subscribed_topics().into_iter();
        names
            .filter_map(|name| image.topic_by_name(&name).cloned())
            .collect()
    }

    /// The assignor that most members ask for, or the broker's first.
    pub(super) fn assignor(&self, settings: &GroupSettings) -> ServerAssignor {
        let votes = |assignor: &&ServerAssignor| {
            let names = self
                .members
                .values()
                .map(|member| member.metadata.assignor.as_deref());
            names.filter(|name| *name == Some(assignor.name())).count()
        };
        let preferred = settings.assignors.iter().rev().max_by_key(votes);
        preferred.copied().unwrap_or(ServerAssignor::Uniform)
    }

    /// Computes the target assignment if the group epoch has passed it.
    pub(in crate::coordinator::groups) fn update_target(&mut self, context: &mut Context<'_>) {
        if self.target_epoch >= self.epoch {
            return;
        }
        let topics = self.existing_topics(&context.shared.image);
        let indexed = || topics.iter().enumerate();
        let by_name: BTreeMap<&str, usize> = indexed().map(|(at, it)| (&*it.name, at)).collect();
        let by_id: BTreeMap<TopicId, usize> = indexed().map(|(at, it)| (it.topic_id, at)).collect();
        // Static members come first, so that their ranges survive a change of their member IDs.
        let dynamic = self
            .members
            .iter()
            .filter(|(_, it)| it.metadata.instance_id.is_none());
        let ids = self
            .static_members
            .values()
            .chain(dynamic.map(|(id, _)| id));
        let ids: Vec<StrBytes> = ids.cloned().collect();
        let members = ids.iter().map(|id| {
            let member = &self.members[id];
            let subscribed = self
                .topics_of(member)
                .filter_map(|name| by_name.get(name.as_str()));
            let owned = member.target.iter();
            assignor::Member {
                topics: subscribed
                    .copied()
                    .collect::<BTreeSet<_>>()
                    .into_iter()
                    .collect(),
                owned: owned
                    .filter_map(|(id, number)| Some((*by_id.get(&id)?, number)))
                    .collect(),
            }
        });
        let members: Vec<_> = members.collect();
        let counts: Vec<i32> = topics
            .iter()
            .map(|topic| topic.partitions.len() as i32)
            .collect();
        let assignment = match self.assignor(context.settings()) {
            ServerAssignor::Uniform => assignor::sticky(&counts, &members),
            ServerAssignor::Range => assignor::range(&counts, &members),
        };
        for (id, assigned) in ids.iter().zip(assignment) {
            let assigned = assigned.into_iter();
            let target: Partitions = assigned
                .map(|(at, number)| (topics[at].topic_id, number))
                .collect();
            let member = self.member_mut(id);
            if member.target != target {
                context.write(record::target(context.group_id, id, &target));
                member.target = target;
            }
        }
        self.target_epoch = self.epoch;
        context.write(record::target_epoch(context.group_id, self.target_epoch));
        let (group, members) = (context.group_id, self.members.len());
        logging::info!(
            ?group,
            epoch = self.epoch,
            members,
            "the group has a new target assignment"
        );
    }
}
