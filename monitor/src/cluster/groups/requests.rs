//! Reads all groups of one coordinator in batched requests.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Buf;
use futures_util::future::{join_all, join4};
use ringlog_client::client::Admin;
use ringlog_protocol::StrBytes;
use ringlog_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use ringlog_protocol::messages::{
    ConsumerGroupDescribeRequest, DescribeGroupsRequest, GroupId, ListGroupsRequest,
    OffsetFetchRequest,
};
use ringlog_protocol::types::{KafkaErrorCode, NodeId, Offset, PartitionIndex};

use super::share;
use crate::cluster::bridge::{Bridge, Lane};
use crate::cluster::error::KafkaError;
use crate::cluster::snapshot::{Group, Member, Snapshot};

/// Groups in one request, which bounds the size of the response.
pub(super) const BATCH_SIZE: usize = 250;

/// Streams groups that are described at the same time, each with its own request.
const CONCURRENT_DESCRIPTIONS_MAX: usize = 16;

/// The first version of OffsetFetch that takes several groups, and the last with topic names.
const OFFSET_FETCH_BATCHED_FROM: i16 = 8;
const OFFSET_FETCH_VERSION_MAX: i16 = 9;

/// A group that has left its coordinator counts as deleted if no other lists it within this time.
const MOVE_SECONDS_MAX: f64 = 60.0;

/// Committed offsets by topic.
pub(super) type Committed = Vec<(String, Vec<(PartitionIndex, Offset)>)>;

/// A group with its members, before its lag is known.
pub(in crate::cluster) struct Listed {
    pub(super) group: Group,
    /// `None` if the coordinator cannot return them at the moment.
    pub(super) committed: Option<Committed>,
}

pub(super) type Route = (NodeId, Lane);

/// A group's assignor and members, by group ID.
pub(super) type Descriptions = BTreeMap<GroupId, (String, Vec<Member>)>;

pub(in crate::cluster) async fn read(
    bridge: &Bridge,
    node: NodeId,
    previous: &Snapshot,
) -> Result<Vec<Listed>, KafkaError> {
    let route = (node, Lane::Collector);
    let list = bridge.request(route, i16::MAX, |_| ListGroupsRequest::default());
    let response = list.await?;
    KafkaError::check(response.error_code, || "ListGroups request".to_owned())?;
    let (mut all, mut classic, mut modern) = (Vec::new(), Vec::new(), Vec::new());
    let (mut shared, mut streams) = (Vec::new(), Vec::new());
    for group in &response.groups {
        let ids = match group.group_type.to_lowercase().as_str() {
            "" | "classic" => &mut classic,
            "consumer" => &mut modern,
            "share" => {
                shared.push(group.group_id.clone());
                continue;
            }
            "streams" => &mut streams,
            _ => &mut Vec::new(),
        };
        if group.group_state.as_str() != "Empty" {
            ids.push(group.group_id.clone());
        }
        all.push(group.group_id.clone());
    }
    let (offsets, classic, modern, shared) = join4(
        committed(bridge, route, &all),
        describe_classic(bridge, route, &classic),
        describe_modern(bridge, route, &modern),
        share::read(bridge, route, &shared),
    )
    .await;
    let (mut offsets, mut descriptions) = (offsets?, classic?);
    descriptions.extend(modern?);
    descriptions.extend(describe_streams(bridge, &streams).await);
    let shared = shared?;
    descriptions.extend(shared.descriptions);
    offsets.extend(shared.start_offsets);
    let groups = response.groups.into_iter().map(|listed| {
        let (assignor, mut members) = descriptions.remove(&listed.group_id).unwrap_or_default();
        members.sort_by(|a, b| (&a.client_id, &a.id).cmp(&(&b.client_id, &b.id)));
        let group = Group {
            id: listed.group_id.as_str().into(),
            state: listed.group_state.to_string(),
            group_type: listed.group_type.to_lowercase(),
            assignor,
            coordinator: node,
            member_count: members.len(),
            members,
            ..Group::default()
        };
        let committed = offsets.remove(&listed.group_id);
        Listed { group, committed }
    });
    let mut groups: Vec<Listed> = groups.collect();
    groups.extend(moving(bridge, route, &groups, previous).await?);
    Ok(groups)
}

/// Returns the groups that a broker no longer lists because it has stopped coordinating them. Their
/// next coordinator may not list them yet, which must not look like their deletion.
async fn moving(
    bridge: &Bridge,
    route: Route,
    listed: &[Listed],
    previous: &Snapshot,
) -> Result<Vec<Listed>, KafkaError> {
    let listed: BTreeSet<&str> = listed.iter().map(|it| &*it.group.id).collect();
    let mut missing = Vec::new();
    let mut ids = Vec::new();
    for group in previous.groups.values() {
        if group.coordinator == route.0
            && !listed.contains(&*group.id)
            && group.consumed_per_second.missed_seconds() < MOVE_SECONDS_MAX
        {
            missing.push(group);
            ids.push(GroupId(StrBytes::from_string(group.id.to_string())));
        }
    }
    let deleted = committed(bridge, route, &ids).await?;
    let moving = missing.into_iter().zip(&ids);
    let moving = moving.filter(|(_, id)| !deleted.contains_key(*id));
    let moving = moving.map(|(group, _)| Listed {
        group: group.clone(),
        committed: None,
    });
    Ok(moving.collect())
}

/// Returns whether a later poll would get the same result. A group that the monitor may not
/// describe then has no offsets, instead of offsets that are out of date.
pub(super) fn is_final(code: i16) -> bool {
    code == 0 || !KafkaErrorCode::from_code(code).is_retriable()
}

/// Converts the topics of an OffsetFetch response, whose type differs between versions.
macro_rules! committed {
    ($topics:expr) => {
        $topics
            .iter()
            .map(|topic| {
                let found = topic.partitions.iter();
                let found = found.filter(|it| it.error_code == 0 && it.committed_offset >= 0);
                let offsets = found.map(|it| (it.partition_index, it.committed_offset));
                (topic.name.to_string(), offsets.collect())
            })
            .collect()
    };
}

async fn committed(
    bridge: &Bridge,
    route: Route,
    ids: &[GroupId],
) -> Result<BTreeMap<GroupId, Committed>, KafkaError> {
    let mut offsets = BTreeMap::new();
    if ids.is_empty() {
        return Ok(offsets);
    }
    let version = bridge.version::<OffsetFetchRequest>(route.0).await?;
    let is_batched = version >= OFFSET_FETCH_BATCHED_FROM;
    for ids in ids.chunks(if is_batched { BATCH_SIZE } else { 1 }) {
        let mut request = OffsetFetchRequest::default();
        if is_batched {
            let group = OffsetFetchRequestGroup::default().with_topics(None);
            let groups = ids.iter().map(|id| group.clone().with_group_id(id.clone()));
            request.groups = groups.collect();
        } else {
            request = request.with_group_id(ids[0].clone()).with_topics(None);
        }
        let call = bridge.request(route, OFFSET_FETCH_VERSION_MAX, |_| request);
        let response = call.await?;
        if !is_batched && is_final(response.error_code) {
            offsets.insert(ids[0].clone(), committed!(response.topics));
        }
        for group in response.groups.iter().filter(|it| is_final(it.error_code)) {
            offsets.insert(group.group_id.clone(), committed!(group.topics));
        }
    }
    Ok(offsets)
}

async fn describe_classic(
    bridge: &Bridge,
    route: Route,
    ids: &[GroupId],
) -> Result<Descriptions, KafkaError> {
    let mut descriptions = Descriptions::new();
    for ids in ids.chunks(BATCH_SIZE) {
        let request = DescribeGroupsRequest::default().with_groups(ids.to_vec());
        for group in bridge.request(route, i16::MAX, |_| request).await?.groups {
            let is_consumer = group.protocol_type.as_str() == "consumer";
            let members = group.members.iter().map(|member| {
                let assignment = is_consumer.then(|| assignment(&member.member_assignment));
                Member {
                    id: member.member_id.to_string(),
                    instance_id: member.group_instance_id.as_ref().map(ToString::to_string),
                    client_id: member.client_id.to_string(),
                    host: member.client_host.trim_start_matches('/').to_owned(),
                    assignment: assignment.flatten().unwrap_or_default(),
                }
            });
            let description = (group.protocol_data.to_string(), members.collect());
            descriptions.insert(group.group_id, description);
        }
    }
    Ok(descriptions)
}

async fn describe_modern(
    bridge: &Bridge,
    route: Route,
    ids: &[GroupId],
) -> Result<Descriptions, KafkaError> {
    let mut descriptions = Descriptions::new();
    for ids in ids.chunks(BATCH_SIZE) {
        let request = ConsumerGroupDescribeRequest::default().with_group_ids(ids.to_vec());
        for group in bridge.request(route, i16::MAX, |_| request).await?.groups {
            let members = group.members.iter().map(|member| {
                let topics = member.assignment.topic_partitions.iter().map(|topic| {
                    let mut partitions = topic.partitions.clone();
                    partitions.sort_unstable();
                    (topic.topic_name.to_string(), partitions)
                });
                Member {
                    id: member.member_id.to_string(),
                    instance_id: member.instance_id.as_ref().map(ToString::to_string),
                    client_id: member.client_id.to_string(),
                    host: member.client_host.trim_start_matches('/').to_owned(),
                    assignment: topics.collect(),
                }
            });
            let description = (group.assignor_name.to_string(), members.collect());
            descriptions.insert(group.group_id, description);
        }
    }
    Ok(descriptions)
}

/// As with the other types, a group that cannot be described is shown without members.
async fn describe_streams(bridge: &Bridge, ids: &[GroupId]) -> Descriptions {
    let mut descriptions = Descriptions::new();
    for ids in ids.chunks(CONCURRENT_DESCRIPTIONS_MAX) {
        let mut requests = Vec::new();
        for id in ids {
            let id = id.to_string();
            requests.push(bridge.run(move |client| async move {
                Admin::new(&client).describe_streams_group(&id).await
            }));
        }
        for (id, group) in ids.iter().zip(join_all(requests).await) {
            let Ok(group) = group else { continue };
            let members = group.members.into_iter().map(|member| {
                let mut assignment = BTreeMap::<_, Vec<_>>::new();
                for it in member.assignment {
                    assignment
                        .entry(it.topic.to_string())
                        .or_default()
                        .push(it.partition);
                }
                Member {
                    id: member.member_id,
                    instance_id: member.instance_id,
                    client_id: member.client_id,
                    host: member.host.trim_start_matches('/').to_owned(),
                    assignment,
                }
            });
            descriptions.insert(
                id.clone(),
                (group.assignor.unwrap_or_default(), members.collect()),
            );
        }
    }
    descriptions
}

/// Decodes an assignment of the consumer protocol. Any client can write these bytes, so nothing
/// is allocated from the counts in them.
fn assignment(mut bytes: &[u8]) -> Option<BTreeMap<String, Vec<PartitionIndex>>> {
    let _version = bytes.try_get_i16().ok()?;
    let mut topics = BTreeMap::new();
    for _ in 0..bytes.try_get_i32().ok()? {
        let length = usize::try_from(bytes.try_get_i16().ok()?).ok()?;
        let name = String::from_utf8_lossy(bytes.split_off(..length)?).into_owned();
        let mut partitions = Vec::new();
        for _ in 0..bytes.try_get_i32().ok()? {
            partitions.push(bytes.try_get_i32().ok()?);
        }
        partitions.sort_unstable();
        topics.insert(name, partitions);
    }
    Some(topics)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_assignment_is_decoded_and_every_truncation_is_rejected() {
        let bytes = b"\0\x03\0\0\0\x01\0\x02ab\0\0\0\x02\0\0\0\x07\0\0\0\x01";
        let expected = BTreeMap::from([("ab".to_owned(), vec![1, 7])]);
        assert_eq!(assignment(bytes), Some(expected));
        for length in 0..bytes.len() {
            assert_eq!(assignment(&bytes[..length]), None);
        }
        assert_eq!(assignment(b"\0\0\x7f\xff\xff\xff"), None);
    }
}
