//! The records of streams groups. Each value has one version, which is flexible.

use std::collections::BTreeMap;

use ringlog_protocol::StrBytes;
use ringlog_protocol::messages::TopicName;
use ringlog_protocol::messages::streams_group_heartbeat_request::{
    CopartitionGroup, KeyValue, Subtopology, TopicInfo, Topology,
};
use ringlog_protocol::types::{ByteReader, Timestamp};

use super::consumer::{reader, writer};
use super::key::Subject;
use crate::coordinator::groups::streams::{
    Current, GroupEpoch, MemberMetadata, MemberState, Role, TaskId, Tasks,
};
use crate::coordinator::machine::{Record, Unreadable};
use crate::coordinator::wire::{Reader, Writer};

/// The byte before a nullable structure.
const PRESENT: u8 = 1;
const ABSENT: u8 = 0xff;

fn write_array<T>(value: &mut Writer, items: &[T], write: impl Fn(&mut Writer, &T)) {
    value.length(items.len());
    items.iter().for_each(|item| write(value, item));
}

fn write_pairs<'a>(
    value: &mut Writer,
    pairs: impl ExactSizeIterator<Item = (&'a StrBytes, &'a StrBytes)>,
) {
    value.length(pairs.len());
    for (key, text) in pairs {
        value.string(key);
        value.string(text);
        value.end();
    }
}

/// Reads a null array as an empty one.
fn read_pairs<T: FromIterator<(StrBytes, StrBytes)>>(
    value: &mut Reader<'_>,
) -> Result<T, Unreadable> {
    let pairs = (0..value.nullable_length()?.unwrap_or(0)).map(|_| {
        let pair = (value.string()?, value.string()?);
        value.end().map(|_| pair)
    });
    pairs.collect()
}

pub(in crate::coordinator::groups) fn group_epoch(group_id: &str, epoch: &GroupEpoch) -> Record {
    let (mut value, mut configs) = (writer(), writer());
    value.i32(epoch.number);
    value.i64(epoch.metadata_hash);
    write_pairs(&mut configs, epoch.configs.iter());
    let validated = epoch.validated_topology.map(i32::to_be_bytes);
    value.end_with_tags(&[
        (0, validated.as_ref().map(|it| &it[..])),
        // A field has no version prefix.
        (1, Some(&configs.finish()[size_of::<i16>()..])),
    ]);
    Subject::StreamsGroupEpoch.record(group_id, Some(value))
}

pub(in crate::coordinator::groups) fn decode_group_epoch(
    bytes: &[u8],
) -> Result<GroupEpoch, Unreadable> {
    let mut value = reader(bytes)?;
    let mut epoch = GroupEpoch {
        number: value.i32()?,
        metadata_hash: value.i64()?,
        ..GroupEpoch::default()
    };
    value.tags(|tag, mut field| {
        match tag {
            0 => epoch.validated_topology = Some(field.i32()?),
            1 => epoch.configs = read_pairs(&mut field)?,
            _ => {}
        }
        Ok(())
    })?;
    Ok(epoch)
}

pub(in crate::coordinator::groups) fn target_epoch(
    group_id: &str,
    epoch: i32,
    timestamp: Timestamp,
) -> Record {
    let mut value = writer();
    value.i32(epoch);
    match timestamp {
        0 => value.end(),
        _ => value.end_with_tag(|field| field.i64(timestamp)),
    }
    Subject::StreamsTargetEpoch.record(group_id, Some(value))
}

pub(in crate::coordinator::groups) fn decode_target_epoch(bytes: &[u8]) -> Result<i32, Unreadable> {
    reader(bytes)?.i32()
}

pub(in crate::coordinator::groups) fn metadata(
    group_id: &str,
    member_id: &str,
    metadata: &MemberMetadata,
) -> Record {
    let mut value = writer();
    value.nullable_string(metadata.instance_id.as_deref());
    value.nullable_string(metadata.rack_id.as_deref());
    value.string(&metadata.client_id);
    value.string(&metadata.client_host);
    value.i32(metadata.rebalance_timeout_ms);
    value.i32(metadata.topology_epoch);
    value.string(&metadata.process_id);
    if let Some((host, port)) = &metadata.endpoint {
        value.raw(&[PRESENT]);
        value.string(host);
        value.raw(&port.to_be_bytes());
        value.end();
    } else {
        value.raw(&[ABSENT]);
    }
    write_pairs(&mut value, metadata.tags.iter());
    value.end();
    Subject::StreamsMember(member_id).record(group_id, Some(value))
}

pub(in crate::coordinator::groups) fn decode_metadata(
    bytes: &[u8],
) -> Result<MemberMetadata, Unreadable> {
    let mut value = reader(bytes)?;
    let mut metadata = MemberMetadata {
        instance_id: value.nullable_string()?,
        rack_id: value.nullable_string()?,
        client_id: value.string()?,
        client_host: value.string()?,
        rebalance_timeout_ms: value.i32()?,
        topology_epoch: value.i32()?,
        process_id: value.string()?,
        ..MemberMetadata::default()
    };
    if value.raw::<1>()? != [ABSENT] {
        metadata.endpoint = Some((value.string()?, u16::from_be_bytes(value.raw()?)));
        value.end()?;
    }
    metadata.tags = read_pairs(&mut value)?;
    Ok(metadata)
}

fn write_tasks(value: &mut Writer, tasks: &Tasks, active_since: Option<&BTreeMap<TaskId, i32>>) {
    for role in Role::ALL {
        write_array(value, &role.select(tasks), |value, (id, partitions)| {
            value.string(id);
            write_array(value, partitions, |value, it| value.i32(*it));
            match active_since.filter(|_| role == Role::Active) {
                Some(since) => value.end_with_tag(|field| {
                    write_array(field, partitions, |field, it| {
                        field.i32(since[&(id.clone(), *it)])
                    });
                }),
                None => value.end(),
            }
        });
    }
}

/// Passes each active task to `on_active`, with its assignment epoch if the record has one.
fn read_tasks(
    value: &mut Reader<'_>,
    mut on_active: impl FnMut(TaskId, Option<i32>),
) -> Result<Tasks, Unreadable> {
    let mut tasks = Tasks::new();
    for role in Role::ALL {
        value.array(|value| {
            let (id, partitions) = (value.string()?, value.array(Reader::i32)?);
            let mut epochs = Vec::new();
            if let Some(mut field) = value.end()? {
                for _ in 0..field.nullable_length()?.unwrap_or(0) {
                    epochs.push(field.i32()?);
                }
            }
            for (index, partition) in partitions.into_iter().enumerate() {
                tasks.entry((id.clone(), partition)).or_insert(role);
                if role == Role::Active {
                    on_active((id.clone(), partition), epochs.get(index).copied());
                }
            }
            Ok(())
        })?;
    }
    Ok(tasks)
}

pub(in crate::coordinator::groups) fn target(
    group_id: &str,
    member_id: &str,
    tasks: &Tasks,
) -> Record {
    let mut value = writer();
    write_tasks(&mut value, tasks, None);
    value.end();
    Subject::StreamsTarget(member_id).record(group_id, Some(value))
}

pub(in crate::coordinator::groups) fn decode_target(bytes: &[u8]) -> Result<Tasks, Unreadable> {
    read_tasks(&mut reader(bytes)?, |_, _| {})
}

pub(in crate::coordinator::groups) fn current(
    group_id: &str,
    member_id: &str,
    current: &Current,
) -> Record {
    let mut value = writer();
    value.i32(current.epoch);
    value.i32(current.previous_epoch);
    value.raw(&[current.state as u8]);
    write_tasks(&mut value, &current.assigned, Some(&current.active_since));
    write_tasks(&mut value, &current.revoking, Some(&current.active_since));
    value.end();
    Subject::StreamsAssignment(member_id).record(group_id, Some(value))
}

pub(in crate::coordinator::groups) fn decode_current(bytes: &[u8]) -> Result<Current, Unreadable> {
    let mut value = reader(bytes)?;
    let (epoch, previous_epoch) = (value.i32()?, value.i32()?);
    let state = match value.raw::<1>()? {
        [1] => MemberState::Stable,
        [2] => MemberState::Revoking,
        // This state makes the member reconcile again, which also suits an unknown one.
        _ => MemberState::Waiting,
    };
    let mut active_since = BTreeMap::new();
    let mut on_active = |task: TaskId, since: Option<i32>| {
        active_since.insert(task, since.unwrap_or(epoch.max(0)));
    };
    let assigned = read_tasks(&mut value, &mut on_active)?;
    let revoking = read_tasks(&mut value, &mut on_active)?;
    Ok(Current {
        epoch,
        previous_epoch,
        state,
        assigned,
        revoking,
        active_since,
    })
}

fn write_name(value: &mut Writer, name: &TopicName) {
    value.string(name);
}

fn read_name(value: &mut Reader<'_>) -> Result<TopicName, Unreadable> {
    value.string().map(TopicName)
}

fn read_i16(value: &mut Reader<'_>) -> Result<i16, Unreadable> {
    value.raw().map(i16::from_be_bytes)
}

fn write_topic(value: &mut Writer, topic: &TopicInfo) {
    value.string(&topic.name);
    value.i32(topic.partitions);
    value.raw(&topic.replication_factor.to_be_bytes());
    write_pairs(
        value,
        topic.topic_configs.iter().map(|it| (&it.key, &it.value)),
    );
    value.end();
}

/// Sorts the configs, whose order in a request is that of the client's hash map.
fn read_topic(value: &mut Reader<'_>) -> Result<TopicInfo, Unreadable> {
    let topic = TopicInfo::default()
        .with_name(read_name(value)?)
        .with_partitions(value.i32()?)
        .with_replication_factor(read_i16(value)?);
    let configs = read_pairs::<BTreeMap<_, _>>(value)?.into_iter();
    let configs = configs.map(|(key, text)| KeyValue::default().with_key(key).with_value(text));
    value.end()?;
    Ok(topic.with_topic_configs(configs.collect()))
}

fn write_copartition_group(value: &mut Writer, group: &CopartitionGroup) {
    for indexes in [
        &group.source_topics,
        &group.source_topic_regex,
        &group.repartition_source_topics,
    ] {
        write_array(value, indexes, |value, it| value.raw(&it.to_be_bytes()));
    }
    value.end();
}

fn read_copartition_group(value: &mut Reader<'_>) -> Result<CopartitionGroup, Unreadable> {
    let group = CopartitionGroup::default()
        .with_source_topics(value.array(read_i16)?)
        .with_source_topic_regex(value.array(read_i16)?)
        .with_repartition_source_topics(value.array(read_i16)?);
    value.end().map(|_| group)
}

fn topology_value(topology: &Topology) -> Writer {
    let mut value = writer();
    value.i32(topology.epoch);
    write_array(&mut value, &topology.subtopologies, |value, it| {
        value.string(&it.subtopology_id);
        write_array(value, &it.source_topics, write_name);
        value.strings(&it.source_topic_regex);
        write_array(value, &it.state_changelog_topics, write_topic);
        write_array(value, &it.repartition_sink_topics, write_name);
        write_array(value, &it.repartition_source_topics, write_topic);
        write_array(value, &it.copartition_groups, write_copartition_group);
        value.end();
    });
    value.end();
    value
}

pub(in crate::coordinator::groups) fn topology(group_id: &str, topology: &Topology) -> Record {
    Subject::StreamsTopology.record(group_id, Some(topology_value(topology)))
}

pub(in crate::coordinator::groups) fn decode_topology(
    bytes: &[u8],
) -> Result<Topology, Unreadable> {
    let mut value = reader(bytes)?;
    let topology = Topology::default().with_epoch(value.i32()?);
    let mut subtopologies = value.array(|value| {
        let subtopology = Subtopology::default()
            .with_subtopology_id(value.string()?)
            .with_source_topics(value.array(read_name)?)
            .with_source_topic_regex(value.array(Reader::string)?)
            .with_state_changelog_topics(value.array(read_topic)?)
            .with_repartition_sink_topics(value.array(read_name)?)
            .with_repartition_source_topics(value.array(read_topic)?)
            .with_copartition_groups(value.array(read_copartition_group)?);
        value.end().map(|_| subtopology)
    })?;
    subtopologies.sort_by(|a, b| a.subtopology_id.cmp(&b.subtopology_id));
    Ok(topology.with_subtopologies(subtopologies))
}

/// Copies a topology out of its request, in the form in which it would be loaded.
pub(in crate::coordinator::groups) fn copy_topology(topology: &Topology) -> Topology {
    decode_topology(&topology_value(topology).finish()).expect("the value was just written")
}
