//! Computes and stores the target assignment.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ringlog_config::{GroupSettings, ServerAssignor};
use ringlog_protocol::StrBytes;
use ringlog_protocol::assignor;
use ringlog_protocol::types::TopicId;

use super::group::ConsumerGroup;
use super::member::MemberMetadata;
use super::partitions::Partitions;
use crate::coordinator::groups::assignment::MemberKey;
use crate::coordinator::groups::context::Context;
use crate::coordinator::groups::records::consumer as record;
use crate::coordinator::groups::subscriptions::TopicNames;
use crate::metadata::TopicImage;

/// The topics of one member. A topic can be in both lists.
#[derive(PartialEq, Eq)]
struct MemberTopics {
    named: TopicNames,
    matched: TopicNames,
}

impl MemberTopics {
    fn new(metadata: &MemberMetadata, regexes: &BTreeMap<StrBytes, TopicNames>) -> MemberTopics {
        MemberTopics {
            named: metadata.topics.clone(),
            matched: regexes.get(&metadata.regex).cloned().unwrap_or_default(),
        }
    }

    /// Removes other topics from a target, and returns whether it had any.
    fn trim(&self, context: &Context<'_>, target: &mut Partitions) -> bool {
        let is_kept = |name: &str| self.named.includes(name) || self.matched.includes(name);
        target.retain_topics(&context.shared.image, is_kept)
    }

    /// Returns the sorted indexes in `topics`, which is sorted by name.
    fn indexes(&self, topics: &[Arc<TopicImage>]) -> Vec<usize> {
        let index = |name: &StrBytes| {
            topics
                .binary_search_by_key(&name.as_str(), |it| &*it.name)
                .ok()
        };
        let names = self.named.iter().chain(self.matched.iter());
        let mut indexes: Vec<usize> = names.filter_map(index).collect();
        indexes.sort_unstable();
        indexes.dedup();
        indexes
    }
}

pub(in crate::coordinator::groups) struct TargetJob {
    epoch: i32,
    assignor: ServerAssignor,
    topics: Vec<Arc<TopicImage>>,
    /// With the previous targets before the job has run, and the new ones afterwards.
    members: BTreeMap<MemberKey, (MemberTopics, Partitions)>,
}

impl TargetJob {
    pub(in crate::coordinator::groups) fn run(mut self) -> TargetJob {
        let topics = &self.topics;
        let by_id: BTreeMap<TopicId, usize> =
            topics.iter().map(|it| it.topic_id).zip(0..).collect();
        let (mut members, mut previous, mut indexes) = (Vec::new(), None, Vec::new());
        for (subscribed, target) in self.members.values() {
            if previous.replace(subscribed) != Some(subscribed) {
                indexes = subscribed.indexes(topics);
            }
            let owned = target
                .iter()
                .filter_map(|(id, number)| Some((*by_id.get(&id)?, number)));
            members.push(assignor::Member {
                topics: indexes.clone(),
                owned: owned.collect(),
            });
        }
        let counts: Vec<i32> = topics.iter().map(|it| it.partitions.len() as i32).collect();
        let assignment = match self.assignor {
            ServerAssignor::Uniform => assignor::sticky(&counts, &members),
            ServerAssignor::Range => assignor::range(&counts, &members),
        };
        for ((_, target), assigned) in self.members.values_mut().zip(assignment) {
            let assigned = assigned.into_iter();
            *target = assigned
                .map(|(at, number)| (topics[at].topic_id, number))
                .collect();
        }
        self
    }
}

impl ConsumerGroup {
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

    pub(super) fn assignment_size(&self) -> usize {
        let members = self.members.values().map(|member| {
            let matched = self.regexes.get(&member.metadata.regex);
            1 + member.metadata.topics.len() + matched.map_or(0, |topics| topics.len())
        });
        self.partition_count + members.sum::<usize>()
    }

    /// Computes or requests the target assignment if the group epoch has passed it.
    pub(in crate::coordinator::groups) fn update_target(&mut self, context: &mut Context<'_>) {
        if self.target_epoch >= self.epoch {
            return;
        }
        let size = self.assignment_size();
        if !context.is_large(size) {
            context.output.add_work(size);
            let job = self.target_job(context).run();
            return self.store_target(context, job);
        }
        if self.target_epoch == 0 {
            // A member with epoch 0 would join again. As in Kafka, epoch 1 assigns nothing.
            self.target_epoch = 1;
            context.write(record::target_epoch(context.group_id, self.target_epoch));
        }
        let timing = context.settings().consumer_timing(context.group_config());
        let interval = Duration::from_millis(timing.assignment_interval_ms.unsigned_abs().into());
        self.schedule.request(context, interval);
    }

    /// Takes the topics that a member has unsubscribed from out of its outdated target.
    pub(super) fn trim_target(&mut self, context: &mut Context<'_>, id: &StrBytes) {
        let member = self.members.get_mut(id).expect("the member was looked up");
        if MemberTopics::new(&member.metadata, &self.regexes).trim(context, &mut member.target) {
            context.write(record::target(context.group_id, id, &member.target));
        }
    }

    pub(in crate::coordinator::groups) fn target_job(
        &self,
        context: &mut Context<'_>,
    ) -> TargetJob {
        let members = self.members.iter().map(|(id, member)| {
            let key = MemberKey::new(id, member.metadata.instance_id.as_ref());
            let topics = MemberTopics::new(&member.metadata, &self.regexes);
            (key, (topics, member.target.clone()))
        });
        TargetJob {
            epoch: self.epoch,
            assignor: self.assignor(context.settings()),
            topics: self.existing_topics(context),
            members: members.collect(),
        }
    }

    /// Stores the result of a job. Members may have joined, left or resubscribed since it began.
    pub(in crate::coordinator::groups) fn store_target(
        &mut self,
        context: &mut Context<'_>,
        mut job: TargetJob,
    ) {
        assert!(self.target_epoch < job.epoch && job.epoch <= self.epoch);
        for (id, member) in &mut self.members {
            let key = MemberKey::new(id, member.metadata.instance_id.as_ref());
            let (assigned_for, target) = job.members.remove(&key).unzip();
            let mut target = target.unwrap_or_default();
            let topics = MemberTopics::new(&member.metadata, &self.regexes);
            if assigned_for.as_ref() != Some(&topics) {
                topics.trim(context, &mut target);
            }
            if member.target != target {
                context.write(record::target(context.group_id, id, &target));
                member.target = target;
            }
        }
        self.target_epoch = job.epoch;
        self.schedule.complete(context);
        let (group, epoch, members) = (context.group_id, job.epoch, self.members.len());
        context.write(record::target_epoch(group, epoch));
        logging::info!(
            ?group,
            epoch,
            members,
            "the group has a new target assignment"
        );
    }
}
