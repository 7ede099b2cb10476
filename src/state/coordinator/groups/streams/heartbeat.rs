//! StreamsGroupHeartbeat. A request passes every check before it changes the group.

use ringlog_protocol::StrBytes;
use ringlog_protocol::messages::StreamsGroupHeartbeatRequest as Request;
use ringlog_protocol::messages::streams_group_heartbeat_request::TaskOffset;
use ringlog_protocol::types::KafkaErrorCode;

use super::group::{StreamsGroup, not_a_streams_group, settings};
use super::member::{
    Current, MemberMetadata, Role, STATIC_LEAVE_EPOCH, StreamsMember, TaskOffsets, Tasks,
    offsets_size,
};
use super::response::{StatusCode, StreamsHeartbeat};
use crate::coordinator::groups::classic::State;
use crate::coordinator::groups::context::{Context, own};
use crate::coordinator::groups::group::Membership;
use crate::coordinator::groups::records::streams as record;
use crate::coordinator::groups::request::Client;
use crate::coordinator::machine::Failure;

/// The bytes of a topology's estimated memory that cost one unit of work to validate and compare.
const TOPOLOGY_BYTES_PER_WORK: usize = 64;

/// The work of listing the partitions of one task at its endpoint.
const ENDPOINT_TASK_WORK: usize = 4;

/// A heartbeat that has passed its checks.
struct Update {
    id: StrBytes,
    /// The member whose state continues: itself, or the static member that it replaces.
    before_id: Option<StrBytes>,
    metadata: MemberMetadata,
    owned: Option<Tasks>,
    offsets: Option<TaskOffsets>,
    end_offsets: Option<TaskOffsets>,
    reported_size: usize,
}

impl Membership {
    /// An empty classic group becomes a streams group, and keeps its offsets.
    pub(in crate::coordinator::groups) fn streams_heartbeat(
        &mut self,
        context: &mut Context<'_>,
        client: &Client,
        request: &Request,
    ) -> Result<StreamsHeartbeat, Failure> {
        match (&mut *self, &request.topology) {
            (Membership::Streams(group), _) if request.member_epoch < 0 => {
                group.leave(context, request)
            }
            (Membership::Streams(group), _) => {
                let update = group.check(context, client, request)?;
                Ok(group.apply(context, client, request, update))
            }
            (Membership::Classic(classic), Some(topology)) if classic.state == State::Empty => {
                let mut group = Box::new(StreamsGroup::new(record::copy_topology(topology)));
                let update = group.check(context, client, request)?;
                context.reserve(0, group.size() + update.reported_size)?;
                classic.write_tombstone(context);
                context.write(record::topology(context.group_id, &group.topology));
                let mut heartbeat = group.apply(context, client, request, update);
                // As in Kafka, the first member's endpoint is part of epoch 0.
                group.endpoint_epoch = 0;
                heartbeat.response.endpoint_information_epoch = 0;
                *self = Membership::Streams(group);
                Ok(heartbeat)
            }
            _ => Err(not_a_streams_group(context)),
        }
    }
}

/// Applies the fields that a request carries. Unless it joins, it omits those that are unchanged.
fn updated_metadata(before: &MemberMetadata, client: &Client, request: &Request) -> MemberMetadata {
    let before = before.clone();
    let copy = |text: &Option<StrBytes>| text.as_deref().map(own);
    let endpoint = request
        .user_endpoint
        .as_ref()
        .map(|it| (own(&it.host), it.port));
    MemberMetadata {
        instance_id: before.instance_id.or_else(|| copy(&request.instance_id)),
        rack_id: copy(&request.rack_id).or(before.rack_id),
        client_id: own(&client.id),
        client_host: client.host(),
        rebalance_timeout_ms: match request.rebalance_timeout_ms {
            -1 => before.rebalance_timeout_ms,
            timeout_ms => timeout_ms,
        },
        topology_epoch: request
            .topology
            .as_ref()
            .map_or(before.topology_epoch, |it| it.epoch),
        process_id: copy(&request.process_id).unwrap_or(before.process_id),
        endpoint: endpoint.or(before.endpoint.filter(|_| request.member_epoch != 0)),
        tags: request.client_tags.as_ref().map_or(before.tags, |tags| {
            tags.iter()
                .map(|it| (own(&it.key), own(&it.value)))
                .collect()
        }),
    }
}

/// Returns the reported tasks, whose IDs are slices of the request. The active role takes
/// precedence for a task that is listed twice.
fn owned_tasks(request: &Request) -> Option<Tasks> {
    let lists = [
        &request.active_tasks,
        &request.standby_tasks,
        &request.warmup_tasks,
    ];
    let mut owned = Tasks::new();
    for (role, list) in Role::ALL.into_iter().zip(lists) {
        for ids in list.as_ref()? {
            for &partition in &ids.partitions {
                owned
                    .entry((ids.subtopology_id.clone(), partition))
                    .or_insert(role);
            }
        }
    }
    Some(owned)
}

fn task_offsets(reported: &[TaskOffset]) -> Result<TaskOffsets, Failure> {
    let mut offsets = TaskOffsets::new();
    for entry in reported {
        let (id, partition) = (&entry.subtopology_id, entry.partition);
        if offsets.insert((own(id), partition), entry.offset).is_some() {
            let message = format!(
                "Task offsets contain a duplicate entry for subtopology {id} and partition \
                 {partition}."
            );
            return Err(Failure::new(KafkaErrorCode::INVALID_REQUEST, message));
        }
    }
    Ok(offsets)
}

/// Accepts the previous epoch from a member that missed the last response.
fn check_epoch(current: &Current, epoch: i32, owned: Option<&Tasks>) -> Result<(), Failure> {
    let is_assigned = |owned: &Tasks| {
        owned
            .iter()
            .all(|(task, role)| current.assigned.get(task) == Some(role))
    };
    let relation = if epoch > current.epoch {
        "greater"
    } else if epoch == current.epoch
        || (epoch == current.previous_epoch && owned.is_some_and(is_assigned))
    {
        return Ok(());
    } else {
        "smaller"
    };
    let message = format!(
        "The streams group member has a {relation} member epoch ({epoch}) than the one known by \
         the group coordinator ({}). The member must abandon all its partitions and rejoin.",
        current.epoch
    );
    Err(Failure::new(KafkaErrorCode::FENCED_MEMBER_EPOCH, message))
}

impl StreamsGroup {
    fn check(
        &mut self,
        context: &mut Context<'_>,
        client: &Client,
        request: &Request,
    ) -> Result<Update, Failure> {
        let (id, owned) = (own(&request.member_id), owned_tasks(request));
        let before_id = if request.member_epoch == 0 {
            self.predecessor(context, &id, request.instance_id.as_ref())?
        } else {
            let member = self.member(context.group_id, &id, request.instance_id.as_ref())?;
            check_epoch(&member.current, request.member_epoch, owned.as_ref())?;
            Some(id.clone())
        };
        if request.topology.is_some() {
            context
                .output
                .add_work(self.topology_size / TOPOLOGY_BYTES_PER_WORK);
        }
        if let Some(topology) = &request.topology
            && topology.epoch >= self.topology.epoch
            && record::copy_topology(topology) != self.topology
        {
            return Err(Failure::new(
                KafkaErrorCode::INVALID_REQUEST,
                "Topology updates are not supported yet.",
            ));
        }
        self.update_layout(context)?;
        let new_member = StreamsMember::default();
        let before = before_id
            .as_ref()
            .map_or(&new_member, |id| &self.members[id]);
        if let Some(owned) = owned.as_ref().filter(|_| self.layout.problem.is_none()) {
            self.check_tasks(&before.current, owned)?;
        }
        let metadata = updated_metadata(&before.metadata, client, request);
        let offsets = request
            .task_offsets
            .as_deref()
            .map(task_offsets)
            .transpose()?;
        let end_offsets = request
            .task_end_offsets
            .as_deref()
            .map(task_offsets)
            .transpose()?;
        let reported_size = id.len()
            + metadata.size()
            + offsets_size(offsets.as_ref().unwrap_or(&before.offsets))
            + offsets_size(end_offsets.as_ref().unwrap_or(&before.end_offsets));
        context.reserve(before.reported_size, reported_size)?;
        Ok(Update {
            id,
            before_id,
            metadata,
            owned,
            offsets,
            end_offsets,
            reported_size,
        })
    }

    /// Returns the member whose state a joining member continues, or `None` for a new member.
    fn predecessor(
        &self,
        context: &Context<'_>,
        id: &StrBytes,
        instance_id: Option<&StrBytes>,
    ) -> Result<Option<StrBytes>, Failure> {
        if let Some(member) = self.members.get(id) {
            if instance_id.is_some() && member.metadata.instance_id.as_ref() != instance_id {
                let message = format!("Member {id} has joined with a different instance id.");
                return Err(Failure::new(KafkaErrorCode::FENCED_INSTANCE_ID, message));
            }
            return Ok(Some(id.clone()));
        }
        let size_max = context.settings().streams.group_size_max;
        match instance_id.and_then(|it| self.static_members.get_key_value(it)) {
            Some((_, owner)) if self.members[owner].current.epoch == STATIC_LEAVE_EPOCH => {
                Ok(Some(owner.clone()))
            }
            Some((instance_id, owner)) => {
                let message = format!(
                    "Static member {id} with instance id {instance_id} cannot join the group \
                     because the instance id is owned by {owner} member."
                );
                Err(Failure::new(
                    KafkaErrorCode::UNRELEASED_INSTANCE_ID,
                    message,
                ))
            }
            None if self.members.len() >= size_max => {
                let message = format!(
                    "The streams group has reached its maximum capacity of {size_max} members."
                );
                Err(Failure::new(
                    KafkaErrorCode::GROUP_MAX_SIZE_REACHED,
                    message,
                ))
            }
            None => Ok(None),
        }
    }

    /// Rejects tasks that do not exist, except those that the member got before a topic was
    /// recreated with fewer partitions.
    fn check_tasks(&self, current: &Current, owned: &Tasks) -> Result<(), Failure> {
        for task @ (id, partition) in owned.keys() {
            let message = match self.layout.task_counts.get(id) {
                _ if current.assigned.contains_key(task) || current.revoking.contains_key(task) => {
                    continue;
                }
                Some(&count) if (0..count).contains(partition) => continue,
                Some(count) => format!(
                    "Task {partition} for subtopology {id} is invalid. Number of tasks for this \
                     subtopology: {count}"
                ),
                None => format!("Subtopology {id} does not exist in the topology."),
            };
            return Err(Failure::new(KafkaErrorCode::INVALID_REQUEST, message));
        }
        Ok(())
    }

    fn apply(
        &mut self,
        context: &mut Context<'_>,
        client: &Client,
        request: &Request,
        mut update: Update,
    ) -> StreamsHeartbeat {
        let (id, owned, settings) = (update.id.clone(), update.owned.take(), settings(context));
        if self.members.is_empty() && settings.initial_rebalance_delay_ms > 0 {
            self.delayed_until = Some(context.deadline(settings.initial_rebalance_delay_ms));
        }
        let before = update
            .before_id
            .as_ref()
            .map(|id| &self.members[id].metadata);
        let needs_rebalance = before.is_none_or(|it| it.needs_rebalance(&update.metadata));
        let has_new_endpoint =
            before.and_then(|it| it.endpoint.as_ref()) != update.metadata.endpoint.as_ref();
        self.store_member(context, update);
        self.update_epoch(context, needs_rebalance);
        let delay = self.update_target(context);
        let assigned_before = self.members[&id].current.assigned.clone();
        self.reconcile(context, &id, owned.as_ref());
        self.record_shutdown(context, request);

        let member = self.member_mut(&id);
        member.session_deadline = context.deadline(settings.session_timeout_ms);
        let has_new_tasks = member.current.assigned != assigned_before;
        // Without a repetition, a member would never learn an assignment whose response was lost.
        if has_new_tasks {
            member.repeat_assignment_at =
                Some(context.now.monotonic + 2 * settings.heartbeat_interval());
        } else if owned.as_ref() == Some(&member.current.assigned) {
            member.repeat_assignment_at = None;
        }
        let mut heartbeat = StreamsHeartbeat::new(id.clone(), member.current.epoch);
        heartbeat.set_intervals(&settings);
        let is_overdue = member
            .repeat_assignment_at
            .is_some_and(|at| context.is_due(at));
        if request.member_epoch == 0 || has_new_tasks || is_overdue {
            heartbeat.set_tasks(&member.current.assigned);
        }
        let has_stale_endpoints = std::mem::take(&mut member.has_stale_endpoints);
        if has_new_endpoint || (has_new_tasks && member.metadata.endpoint.is_some()) {
            self.endpoint_epoch = self.endpoint_epoch.wrapping_add(1);
        }
        heartbeat.response.endpoint_information_epoch = self.endpoint_epoch;
        if has_stale_endpoints || request.endpoint_information_epoch != self.endpoint_epoch {
            context
                .output
                .add_work(self.held_count() * ENDPOINT_TASK_WORK);
            heartbeat.response.partitions_by_user_endpoint =
                Some(self.endpoints(&context.shared.image));
        }
        if let Some(setting) = delay {
            let detail = format!("Assignment delayed due to the configured {setting}.");
            heartbeat.add_status(StatusCode::AssignmentDelayed, detail);
        }
        self.add_statuses(context, client, &mut heartbeat);
        context.output.add_work(heartbeat.missing_topics.len());
        heartbeat
    }

    fn store_member(&mut self, context: &mut Context<'_>, update: Update) {
        let (group_id, id) = (context.group_id, &update.id);
        if update.before_id.as_ref() != Some(id) {
            let replaced = update.before_id.map(|it| self.take(context, &it));
            let mut member = replaced.unwrap_or_default();
            (member.current.epoch, member.current.previous_epoch) = (0, 0);
            member.metadata = update.metadata;
            context.write(record::metadata(group_id, id, &member.metadata));
            context.write(record::target(group_id, id, &member.target));
            // Reconciliation writes the current assignment, because the epoch is 0.
            self.insert(id.clone(), member);
        } else if self.members[id].metadata != update.metadata {
            context.write(record::metadata(group_id, id, &update.metadata));
            self.member_mut(id).metadata = update.metadata;
        }
        let member = self.member_mut(id);
        member.reported_size = update.reported_size;
        if let Some(offsets) = update.offsets {
            member.offsets = offsets;
        }
        if let Some(offsets) = update.end_offsets {
            member.end_offsets = offsets;
        }
    }

    fn record_shutdown(&mut self, context: &Context<'_>, request: &Request) {
        if request.shutdown_application && self.shutdown_by.is_none() {
            let (group, member) = (context.group_id, &request.member_id);
            logging::info!(
                ?group,
                ?member,
                "a member requested the shutdown of its application"
            );
            self.shutdown_by = Some(own(member));
        }
    }

    fn leave(
        &mut self,
        context: &mut Context<'_>,
        request: &Request,
    ) -> Result<StreamsHeartbeat, Failure> {
        let id = &request.member_id;
        self.member(context.group_id, id, request.instance_id.as_ref())?;
        self.record_shutdown(context, request);
        if request.member_epoch == STATIC_LEAVE_EPOCH {
            let mut current = self.members[id].current.clone();
            current.epoch = STATIC_LEAVE_EPOCH;
            current.revoking.clear();
            current.active_since = current.active().map(|task| (task.clone(), 0)).collect();
            self.set_current(context, id, current);
        } else {
            self.remove(context, id);
        }
        Ok(StreamsHeartbeat::new(own(id), request.member_epoch))
    }
}
