//! OffsetCommit and OffsetFetch, for members and the administrator.

use std::collections::BTreeMap;

use ringlog_protocol::StrBytes;
use ringlog_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ringlog_protocol::messages::offset_fetch_request::{
    OffsetFetchRequestGroup, OffsetFetchRequestTopic, OffsetFetchRequestTopics,
};
use ringlog_protocol::messages::{OffsetCommitRequest, OffsetFetchRequest, OffsetFetchResponse};
use ringlog_protocol::types::{KafkaErrorCode, Offset};

use super::link::{Link, text, topic_name};
use crate::checker::{Fate, Invariant, Membership, OffsetKey, Tick, TopicIds, Window};
use crate::clients::growth::PARTITION_COUNT_MAX;
use crate::tally::State;

/// Lists every partition that a group may commit to.
pub(super) fn all_keys(link: &Link) -> Vec<OffsetKey> {
    let of_topic = |name: String| (0..PARTITION_COUNT_MAX as i32).map(move |p| (name.clone(), p));
    link.topic_names().into_iter().flat_map(of_topic).collect()
}

/// Groups keys by topic.
pub(super) fn by_topic(keys: &[OffsetKey]) -> BTreeMap<&str, Vec<i32>> {
    let mut topics: BTreeMap<&str, Vec<i32>> = BTreeMap::new();
    for (name, partition) in keys {
        topics.entry(name).or_default().push(*partition);
    }
    topics
}

/// Notifies the checker that a commit, or with `None` a deletion, is sent.
pub(super) fn writing(link: &Link, keys: &[OffsetKey], offset: Option<Offset>, sent: Tick) {
    for key in keys {
        let topic_id = link.topic_id(&key.0);
        link.checker().offsets.writing(key, offset, topic_id, sent);
    }
}

/// Reports the result of a write to the checker.
pub(super) fn written(link: &Link, key: &OffsetKey, fate: Fate, window: Window) {
    let alive = link.topic_id(&key.0);
    let result = link.checker().offsets.written(key, fate, alive, window);
    link.check(result);
}

/// Derives a commit's metadata from its offset, so that a fetch can verify it.
fn metadata_of(offset: Offset) -> String {
    format!("{offset}{}", "é".repeat(offset as usize % 16))
}

/// An OffsetCommit request.
pub(super) struct Commit<'a> {
    pub(super) version: i16,
    /// `None` for the administrator.
    pub(super) member: Option<&'a Membership>,
    pub(super) keys: &'a [OffsetKey],
}

impl Commit<'_> {
    fn request(&self, link: &Link, offset: Offset) -> OffsetCommitRequest {
        let partition = |index| {
            OffsetCommitRequestPartition::default()
                .with_partition_index(index)
                .with_committed_offset(offset)
                .with_committed_metadata(Some(text(&metadata_of(offset))))
        };
        let topics = by_topic(self.keys).into_iter().map(|(name, partitions)| {
            OffsetCommitRequestTopic::default()
                .with_name(topic_name(name))
                .with_partitions(partitions.into_iter().map(partition).collect())
        });
        let request = OffsetCommitRequest::default()
            .with_group_id(link.group_id())
            .with_topics(topics.collect());
        match self.member {
            None => request,
            Some(member) => request
                .with_member_id(text(&member.member_id))
                .with_group_instance_id(member.instance_id.as_deref().map(text))
                .with_generation_id_or_member_epoch(member.epoch),
        }
    }
}

/// Commits a new, unique offset. Returns `Acknowledged` if any partition was.
pub(super) async fn commit(link: &mut Link, commit: Commit<'_>) -> (Fate, Window) {
    let sent = link.tick();
    // Flipping low bits keeps offsets unique, but makes some lower than their predecessors.
    let offset = (sent ^ 0x3f) as Offset;
    writing(link, commit.keys, Some(offset), sent);
    let request = commit.request(link, offset);
    let response = link.call(commit.version, &request).await;
    let window = link.window(sent);
    let (mut overall, mut failure) = (Fate::Rejected, None);
    for key in commit.keys {
        let topics = response.iter().flat_map(|response| &response.topics);
        let topics = topics.filter(|topic| topic.name.as_str() == key.0);
        let mut partitions = topics.flat_map(|topic| &topic.partitions);
        let code = (partitions.find(|p| p.partition_index == key.1)).map(|p| p.error_code);
        if response.is_some() && code.is_none() {
            link.violated(Invariant::Answers, format!("OffsetCommit omitted {key:?}"));
        }
        let fate = match code.map(KafkaErrorCode::error_of) {
            None => Fate::Unknown,
            Some(None) => Fate::Acknowledged,
            Some(Some(error)) if is_rejection(error) => Fate::Rejected,
            Some(Some(error)) => {
                failure = Some(error);
                Fate::Unknown
            }
        };
        written(link, key, fate, window);
        if fate != Fate::Rejected && overall != Fate::Acknowledged {
            overall = fate;
        }
    }
    match overall {
        Fate::Acknowledged => {
            link.saw_loaded_coordinator();
            link.reached(State::CommitAcknowledged);
        }
        Fate::Unknown => link.reached(State::CommitUnknown),
        Fate::Rejected => {}
    }
    if let Some(error) = failure {
        link.failed("OffsetCommit", error).await;
    }
    (overall, window)
}

fn is_rejection(error: KafkaErrorCode) -> bool {
    matches!(
        error,
        KafkaErrorCode::UNKNOWN_MEMBER_ID
            | KafkaErrorCode::ILLEGAL_GENERATION
            | KafkaErrorCode::STALE_MEMBER_EPOCH
            | KafkaErrorCode::FENCED_INSTANCE_ID
            | KafkaErrorCode::REBALANCE_IN_PROGRESS
            | KafkaErrorCode::GROUP_ID_NOT_FOUND
            | KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION
    )
}

/// Fetches and checks all offsets of the group. Returns whether the fetch succeeded.
pub(super) async fn fetch(link: &mut Link, member: Option<&Membership>) -> bool {
    let keys = all_keys(link);
    let member = member.filter(|member| member.epoch > 0);
    let version = link.version(if member.is_some() { 9 } else { 1 }, 9);
    let request = fetch_request(link, version, &keys, member);
    let deleted = link.cast.ledger.topics.borrow().gone();
    let sent = link.tick();
    let Some(response) = link.call(version, &request).await else {
        return false;
    };
    let window = link.window(sent);
    let mut fetched = match fetched_offsets(response) {
        Ok(fetched) => fetched,
        Err(KafkaErrorCode::UNKNOWN_MEMBER_ID | KafkaErrorCode::STALE_MEMBER_EPOCH)
            if member.is_some() =>
        {
            return false;
        }
        Err(error) => {
            link.failed("OffsetFetch", error).await;
            return false;
        }
    };
    link.saw_loaded_coordinator();
    for key in &keys {
        let found = fetched.remove(key).filter(|(offset, _)| *offset != -1);
        if let Some((offset, metadata)) = &found
            && metadata.as_deref() != Some(metadata_of(*offset).as_str())
        {
            let text = format!("offset {offset} of {key:?} has the metadata {metadata:?}");
            link.violated(Invariant::Sent, text);
        }
        let topic = TopicIds {
            alive: link.topic_id(&key.0),
            deleted: &deleted,
        };
        let offset = found.map(|(offset, _)| offset);
        let checked = link.checker().offsets.fetched(key, offset, topic, window);
        if link.check(checked) == Some(true) {
            link.reached(State::CommitChecked);
        }
    }
    if !fetched.is_empty() {
        let text = format!("these offsets were never committed: {fetched:?}");
        link.violated(Invariant::Sent, text);
    }
    true
}

/// Builds a request for all offsets, which either names `keys` or names no topics.
fn fetch_request(
    link: &Link,
    version: i16,
    keys: &[OffsetKey],
    member: Option<&Membership>,
) -> OffsetFetchRequest {
    let named = (version < 2 || link.one_in(2)).then(|| by_topic(keys).into_iter());
    let request = OffsetFetchRequest::default().with_require_stable(version >= 7 && link.one_in(2));
    if version < 8 {
        let topic = |(name, partitions)| {
            OffsetFetchRequestTopic::default()
                .with_name(topic_name(name))
                .with_partition_indexes(partitions)
        };
        let topics = named.map(|topics| topics.map(topic).collect());
        return request.with_group_id(link.group_id()).with_topics(topics);
    }
    let topic = |(name, partitions)| {
        OffsetFetchRequestTopics::default()
            .with_name(topic_name(name))
            .with_partition_indexes(partitions)
    };
    let group = OffsetFetchRequestGroup::default()
        .with_group_id(link.group_id())
        .with_member_id(member.map(|member| text(&member.member_id)))
        .with_member_epoch(member.map_or(-1, |member| member.epoch))
        .with_topics(named.map(|topics| topics.map(topic).collect()));
    request.with_groups(vec![group])
}

type Fetched = BTreeMap<OffsetKey, (Offset, Option<StrBytes>)>;

/// Returns the offsets and metadata in a response of any version, or its first error.
fn fetched_offsets(response: OffsetFetchResponse) -> Result<Fetched, KafkaErrorCode> {
    let check = |code| KafkaErrorCode::error_of(code).map_or(Ok(()), Err);
    let mut fetched = Fetched::new();
    check(response.error_code)?;
    for topic in response.topics {
        for partition in topic.partitions {
            check(partition.error_code)?;
            let key = (topic.name.to_string(), partition.partition_index);
            fetched.insert(key, (partition.committed_offset, partition.metadata));
        }
    }
    for group in response.groups {
        check(group.error_code)?;
        for topic in group.topics {
            for partition in topic.partitions {
                check(partition.error_code)?;
                let key = (topic.name.to_string(), partition.partition_index);
                fetched.insert(key, (partition.committed_offset, partition.metadata));
            }
        }
    }
    Ok(fetched)
}
