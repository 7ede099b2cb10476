//! The checks of a heartbeat that do not depend on its group.

use std::collections::BTreeSet;

use ringlog_protocol::StrBytes;
use ringlog_protocol::messages::StreamsGroupHeartbeatRequest as Request;
use ringlog_protocol::messages::streams_group_heartbeat_request::{Subtopology, Topology};
use ringlog_protocol::types::{KafkaErrorCode, Release};

use super::member::STATIC_LEAVE_EPOCH;
use super::topology;
use crate::coordinator::groups::limits::{
    REPORTED_COUNT_MAX, SUBTOPOLOGY_ID_SIZE_MAX, TOPOLOGY_SIZE_MAX,
};
use crate::coordinator::machine::Failure;
use crate::metadata::MetadataImage;

pub(in crate::coordinator::groups) fn validate_heartbeat(
    image: &MetadataImage,
    request: &Request,
) -> Result<(), Failure> {
    let finalized = image.check_finalized(Release::V0_3, "A streams group");
    finalized.map_err(|message| Failure::new(KafkaErrorCode::UNSUPPORTED_VERSION, message))?;
    check_fields(request)
        .map_err(|message| Failure::new(KafkaErrorCode::INVALID_REQUEST, message))?;
    let checked = request.topology.as_ref().map_or(Ok(()), check_topology);
    checked.map_err(|message| Failure::new(KafkaErrorCode::STREAMS_INVALID_TOPOLOGY, message))
}

fn reject_if(is_broken: bool, message: &str) -> Result<(), String> {
    if is_broken {
        Err(message.to_owned())
    } else {
        Ok(())
    }
}

/// Uses Kafka's order and messages.
fn check_fields(request: &Request) -> Result<(), String> {
    let mut subtopologies = request.topology.iter().flat_map(|it| &it.subtopologies);
    let has_regex = subtopologies.any(|it| !it.source_topic_regex.is_empty());
    reject_if(
        has_regex,
        "Regular expressions for source topics are not supported yet.",
    )?;
    let texts: [(&str, Option<&StrBytes>); 4] = [
        ("MemberId", Some(&request.member_id)),
        ("GroupId", Some(&request.group_id.0)),
        ("InstanceId", request.instance_id.as_ref()),
        ("RackId", request.rack_id.as_ref()),
    ];
    for (name, text) in texts {
        if text.is_some_and(|it| it.trim().is_empty()) {
            return Err(format!("{name} can't be empty."));
        }
    }
    let tasks = [
        &request.active_tasks,
        &request.standby_tasks,
        &request.warmup_tasks,
    ];
    let epoch = request.member_epoch;
    if epoch == 0 {
        let message = "RebalanceTimeoutMs must be provided in first request.";
        reject_if(request.rebalance_timeout_ms == -1, message)?;
        for (role, list) in ["Active", "Standby", "Warmup"].into_iter().zip(tasks) {
            if !list.as_ref().is_some_and(Vec::is_empty) {
                return Err(format!("{role}Tasks must be empty when (re-)joining."));
            }
        }
        let message = "Topology must be non-null when (re-)joining.";
        reject_if(request.topology.is_none(), message)?;
    } else if epoch == STATIC_LEAVE_EPOCH {
        reject_if(request.instance_id.is_none(), "InstanceId can't be null.")?;
    } else if epoch < STATIC_LEAVE_EPOCH {
        return Err(format!(
            "MemberEpoch is {epoch}, but must be greater than or equal to -2."
        ));
    }
    let is_partial = tasks.iter().any(|it| it.is_some() != tasks[0].is_some());
    reject_if(
        is_partial,
        "If one task-type is non-null, all must be non-null.",
    )?;
    let message = "Topology can only be provided when (re-)joining.";
    reject_if(epoch != 0 && request.topology.is_some(), message)?;
    let counts = [
        tasks
            .into_iter()
            .flatten()
            .flatten()
            .map(|it| it.partitions.len())
            .sum::<usize>(),
        request.task_offsets.as_ref().map_or(0, Vec::len),
        request.task_end_offsets.as_ref().map_or(0, Vec::len),
        request.client_tags.as_ref().map_or(0, Vec::len),
    ];
    if counts.iter().any(|&count| count > REPORTED_COUNT_MAX) {
        return Err(format!(
            "A heartbeat may have at most {REPORTED_COUNT_MAX} tasks, task offsets or client tags."
        ));
    }
    Ok(())
}

fn check_topology(topology: &Topology) -> Result<(), String> {
    reject_if(
        topology.epoch < 0,
        "The topology epoch must not be negative.",
    )?;
    if topology::size(topology) > TOPOLOGY_SIZE_MAX {
        return Err(format!(
            "The topology would take more than {TOPOLOGY_SIZE_MAX} bytes; split the application."
        ));
    }
    let mut ids = BTreeSet::new();
    for subtopology in &topology.subtopologies {
        let id = subtopology.subtopology_id.as_str();
        if id.len() > SUBTOPOLOGY_ID_SIZE_MAX {
            return Err(format!(
                "A subtopology ID is longer than {SUBTOPOLOGY_ID_SIZE_MAX} bytes."
            ));
        }
        if !ids.insert(id) {
            return Err(format!("Subtopology {id} is defined twice."));
        }
        check_subtopology(id, subtopology)?;
    }
    Ok(())
}

fn check_subtopology(id: &str, subtopology: &Subtopology) -> Result<(), String> {
    let repartitioned = &subtopology.repartition_source_topics;
    if let Some(topic) = subtopology
        .state_changelog_topics
        .iter()
        .find(|it| it.partitions != 0)
    {
        return Err(format!(
            "Changelog topic {} must have an undefined partition count, but it is set to {}.",
            topic.name.0, topic.partitions
        ));
    }
    if let Some(topic) = repartitioned.iter().find(|it| it.partitions < 0) {
        return Err(format!(
            "Repartition topic {} has a negative partition count.",
            topic.name.0
        ));
    }
    if topology::inputs(subtopology).next().is_none() {
        return Err(format!("No source topics found for subtopology {id}"));
    }
    let are_below = |indexes: &[i16], count: usize| {
        indexes
            .iter()
            .all(|&it| usize::try_from(it).is_ok_and(|index| index < count))
    };
    for group in &subtopology.copartition_groups {
        if !are_below(&group.source_topics, subtopology.source_topics.len())
            || !are_below(&group.repartition_source_topics, repartitioned.len())
            || !group.source_topic_regex.is_empty()
        {
            return Err(format!(
                "A copartition group of subtopology {id} has an invalid index."
            ));
        }
    }
    Ok(())
}
