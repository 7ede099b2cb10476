//! ShareGroupHeartbeat.

use ringlog_protocol::messages::share_group_heartbeat_response::{Assignment, TopicPartitions};
use ringlog_protocol::messages::{
    ShareGroupHeartbeatRequest as Request, ShareGroupHeartbeatResponse as Response,
};
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_protocol::{StrBytes, to_uuid};

use super::group::{Assigned, ShareGroup, ShareMember, Subscription};
use crate::coordinator::groups::consumer::Partitions;
use crate::coordinator::groups::context::{Context, own};
use crate::coordinator::groups::records::share as record;
use crate::coordinator::groups::request::Client;
use crate::coordinator::machine::Failure;

const LEAVE_EPOCH: i32 = -1;

/// The heartbeat interval while partitions are initialized, so that members get them soon.
const INITIALIZING_INTERVAL_MS: i32 = 250;

/// Runs the checks that do not depend on the group, with Kafka's messages.
pub(in crate::coordinator::groups) fn validate_heartbeat(request: &Request) -> Result<(), Failure> {
    let is_blank = |text: &StrBytes| text.trim().is_empty();
    let has_no_topics = request
        .subscribed_topic_names
        .as_ref()
        .is_none_or(Vec::is_empty);
    let rules = [
        (is_blank(&request.member_id), "MemberId can't be empty."),
        (is_blank(&request.group_id), "GroupId can't be empty."),
        (
            request.rack_id.as_ref().is_some_and(is_blank),
            "RackId can't be empty.",
        ),
        (
            request.member_epoch == 0 && has_no_topics,
            "SubscribedTopicNames must be set in first request.",
        ),
        (
            request.member_epoch < LEAVE_EPOCH,
            "MemberEpoch is invalid.",
        ),
    ];
    match rules.into_iter().find(|(is_broken, _)| *is_broken) {
        Some((_, message)) => Err(Failure::new(KafkaErrorCode::INVALID_REQUEST, message)),
        None => Ok(()),
    }
}

/// Accepts the previous epoch from a member that missed the last response.
fn check_epoch(assigned: &Assigned, epoch: i32) -> Result<(), Failure> {
    let known = assigned.epoch;
    if [known, assigned.previous_epoch].contains(&epoch) {
        return Ok(());
    }
    let (relation, detail) = if epoch > known {
        ("greater", String::new())
    } else {
        let previous = assigned.previous_epoch;
        (
            "smaller",
            format!(", and it does not match the previous member epoch ({previous})"),
        )
    };
    let message = format!(
        "The share group member has a {relation} member epoch ({epoch}) than the one known by the \
         group coordinator ({known}){detail}. The member must abandon all its partitions and \
         rejoin."
    );
    Err(Failure::new(KafkaErrorCode::FENCED_MEMBER_EPOCH, message))
}

/// Applies the fields that a request carries. It omits those that have not changed.
fn updated(before: Subscription, client: &Client, request: &Request) -> Subscription {
    let topics = request
        .subscribed_topic_names
        .as_ref()
        .map(|names| names.iter().map(|name| own(name)).collect());
    Subscription {
        rack_id: request.rack_id.as_deref().map(own).or(before.rack_id),
        client_id: own(&client.id),
        client_host: client.host(),
        topics: topics.unwrap_or(before.topics),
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

impl ShareGroup {
    /// Handles a heartbeat. If it fails, it has written nothing.
    pub(in crate::coordinator::groups) fn heartbeat(
        &mut self,
        context: &mut Context<'_>,
        client: &Client,
        request: &Request,
    ) -> Result<Response, Failure> {
        let (id, epoch) = (own(&request.member_id), request.member_epoch);
        let response = Response::default().with_member_id(Some(id.clone()));
        match epoch {
            0 if self.is_administered() => {
                let message = "The share group's offsets are being changed or deleted; retry.";
                return Err(Failure::new(
                    KafkaErrorCode::COORDINATOR_LOAD_IN_PROGRESS,
                    message,
                ));
            }
            0 => {}
            LEAVE_EPOCH => {
                self.member(context, &id)?;
                self.remove_members(context, &[id]);
                return Ok(response.with_member_epoch(LEAVE_EPOCH));
            }
            _ => check_epoch(&self.member(context, &id)?.assigned, epoch)?,
        }
        self.subscribe(context, &id, client, request)?;
        self.update_target(context);
        if let Some(names) = &request.subscribed_topic_names {
            context.output.add_work(names.len());
            self.trim_target(context, &id);
        }
        let settings = context.settings().share.of_group(context.group_config());
        let interval_ms = if self.task.is_some() && !self.is_failing {
            settings.heartbeat_interval_ms.min(INITIALIZING_INTERVAL_MS)
        } else {
            settings.heartbeat_interval_ms
        };
        let member = self
            .members
            .get_mut(&id)
            .expect("the member has subscribed");
        member.session_deadline = context.deadline(settings.session_timeout_ms);
        // A client sends its topics again after an error, and then needs the assignment too.
        let mut is_news =
            request.subscribed_topic_names.is_some() || epoch != member.assigned.epoch;
        let is_trimmed = member.assigned.partitions.len() > member.target.len();
        if member.assigned.epoch != self.target_epoch || is_trimmed {
            context.output.add_work(member.target.len());
            is_news |= member.assigned.partitions != member.target;
            member.assigned = Assigned {
                epoch: self.target_epoch,
                previous_epoch: member.assigned.epoch,
                partitions: member.target.clone(),
            };
            context.write(record::assigned(context.group_id, &id, &member.assigned));
        }
        Ok(response
            .with_member_epoch(member.assigned.epoch)
            .with_heartbeat_interval_ms(interval_ms)
            .with_assignment(is_news.then(|| assignment(&member.assigned.partitions))))
    }

    fn member(&self, context: &Context<'_>, id: &StrBytes) -> Result<&ShareMember, Failure> {
        self.members.get(id).ok_or_else(|| {
            let message = format!("Member {id} is not a member of group {}.", context.group_id);
            Failure::new(KafkaErrorCode::UNKNOWN_MEMBER_ID, message)
        })
    }

    /// Adds a member or updates its subscription, within the limits.
    fn subscribe(
        &mut self,
        context: &mut Context<'_>,
        id: &StrBytes,
        client: &Client,
        request: &Request,
    ) -> Result<(), Failure> {
        let before = self.members.get(id).map(|member| &member.subscription);
        let size_max = context.settings().share.group_size_max;
        if before.is_none() && self.members.len() >= size_max {
            let message =
                format!("The share group has reached its maximum capacity of {size_max} members.");
            return Err(Failure::new(
                KafkaErrorCode::GROUP_MAX_SIZE_REACHED,
                message,
            ));
        }
        let mut after = updated(before.cloned().unwrap_or_default(), client, request);
        if before == Some(&after) {
            return Ok(());
        }
        let old_topics = before.map(|it| &it.topics);
        let (freed, added) = self.subscriptions.size_change(old_topics, &after.topics);
        context.reserve(
            before.map_or(0, |it| id.len() + it.size()) + freed,
            id.len() + after.size() + added,
        )?;
        let has_other_topics = before.is_none_or(|before| before.topics != after.topics);
        context.write(record::subscription(context.group_id, id, &after));
        let member = self.members.entry(id.clone()).or_default();
        self.subscriptions.add(&mut after.topics);
        self.subscriptions.remove(&member.subscription.topics);
        member.subscription = after;
        if has_other_topics {
            self.raise_epoch(context);
        }
        Ok(())
    }
}
