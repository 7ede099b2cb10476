//! ConsumerGroupHeartbeat, and the epoch checks of offset requests.

use std::time::Duration;

use ringlog_config::GroupSettings;
use ringlog_protocol::messages::consumer_group_heartbeat_response::{Assignment, TopicPartitions};
use ringlog_protocol::messages::offset_commit_request::OffsetCommitRequestTopic;
use ringlog_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use ringlog_protocol::messages::{
    ConsumerGroupHeartbeatRequest as Request, ConsumerGroupHeartbeatResponse as Response,
    OffsetCommitRequest,
};
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_protocol::{StrBytes, from_uuid, to_uuid};

use super::group::ConsumerGroup;
use super::member::{Current, LEAVE_EPOCH, MemberMetadata, STATIC_LEAVE_EPOCH};
use super::partitions::Partitions;
use crate::coordinator::NamePattern;
use crate::coordinator::groups::context::{Context, own};
use crate::coordinator::groups::request::Client;
use crate::coordinator::machine::Failure;

/// Runs the checks that do not depend on the group, with Kafka's messages.
pub(in crate::coordinator::groups) fn validate_heartbeat(
    settings: &GroupSettings,
    client: &Client,
    request: &Request,
) -> Result<(), Failure> {
    let is_blank = |text: &StrBytes| text.trim().is_empty();
    let epoch = request.member_epoch;
    let needs_member_id = client.api_version >= 1 || epoch > 0 || epoch == LEAVE_EPOCH;
    let has_subscription =
        request.subscribed_topic_names.is_some() || request.subscribed_topic_regex.is_some();
    let has_no_partitions = request.topic_partitions.as_ref().is_some_and(Vec::is_empty);
    let rules = [
        (
            needs_member_id && is_blank(&request.member_id),
            "MemberId can't be empty.",
        ),
        (is_blank(&request.group_id), "GroupId can't be empty."),
        (
            request.instance_id.as_ref().is_some_and(is_blank),
            "InstanceId can't be empty.",
        ),
        (
            request.rack_id.as_ref().is_some_and(is_blank),
            "RackId can't be empty.",
        ),
        (
            epoch == 0 && request.rebalance_timeout_ms == -1,
            "RebalanceTimeoutMs must be provided in first request.",
        ),
        (
            epoch == 0 && !has_no_partitions,
            "TopicPartitions must be empty when (re-)joining.",
        ),
        (
            epoch == 0 && !has_subscription,
            "Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when \
             (re-)joining.",
        ),
        (
            epoch == STATIC_LEAVE_EPOCH && request.instance_id.is_none(),
            "InstanceId can't be null.",
        ),
        (epoch < STATIC_LEAVE_EPOCH, "MemberEpoch is invalid."),
    ];
    if let Some((_, message)) = rules.into_iter().find(|(is_broken, _)| *is_broken) {
        return Err(Failure::new(KafkaErrorCode::INVALID_REQUEST, message));
    }
    check_names(settings, request)
}

fn check_names(settings: &GroupSettings, request: &Request) -> Result<(), Failure> {
    let supported = || settings.assignors.iter().map(|assignor| assignor.name());
    if let Some(name) = &request.server_assignor
        && !supported().any(|supported| supported == name.as_str())
    {
        let supported = supported().collect::<Vec<_>>().join(", ");
        let message =
            format!("ServerAssignor {name} is not supported. Supported assignors: {supported}.");
        return Err(Failure::new(KafkaErrorCode::UNSUPPORTED_ASSIGNOR, message));
    }
    if let Some(regex) = request
        .subscribed_topic_regex
        .as_ref()
        .filter(|it| !it.is_empty())
        && let Err(error) = NamePattern::compile(regex)
    {
        let message =
            format!("SubscribedTopicRegex `{regex}` is not a valid regular expression: {error}.");
        return Err(Failure::new(
            KafkaErrorCode::INVALID_REGULAR_EXPRESSION,
            message,
        ));
    }
    Ok(())
}

/// Applies the fields that a request carries. It omits those that have not changed, unless it
/// joins: a restarted static member must not inherit a subscription that it no longer has.
fn updated_metadata(before: MemberMetadata, client: &Client, request: &Request) -> MemberMetadata {
    let before = match request.member_epoch {
        0 => MemberMetadata {
            instance_id: before.instance_id,
            ..MemberMetadata::default()
        },
        _ => before,
    };
    let copy = |text: &Option<StrBytes>| text.as_deref().map(own);
    let topics = request
        .subscribed_topic_names
        .as_ref()
        .map(|names| names.iter().map(|name| own(name)).collect());
    MemberMetadata {
        instance_id: before.instance_id.or_else(|| copy(&request.instance_id)),
        rack_id: copy(&request.rack_id).or(before.rack_id),
        client_id: own(&client.id),
        client_host: client.host(),
        topics: topics.unwrap_or(before.topics),
        regex: copy(&request.subscribed_topic_regex).unwrap_or(before.regex),
        rebalance_timeout_ms: match request.rebalance_timeout_ms {
            -1 => before.rebalance_timeout_ms,
            timeout_ms => timeout_ms,
        },
        assignor: copy(&request.server_assignor).or(before.assignor),
        classic: None,
    }
}

/// Accepts the previous epoch from a member that missed the last response.
fn check_epoch(current: &Current, epoch: i32, owned: Option<&Partitions>) -> Result<(), Failure> {
    let owns_nothing_else = owned.is_some_and(|owned| owned.without(&current.assigned).is_empty());
    let has_missed_response = epoch == current.previous_epoch && owns_nothing_else;
    if epoch == current.epoch || (epoch < current.epoch && has_missed_response) {
        return Ok(());
    }
    let relation = if epoch > current.epoch {
        "greater"
    } else {
        "smaller"
    };
    let message = format!(
        "The consumer group member has a {relation} member epoch ({epoch}) than the one known by \
         the group coordinator ({}). The member must abandon all its partitions and rejoin.",
        current.epoch
    );
    Err(Failure::new(KafkaErrorCode::FENCED_MEMBER_EPOCH, message))
}

impl ConsumerGroup {
    /// Handles a heartbeat that joins (epoch 0) or stays.
    pub(in crate::coordinator::groups) fn heartbeat(
        &mut self,
        context: &mut Context<'_>,
        client: &Client,
        request: &Request,
    ) -> Result<Response, Failure> {
        let owned = request.topic_partitions.as_ref().map(|topics| {
            let topics = topics.iter();
            Partitions::of_topics(topics.map(|it| (from_uuid(it.topic_id), it.partitions.clone())))
        });
        let id = if request.member_id.is_empty() {
            context.consumer_member_id()
        } else {
            own(&request.member_id)
        };
        let instance_id = request.instance_id.as_ref();
        let before_id = match request.member_epoch {
            0 => self.predecessor(&id, instance_id, false)?,
            epoch => {
                let member = self.member(&id, instance_id)?;
                check_epoch(&member.current, epoch, owned.as_ref())?;
                Some(id.clone())
            }
        };
        let before = before_id.as_ref().map(|id| &self.members[id]);
        let assigned_before = before.map(|member| member.current.assigned.clone());
        let metadata = before
            .map(|member| member.metadata.clone())
            .unwrap_or_default();
        let metadata = updated_metadata(metadata, client, request);
        context
            .output
            .add_work(request.subscribed_topic_names.as_ref().map_or(0, Vec::len));
        let is_new = request.subscribed_topic_regex.is_some() || self.subscriber.is_none();
        if is_new && !metadata.regex.is_empty() {
            self.set_subscriber(&client.subscriber);
        }
        self.admit(context, &id, before_id.as_ref(), metadata)?;
        self.reconcile(context, &id, owned.as_ref());
        self.touch(context, &id);
        // A client sends all fields again after an error, and then needs the assignment too.
        let is_full_request = request.rebalance_timeout_ms != -1
            && owned.is_some()
            && (request.subscribed_topic_names.is_some()
                || request.subscribed_topic_regex.is_some());
        let timing = context.settings().consumer_timing(context.group_config());
        let member = self.member_mut(&id);
        let has_changed = assigned_before.as_ref() != Some(&member.current.assigned);
        // librdkafka retries a heartbeat that timed out without the optional fields, and would
        // never learn an assignment whose response was lost.
        if has_changed {
            let interval =
                Duration::from_millis(timing.heartbeat_interval_ms.unsigned_abs().into());
            member.repeat_assignment_at = Some(context.now.monotonic + 2 * interval);
        } else if owned.as_ref() == Some(&member.current.assigned) {
            member.repeat_assignment_at = None;
        }
        let is_overdue = member
            .repeat_assignment_at
            .is_some_and(|at| context.is_due(at));
        let is_news = is_full_request || has_changed || is_overdue;
        let current = &member.current;
        Ok(Response::default()
            .with_member_epoch(current.epoch)
            .with_heartbeat_interval_ms(timing.heartbeat_interval_ms)
            .with_assignment(is_news.then(|| assignment(&current.assigned)))
            .with_member_id(Some(id)))
    }

    /// Returns the member whose state a joining member inherits: itself if it rejoins, or the
    /// static member with its instance ID. The classic protocol fences that one without a leave.
    pub(super) fn predecessor(
        &self,
        id: &StrBytes,
        instance_id: Option<&StrBytes>,
        is_classic: bool,
    ) -> Result<Option<StrBytes>, Failure> {
        if let Some(member) = self.members.get(id) {
            if instance_id.is_some() && member.metadata.instance_id.as_ref() != instance_id {
                let message = format!("Member {id} has joined with a different instance id.");
                return Err(Failure::new(KafkaErrorCode::FENCED_INSTANCE_ID, message));
            }
            return Ok(Some(id.clone()));
        }
        let Some((instance_id, old_id)) =
            instance_id.and_then(|it| self.static_members.get_key_value(it))
        else {
            return Ok(None);
        };
        let old = &self.members[old_id];
        if is_classic || old.is_classic() || old.current.epoch == STATIC_LEAVE_EPOCH {
            return Ok(Some(old_id.clone()));
        }
        let message = format!(
            "Static member {id} with instance id {instance_id} cannot join the group because the \
             instance id is owned by {old_id} member."
        );
        Err(Failure::new(
            KafkaErrorCode::UNRELEASED_INSTANCE_ID,
            message,
        ))
    }

    /// Stores a member's metadata within the limits, and brings the target assignment up to date.
    pub(super) fn admit(
        &mut self,
        context: &mut Context<'_>,
        id: &StrBytes,
        before_id: Option<&StrBytes>,
        metadata: MemberMetadata,
    ) -> Result<(), Failure> {
        let size_max = context.settings().consumer_group_size_max;
        if before_id.is_none() && self.members.len() >= size_max {
            let message = format!(
                "The consumer group has reached its maximum capacity of {size_max} members."
            );
            return Err(Failure::new(
                KafkaErrorCode::GROUP_MAX_SIZE_REACHED,
                message,
            ));
        }
        let before = before_id.map_or(0, |id| id.len() + self.members[id].metadata.size());
        let old_topics = before_id.map(|id| &self.members[id].metadata.topics);
        let (freed, added) = self.subscriptions.size_change(old_topics, &metadata.topics);
        context.reserve(before + freed, id.len() + metadata.size() + added)?;
        if let Some(old_id) = before_id.filter(|old_id| *old_id != id) {
            let mut member = self
                .remove(context, old_id)
                .expect("the member was looked up");
            (member.current.epoch, member.current.previous_epoch) = (0, 0);
            self.insert(id.clone(), member);
            self.store_member(context, id);
        }
        let assignor = self
            .members
            .get(id)
            .and_then(|it| it.metadata.assignor.as_ref());
        let preferred =
            (assignor != metadata.assignor.as_ref()).then(|| self.assignor(context.settings()));
        let has_changed = self.set_metadata(context, id, metadata)
            || preferred.is_some_and(|before| before != self.assignor(context.settings()));
        self.update_epoch(context, has_changed);
        self.update_target(context);
        if has_changed && self.target_epoch < self.epoch {
            self.trim_target(context, id);
        }
        Ok(())
    }

    /// Handles a heartbeat with a negative epoch. Returns the member if it must be removed.
    pub(in crate::coordinator::groups) fn leave(
        &mut self,
        context: &mut Context<'_>,
        request: &Request,
    ) -> Result<Option<StrBytes>, Failure> {
        let id = &request.member_id;
        let member = self.member(id, request.instance_id.as_ref())?;
        if request.member_epoch == LEAVE_EPOCH {
            return Ok(Some(id.clone()));
        }
        let current = Current {
            epoch: STATIC_LEAVE_EPOCH,
            revoking: Partitions::default(),
            ..member.current.clone()
        };
        self.set_current(context, id, current);
        self.member_mut(id).rebalance_deadline = None;
        Ok(None)
    }

    pub(in crate::coordinator::groups) fn check_commit(
        &self,
        context: &Context<'_>,
        client: &Client,
        request: &OffsetCommitRequest,
    ) -> Result<(), Failure> {
        if !self.member(&request.member_id, None)?.is_classic() && client.api_version < 9 {
            return Err(KafkaErrorCode::UNSUPPORTED_VERSION.into());
        }
        self.check_commit_epoch(context, request)
    }

    pub(in crate::coordinator::groups) fn check_fetch(
        &self,
        request: &OffsetFetchRequestGroup,
    ) -> Result<(), Failure> {
        if request.member_id.is_none() && request.member_epoch < 0 {
            return Ok(());
        }
        let id = request.member_id.clone().unwrap_or_default();
        self.check_offset_epoch(&id, request.member_epoch)
    }

    /// Accepts the member's epoch, or an earlier one since which it has held every partition of the
    /// request. A commit therefore survives a rebalance of other partitions (KIP-1251).
    pub(in crate::coordinator::groups) fn check_commit_epoch(
        &self,
        context: &Context<'_>,
        request: &OffsetCommitRequest,
    ) -> Result<(), Failure> {
        let member = self.member(&request.member_id, None)?;
        let epoch = request.generation_id_or_member_epoch;
        let has_held = |topic: &OffsetCommitRequestTopic| {
            let found = context.shared.image.topic_by_name(&topic.name);
            topic.partitions.iter().all(|partition| {
                let index = partition.partition_index;
                let since = found.and_then(|it| member.assignment_epoch(&(it.topic_id, index)));
                since.is_some_and(|since| since <= epoch)
            })
        };
        if (0..member.current.epoch).contains(&epoch) && request.topics.iter().all(has_held) {
            return Ok(());
        }
        self.check_offset_epoch(&request.member_id, epoch)
    }

    fn check_offset_epoch(&self, id: &StrBytes, epoch: i32) -> Result<(), Failure> {
        let member = self.member(id, None)?;
        match (epoch == member.current.epoch, member.is_classic()) {
            (true, _) => Ok(()),
            (false, true) => Err(KafkaErrorCode::ILLEGAL_GENERATION.into()),
            (false, false) => Err(KafkaErrorCode::STALE_MEMBER_EPOCH.into()),
        }
    }
}

fn assignment(partitions: &Partitions) -> Assignment {
    let topics = partitions.by_topic().map(|(topic_id, numbers)| {
        TopicPartitions::default()
            .with_topic_id(to_uuid(topic_id))
            .with_partitions(numbers)
    });
    Assignment::default().with_topic_partitions(topics.collect())
}
