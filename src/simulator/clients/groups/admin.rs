//! The group administrator: configures `__consumer_offsets`, and resets and deletes offsets.

use ringlog_client::client::{Admin, ClientError, ConfigEdit, ConfigTarget};
use ringlog_protocol::messages::offset_delete_request::{
    OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};
use ringlog_protocol::messages::{DeleteGroupsRequest, OffsetDeleteRequest};
use ringlog_protocol::types::KafkaErrorCode;

use super::link::{Link, topic_name};
use super::offsets::{self, Commit, all_keys, by_topic};
use super::roster::Roster;
use crate::checker::{Fate, Invariant, OffsetKey};
use crate::group_plan::OFFSETS_TOPIC;
use crate::tally::State;

/// The usual pause between two operations, in milliseconds.
const PAUSE_MS: u64 = 120;

/// Gives `__consumer_offsets` its durability mode, small segments and frequent cleaning. Retries
/// until the change is acknowledged.
pub(super) async fn configure(mut link: Link) {
    let ledger = &link.cast.ledger;
    let is_power_safe = !ledger.scenario.groups.is_kill_safe;
    let settings = [
        ("flush.before.ack", is_power_safe.to_string()),
        ("segment.ms", (200 + ledger.below(2_000)).to_string()),
        ("min.cleanable.dirty.ratio", "0.1".to_owned()),
        ("delete.retention.ms", ledger.below(3_000).to_string()),
    ];
    let edits = settings.map(|(key, value)| (key.to_owned(), ConfigEdit::Set(value)));
    let admin = Admin::new(&link.cast.connect(link.cast.options(1)).await);
    let target = ConfigTarget::Topic(OFFSETS_TOPIC.to_owned());
    loop {
        link.find_coordinator().await;
        let altered = admin.alter_configs(&target, &edits, false).await;
        if altered.as_ref().err().and_then(ClientError::broker_code)
            == Some(KafkaErrorCode::INVALID_CONFIG)
        {
            let text = format!("cannot configure {OFFSETS_TOPIC}: {altered:?}");
            return link.violated(Invariant::NotRefused, text);
        }
        if altered.is_ok() {
            return;
        }
        link.back_off().await;
    }
}

/// Administers one group until faults stop.
pub(super) async fn run(link: &mut Link, roster: &Roster) {
    while !link.cast.is_over() {
        link.sleep_about(PAUSE_MS).await;
        if link.one_in(if roster.is_closed.get() { 4 } else { 30 }) {
            roster.is_closed.set(!roster.is_closed.get());
        }
        if !link.connect().await {
            continue;
        }
        let mut keys = all_keys(link);
        keys.retain(|_| link.one_in(4));
        match link
            .cast
            .ledger
            .below(if roster.is_closed.get() { 4 } else { 8 })
        {
            0 => delete_group(link).await,
            1 if !keys.is_empty() => delete_offsets(link, &keys).await,
            2 if !keys.is_empty() => {
                let commit = Commit {
                    version: link.version(2, 9),
                    member: None,
                    keys: &keys,
                };
                offsets::commit(link, commit).await;
            }
            _ => drop(offsets::fetch(link, None).await),
        }
    }
    roster.is_closed.set(false);
}

/// Interprets the error code of a deletion, or its absence if there was no response.
fn fate_of(code: Option<i16>) -> Fate {
    match code.map(KafkaErrorCode::error_of) {
        Some(None) => Fate::Acknowledged,
        Some(Some(
            KafkaErrorCode::NON_EMPTY_GROUP
            | KafkaErrorCode::GROUP_ID_NOT_FOUND
            | KafkaErrorCode::GROUP_SUBSCRIBED_TO_TOPIC
            | KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION,
        )) => Fate::Rejected,
        _ => Fate::Unknown,
    }
}

/// Handles an error code that is neither success nor a rejection.
async fn handle_failure(link: &mut Link, api: &str, code: Option<i16>) {
    if let Some(error) = code.and_then(KafkaErrorCode::error_of)
        && fate_of(code) == Fate::Unknown
    {
        link.failed(api, error).await;
    }
}

async fn delete_group(link: &mut Link) {
    let (keys, sent) = (all_keys(link), link.tick());
    offsets::writing(link, &keys, None, sent);
    link.checker().epochs.deleting(sent);
    let request = DeleteGroupsRequest::default().with_groups_names(vec![link.group_id()]);
    let response = link.call(link.version(0, 2), &request).await;
    let window = link.window(sent);
    let code = response.and_then(|response| Some(response.results.first()?.error_code));
    let fate = fate_of(code);
    link.checker().epochs.deleted(fate, window);
    for key in &keys {
        offsets::written(link, key, fate, window);
    }
    if fate == Fate::Acknowledged {
        link.reached(State::GroupDeleted);
    }
    handle_failure(link, "DeleteGroups", code).await;
}

async fn delete_offsets(link: &mut Link, keys: &[OffsetKey]) {
    let partition = |index| OffsetDeleteRequestPartition::default().with_partition_index(index);
    let topics = by_topic(keys).into_iter().map(|(name, partitions)| {
        OffsetDeleteRequestTopic::default()
            .with_name(topic_name(name))
            .with_partitions(partitions.into_iter().map(partition).collect())
    });
    let request = OffsetDeleteRequest::default()
        .with_group_id(link.group_id())
        .with_topics(topics.collect());
    let sent = link.tick();
    offsets::writing(link, keys, None, sent);
    let response = link.call(0, &request).await;
    let window = link.window(sent);
    let mut failure = None;
    for key in keys {
        let code = response.as_ref().and_then(|response| {
            if response.error_code != 0 {
                return Some(response.error_code);
            }
            let topic = response.topics.iter().find(|t| t.name.as_str() == key.0)?;
            let partition = topic.partitions.iter().find(|p| p.partition_index == key.1);
            partition.map(|partition| partition.error_code)
        });
        offsets::written(link, key, fate_of(code), window);
        match fate_of(code) {
            Fate::Acknowledged => link.reached(State::OffsetDeleted),
            Fate::Unknown => failure = code,
            Fate::Rejected => {}
        }
    }
    handle_failure(link, "OffsetDelete", failure).await;
}
