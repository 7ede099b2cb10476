//! Computes and stores a share group's target assignment.

use std::collections::BTreeMap;
use std::time::Duration;

use ringlog_protocol::StrBytes;
use ringlog_protocol::types::{PartitionIndex, TopicId};

use super::assignor;
use super::group::ShareGroup;
use crate::coordinator::groups::consumer::Partitions;
use crate::coordinator::groups::context::Context;
use crate::coordinator::groups::records::share as record;
use crate::coordinator::groups::subscriptions::TopicNames;

pub(in crate::coordinator::groups) struct TargetJob {
    epoch: i32,
    /// The initialized partitions of the subscribed topics.
    topics: BTreeMap<StrBytes, Vec<(TopicId, PartitionIndex)>>,
    /// The targets are empty before the job has run.
    members: BTreeMap<StrBytes, (TopicNames, Partitions)>,
}

impl TargetJob {
    pub(in crate::coordinator::groups) fn run(mut self) -> TargetJob {
        let mut subscribers = BTreeMap::<&StrBytes, Vec<usize>>::new();
        for (index, (topics, _)) in self.members.values().enumerate() {
            for topic in topics.iter() {
                subscribers.entry(topic).or_default().push(index);
            }
        }
        let mut targets = vec![Vec::new(); self.members.len()];
        for (name, indexes) in subscribers {
            let Some(partitions) = self.topics.get(name) else {
                continue;
            };
            for (position, &index) in indexes.iter().enumerate() {
                let range = assignor::partitions_of(position, indexes.len(), partitions.len());
                targets[index].extend_from_slice(&partitions[range]);
            }
        }
        for ((_, target), partitions) in self.members.values_mut().zip(targets) {
            *target = Partitions::from_iter(partitions);
        }
        self
    }
}

impl ShareGroup {
    fn assignment_size(&self) -> usize {
        let members = self
            .members
            .values()
            .map(|it| 1 + it.subscription.topics.len());
        members
            .chain(self.topics.values().map(|it| it.initialized.len()))
            .sum()
    }

    /// Computes or requests the targets if the members, the topics or their state have changed.
    pub(in crate::coordinator::groups) fn update_target(&mut self, context: &mut Context<'_>) {
        self.has_new_partitions |= self.topics_version != context.shared.topics_version;
        if self.epoch == self.target_epoch && !self.has_new_partitions {
            return;
        }
        self.topics_version = context.shared.topics_version;
        self.add_partitions(context);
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
        let settings = context.settings().share.of_group(context.group_config());
        let interval = Duration::from_millis(settings.assignment_interval_ms.unsigned_abs().into());
        self.schedule.request(context, interval);
    }

    /// Takes the topics that a member has unsubscribed from out of its target, if that is outdated.
    pub(super) fn trim_target(&mut self, context: &mut Context<'_>, id: &StrBytes) {
        let member = self.members.get_mut(id).expect("the member has subscribed");
        let is_kept = |name: &str| member.subscription.topics.includes(name);
        if self.target_epoch < self.epoch
            && member.target.retain_topics(&context.shared.image, is_kept)
        {
            context.write(record::target(context.group_id, id, &member.target));
        }
    }

    pub(in crate::coordinator::groups) fn target_job(
        &mut self,
        context: &Context<'_>,
    ) -> TargetJob {
        self.has_new_partitions = false;
        let topics = self.subscriptions.topics().filter_map(|name| {
            let id = context.shared.image.topic_by_name(name)?.topic_id;
            let initialized = self.topics.get(&id)?.initialized.iter();
            Some((
                name.clone(),
                initialized.map(|&it| (id, it)).collect::<Vec<_>>(),
            ))
        });
        let members = self.members.iter().map(|(id, member)| {
            (
                id.clone(),
                (member.subscription.topics.clone(), Partitions::default()),
            )
        });
        TargetJob {
            epoch: self.epoch,
            topics: topics.collect(),
            members: members.collect(),
        }
    }

    /// Stores the result of a job. Members may have joined, left or resubscribed since it began.
    pub(in crate::coordinator::groups) fn store_target(
        &mut self,
        context: &mut Context<'_>,
        mut job: TargetJob,
    ) {
        self.schedule.complete(context);
        // A job for new partitions takes the next epoch. If a member has taken it, another follows.
        let needs_epoch = job.epoch == self.target_epoch;
        if needs_epoch && job.epoch < self.epoch {
            return;
        }
        let mut has_changed = false;
        for (id, member) in &mut self.members {
            let (assigned_for, mut target) = job.members.remove(id).unwrap_or_default();
            let topics = &member.subscription.topics;
            if assigned_for != *topics {
                target.retain_topics(&context.shared.image, |name| topics.includes(name));
            }
            if member.target != target {
                context.write(record::target(context.group_id, id, &target));
                (member.target, has_changed) = (target, true);
            }
        }
        if has_changed && needs_epoch {
            self.raise_epoch(context);
            job.epoch = self.epoch;
        }
        if job.epoch != self.target_epoch {
            self.target_epoch = job.epoch;
            context.rebalance_count += 1;
            context.write(record::target_epoch(context.group_id, job.epoch));
        }
    }
}
