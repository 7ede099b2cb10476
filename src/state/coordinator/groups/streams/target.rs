//! Keeps the layout, the group epoch and the target assignment up to date.

use std::collections::BTreeMap;

use ringlog_protocol::StrBytes;

use super::assignor;
use super::group::{GroupEpoch, StreamsGroup, settings};
use super::layout::Layout;
use super::member::{StreamsMember, Tasks};
use super::topology::topology_topics;
use crate::coordinator::groups::assignment::MemberKey;
use crate::coordinator::groups::consumer::metadata_hash;
use crate::coordinator::groups::context::{Context, own};
use crate::coordinator::groups::limits::STRING_SIZE_MAX;
use crate::coordinator::groups::records::streams as record;
use crate::coordinator::machine::Failure;

/// The work of placing one task.
const TASK_WORK: usize = 16;

/// The tasks of one subtopology.
struct TaskRange {
    subtopology_id: StrBytes,
    count: i32,
    standby_count: usize,
}

pub(in crate::coordinator::groups) struct TargetJob {
    epoch: i32,
    ranges: Vec<TaskRange>,
    /// Copies of what the assignor reads. Running the job turns them into `targets`.
    members: Vec<(MemberKey, StreamsMember)>,
    targets: BTreeMap<MemberKey, Tasks>,
}

impl TargetJob {
    pub(in crate::coordinator::groups) fn run(mut self) -> TargetJob {
        let mut tasks = BTreeMap::new();
        for range in &self.ranges {
            let ids = (0..range.count).map(|it| (range.subtopology_id.clone(), it));
            tasks.extend(ids.map(|id| (id, range.standby_count)));
        }
        let members: Vec<_> = self.members.iter().map(|(_, member)| member).collect();
        let targets = assignor::assign(&tasks, &members);
        self.targets = self
            .members
            .drain(..)
            .map(|(key, _)| key)
            .zip(targets)
            .collect();
        self
    }
}

impl StreamsGroup {
    pub(super) fn update_layout(&mut self, context: &Context<'_>) -> Result<(), Failure> {
        if self.topics_version == context.shared.topics_version {
            return Ok(());
        }
        let image = &context.shared.image;
        let names = topology_topics(&self.topology).into_iter();
        let topics: Vec<_> = names
            .filter_map(|it| image.topic_by_name(it).cloned())
            .collect();
        let hash = Some(metadata_hash(&topics));
        if hash != self.layout_hash {
            self.layout = Layout::new(image, &self.topology)?;
            self.layout_hash = hash;
            if let Some((_, reason)) = &self.layout.problem {
                logging::info!(group = ?context.group_id, reason, "the streams group is not ready");
            }
        }
        self.topics_version = context.shared.topics_version;
        Ok(())
    }

    /// Raises the group epoch if a member `has_changed`, or the topics or the settings have.
    pub(super) fn update_epoch(&mut self, context: &mut Context<'_>, has_changed: bool) {
        let settings = settings(context);
        let (count, tags) = (
            settings.standby_count.to_string(),
            settings.required_tags.join(","),
        );
        let tags = &tags[..tags.floor_char_boundary(STRING_SIZE_MAX)];
        let configs = [
            ("num.standby.replicas", &*count),
            ("rack.aware.assignment.tags", tags),
        ];
        let configs = configs.into_iter().filter(|(_, value)| !value.is_empty());
        let epoch = GroupEpoch {
            number: self.epoch.number,
            metadata_hash: self.layout_hash.expect("the layout is up to date"),
            validated_topology: self.layout.problem.is_none().then_some(self.topology.epoch),
            configs: configs
                .map(|(key, value)| (key.into(), own(value)))
                .collect(),
        };
        if has_changed || epoch != self.epoch {
            self.epoch = epoch;
            self.raise_epoch(context);
        }
    }

    /// Computes or requests the target assignment if the group epoch has passed it. Returns the
    /// setting that delays it, if any.
    pub(in crate::coordinator::groups) fn update_target(
        &mut self,
        context: &mut Context<'_>,
    ) -> Option<&'static str> {
        if self.target_epoch >= self.epoch.number {
            return None;
        }
        if self.delayed_until.is_some() {
            return Some("initial rebalance delay");
        }
        let settings = settings(context);
        let interval = settings.assignment_interval;
        let is_delayed = self.schedule.interval_end(context, interval).is_some();
        let size = self.assignment_size(settings.standby_count);
        if context.is_large(size) {
            self.schedule.request(context, interval);
        } else if !is_delayed {
            context.output.add_work(size * TASK_WORK);
            let job = self.target_job(context).run();
            self.store_target(context, job);
        }
        is_delayed.then_some("assignment interval")
    }

    fn assignment_size(&self, standby_count: usize) -> usize {
        let counts = self.layout.task_counts.values();
        let copies = counts.map(|count| count.unsigned_abs() as usize * (1 + standby_count));
        copies
            .chain(self.members.values().map(|it| 1 + it.offsets.len()))
            .sum()
    }

    pub(in crate::coordinator::groups) fn target_job(&self, context: &Context<'_>) -> TargetJob {
        let standby_count = settings(context).standby_count;
        let ranges = self.topology.subtopologies.iter().map(|subtopology| {
            let id = &subtopology.subtopology_id;
            let is_stateless = subtopology.state_changelog_topics.is_empty();
            TaskRange {
                subtopology_id: id.clone(),
                count: self.layout.task_counts.get(id).copied().unwrap_or(0),
                standby_count: if is_stateless { 0 } else { standby_count },
            }
        });
        let members = self.members.iter().map(|(id, member)| {
            let copy = StreamsMember {
                metadata: member.metadata.clone(),
                target: member.target.clone(),
                offsets: member.offsets.clone(),
                ..StreamsMember::default()
            };
            (
                MemberKey::new(id, member.metadata.instance_id.as_ref()),
                copy,
            )
        });
        TargetJob {
            epoch: self.epoch.number,
            ranges: ranges.collect(),
            members: members.collect(),
            targets: BTreeMap::new(),
        }
    }

    /// Stores the result of a job. Members may have joined or left since it began.
    pub(in crate::coordinator::groups) fn store_target(
        &mut self,
        context: &mut Context<'_>,
        mut job: TargetJob,
    ) {
        assert!(self.target_epoch < job.epoch && job.epoch <= self.epoch.number);
        for (id, member) in &mut self.members {
            let key = MemberKey::new(id, member.metadata.instance_id.as_ref());
            let target = job.targets.remove(&key).unwrap_or_default();
            context.output.add_work(target.len());
            if member.target != target {
                context.write(record::target(context.group_id, id, &target));
                member.target = target;
            }
        }
        self.target_epoch = job.epoch;
        self.schedule.complete(context);
        let (group, epoch, members) = (context.group_id, job.epoch, self.members.len());
        context.write(record::target_epoch(group, epoch, context.now.wall));
        logging::info!(
            ?group,
            epoch,
            members,
            "the group has a new target assignment"
        );
    }
}
