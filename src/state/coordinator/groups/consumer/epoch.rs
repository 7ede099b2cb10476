//! Raises the group epoch when the members, their regular expressions or their topics change.

use std::collections::BTreeSet;
use std::sync::Arc;

use ringlog_protocol::StrBytes;

use super::group::ConsumerGroup;
use crate::coordinator::groups::context::{Context, own};
use crate::coordinator::groups::records::{Subject, consumer as record};
use crate::coordinator::groups::request::Subscriber;
use crate::coordinator::groups::subscriptions::TopicNames;
use crate::coordinator::pattern::{MATCH_WORK_MIN, NamePattern};
use crate::metadata::{MetadataImage, TopicImage};

/// One step matches stale expressions until it has done the work of 8,192 simple matches. Each
/// expression has a member, so one round of heartbeats reaches all.
const MATCH_WORK_PER_STEP_MAX: usize = 8192 * MATCH_WORK_MIN;

/// The work of compiling one byte of an expression, and of looking up and hashing a topic.
const COMPILE_WORK: usize = 4;
const TOPIC_WORK: usize = 3;

/// Returns the sorted topics that match.
fn matching_topics(
    image: &MetadataImage,
    pattern: &NamePattern,
    subscriber: Option<&Subscriber>,
) -> TopicNames {
    let matching = image.topics().filter(|topic| {
        pattern.is_match(&topic.name)
            && subscriber.is_none_or(|it| it.may_describe(image, &topic.name))
    });
    matching.map(|topic| own(&topic.name)).collect()
}

/// What one step has done to match expressions.
#[derive(Default)]
struct Matching {
    work: usize,
    has_changed: bool,
}

/// FNV-1a over the topics' IDs and partition counts; 0 without topics.
pub(in crate::coordinator::groups) fn metadata_hash(topics: &[Arc<TopicImage>]) -> i64 {
    let bytes = topics.iter().flat_map(|topic| {
        let count = topic.partitions.len() as u32;
        topic.topic_id.0.into_iter().chain(count.to_be_bytes())
    });
    let step = |hash: u64, byte| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    if topics.is_empty() {
        0
    } else {
        bytes.fold(0xcbf2_9ce4_8422_2325, step) as i64
    }
}

impl ConsumerGroup {
    /// Raises the group epoch if members or subscriptions have changed (`has_changed`), or if a
    /// subscribed topic has.
    pub(in crate::coordinator::groups) fn update_epoch(
        &mut self,
        context: &mut Context<'_>,
        has_changed: bool,
    ) {
        let has_changed = has_changed || self.epoch == 0;
        let is_stale = self.topics_version != context.shared.topics_version;
        if !has_changed && !is_stale && self.stale_regexes.is_empty() {
            return;
        }
        self.topics_version = context.shared.topics_version;
        let has_new_matches = self.resolve_regexes(context, is_stale);
        let topics = self.existing_topics(context);
        self.partition_count = topics.iter().map(|topic| topic.partitions.len()).sum();
        let hash = metadata_hash(&topics);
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

    /// Matches new expressions and some stale ones. Returns whether any result has changed.
    fn resolve_regexes(&mut self, context: &mut Context<'_>, is_stale: bool) -> bool {
        let used = self.members.values().map(|member| &member.metadata.regex);
        let used: BTreeSet<_> = used.filter(|regex| !regex.is_empty()).collect();
        self.regexes.retain(|regex, _| {
            if !used.contains(regex) {
                context.write(Subject::Regex(regex).tombstone(context.group_id));
            }
            used.contains(regex)
        });
        if is_stale {
            let queued: BTreeSet<StrBytes> = self.stale_regexes.iter().cloned().collect();
            let others = self.regexes.keys().filter(|it| !queued.contains(*it));
            self.stale_regexes.extend(others.cloned());
        }
        let new = used
            .into_iter()
            .filter(|it| !self.regexes.contains_key(*it));
        let new: Vec<StrBytes> = new.cloned().collect();
        let mut matching = Matching::default();
        while matching.work < MATCH_WORK_PER_STEP_MAX
            && let Some(regex) = self.stale_regexes.pop_front()
        {
            if self.regexes.contains_key(&regex) {
                self.resolve_regex(context, regex, &mut matching);
            }
        }
        for regex in new {
            self.resolve_regex(context, regex, &mut matching);
        }
        context.output.add_work(matching.work);
        matching.has_changed
    }

    fn resolve_regex(&mut self, context: &mut Context<'_>, regex: StrBytes, done: &mut Matching) {
        done.work += regex.len() * COMPILE_WORK;
        // Only an imported group can have an invalid expression.
        let Ok(pattern) = NamePattern::compile(&regex) else {
            return;
        };
        let image = &context.shared.image;
        done.work += image.topic_count() * pattern.match_work();
        let topics = matching_topics(image, &pattern, self.subscriber.as_deref());
        if self.regexes.get(&regex) != Some(&topics) {
            let now = context.now.wall;
            context.write(record::regex(context.group_id, &regex, &topics, now));
            self.regexes.insert(regex, topics);
            done.has_changed = true;
        }
    }

    /// The subscribed topics that exist, sorted by name.
    pub(super) fn existing_topics(&self, context: &mut Context<'_>) -> Vec<Arc<TopicImage>> {
        let names = self.subscribed_topics();
        context.output.add_work(names.len() * TOPIC_WORK);
        let image = &context.shared.image;
        names
            .iter()
            .filter_map(|name| image.topic_by_name(name).cloned())
            .collect()
    }
}
