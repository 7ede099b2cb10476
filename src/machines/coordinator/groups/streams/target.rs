//! Keeps the layout, the group epoch and the target assignment up to date.

use std::collections::BTreeMap;

use super::assignor;
use super::group::{GroupEpoch, StreamsGroup, settings};
use super::layout::Layout;
use super::topology::topology_topics;
use crate::coordinator::groups::consumer::metadata_hash;
use crate::coordinator::groups::context::{Context, own};
use crate::coordinator::groups::limits::STRING_SIZE_MAX;
use crate::coordinator::groups::records::streams as record;
use crate::coordinator::machine::Failure;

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

    /// Computes the target assignment if the group epoch has passed it. Returns the setting that
    /// delays it, if any.
    pub(super) fn update_target(&mut self, context: &mut Context<'_>) -> Option<&'static str> {
        if self.target_epoch >= self.epoch.number {
            return None;
        }
        if self.delayed_until.is_some() {
            return Some("initial rebalance delay");
        }
        let settings = settings(context);
        if self
            .assigned_at
            .is_some_and(|at| !context.is_due(at + settings.assignment_interval))
        {
            return Some("assignment interval");
        }
        let mut tasks = BTreeMap::new();
        for subtopology in &self.topology.subtopologies {
            let id = &subtopology.subtopology_id;
            let is_stateless = subtopology.state_changelog_topics.is_empty();
            let standby_count = if is_stateless {
                0
            } else {
                settings.standby_count
            };
            let partitions = 0..self.layout.task_counts.get(id).copied().unwrap_or(0);
            tasks.extend(partitions.map(|it| ((id.clone(), it), standby_count)));
        }
        let targets = assignor::assign(&tasks, &self.members.values().collect::<Vec<_>>());
        for ((id, member), target) in self.members.iter_mut().zip(targets) {
            if member.target != target {
                context.write(record::target(context.group_id, id, &target));
                member.target = target;
            }
        }
        let (group, epoch, members) = (context.group_id, self.epoch.number, self.members.len());
        (self.target_epoch, self.assigned_at) = (epoch, Some(context.now.monotonic));
        context.write(record::target_epoch(group, epoch, context.now.wall));
        logging::info!(
            ?group,
            epoch,
            members,
            "the group has a new target assignment"
        );
        None
    }
}
