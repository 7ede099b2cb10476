//! Raises the group epoch when the members, their regular expressions or their topics change.

use std::collections::BTreeSet;
use std::sync::Arc;

use ringlog_base::protocol::StrBytes;

use super::group::ConsumerGroup;
use crate::coordinator::compile_pattern;
use crate::coordinator::groups::context::{Context, own};
use crate::coordinator::groups::records::{Subject, consumer as record};
use crate::coordinator::groups::request::Subscriber;
use crate::coordinator::groups::subscriptions::TopicNames;
use crate::metadata::{MetadataImage, TopicImage};

/// One step matches stale expressions against this many topic names, but at least one expression.
/// Each expression has a member, so one round of heartbeats reaches all.
const MATCHES_PER_STEP_MAX: usize = 8192;

/// The work of matching a topic name, and of looking up and hashing a topic.
const MATCH_WORK: usize = 16;
const TOPIC_WORK: usize = 3;

/// Returns the sorted topics that match. Only an imported group can have an invalid expression.
fn matching_topics(
    image: &MetadataImage,
    regex: &str,
    subscriber: Option<&Subscriber>,
) -> Option<TopicNames> {
    let regex = compile_pattern(regex).ok()?;
    let matching = image.topics().filter(|topic| {
        regex.is_match(&topic.name)
            && subscriber.is_none_or(|it| it.may_describe(image, &topic.name))
    });
    Some(matching.map(|topic| own(&topic.name)).collect())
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
        let topic_count = context.shared.image.topic_count();
        let count = MATCHES_PER_STEP_MAX.div_ceil(topic_count.max(1));
        let count = count.min(self.stale_regexes.len());
        let stale: BTreeSet<StrBytes> = self.stale_regexes.drain(..count).collect();
        let subscriber = self.subscriber.as_deref();
        let mut has_changed = false;
        for regex in used {
            let before = self.regexes.get(regex);
            if before.is_some() && !stale.contains(regex) {
                continue;
            }
            context.output.add_work(topic_count * MATCH_WORK);
            if let Some(topics) = matching_topics(&context.shared.image, regex, subscriber)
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
