//! Kafka's record format for `__transaction_state`: TransactionLogKey and TransactionLogValue.
//!
//! Ringlog reads value versions 0 and 1, and writes version 1.

use ringlog_protocol::types::ByteReader;

use super::request::{Partitions, Producer};
use super::transaction::{EPOCH_MAX, State, Transaction};
use crate::coordinator::machine::{Record, Unreadable};
use crate::coordinator::wire::{Reader, Writer};

const KEY_TYPE: i16 = 0;
const VALUE_VERSION: i16 = 1;

const PREVIOUS_PRODUCER_ID_TAG: usize = 0;
const NEXT_PRODUCER_ID_TAG: usize = 1;
const TRANSACTION_VERSION_TAG: usize = 2;

/// Returns the record of a transactional ID; without a state, its tombstone.
pub(super) fn record(transactional_id: &str, transaction: Option<&Transaction>) -> Record {
    let mut key = Writer::new(KEY_TYPE, false);
    key.string(transactional_id);
    Record {
        key: key.finish(),
        value: transaction.map(value),
    }
}

fn value(transaction: &Transaction) -> Vec<u8> {
    let producer = transaction.producer;
    let mut value = Writer::new(VALUE_VERSION, true);
    value.i64(producer.id);
    value.raw(&producer.epoch.to_be_bytes());
    value.i32(transaction.timeout_ms);
    value.raw(&[transaction.state.number()]);
    match transaction.state {
        State::Empty => value.null_array(),
        _ => value.length(transaction.partitions.len()),
    }
    for (topic, indexes) in &transaction.partitions {
        value.string(topic);
        value.length(indexes.len());
        indexes.iter().for_each(|&index| value.i32(index));
        value.end();
    }
    value.i64(transaction.updated_at);
    value.i64(transaction.started_at);
    let replaced = transaction.previous.filter(|it| it.id != producer.id);
    let previous_id = replaced.map(|it| it.id.to_be_bytes());
    let next_id = transaction.next_producer_id.map(i64::to_be_bytes);
    let version = transaction.is_version_2.then_some(2_i16.to_be_bytes());
    value.end_with_tags(&[
        (
            PREVIOUS_PRODUCER_ID_TAG,
            previous_id.as_ref().map(|it| &it[..]),
        ),
        (NEXT_PRODUCER_ID_TAG, next_id.as_ref().map(|it| &it[..])),
        (TRANSACTION_VERSION_TAG, version.as_ref().map(|it| &it[..])),
    ]);
    value.finish()
}

/// Returns the transactional ID of a key.
pub(super) fn parse_key(bytes: &[u8]) -> Result<&str, Unreadable> {
    match Reader::key(bytes)? {
        (mut key, KEY_TYPE) => key.str(),
        _ => Err(Unreadable("the key has an unknown type")),
    }
}

pub(super) fn parse_value(bytes: &[u8]) -> Result<Transaction, Unreadable> {
    let (mut value, _) = Reader::value(bytes, VALUE_VERSION)?;
    let (id, epoch) = (value.i64()?, i16::from_be_bytes(value.raw()?));
    if id < 0 || epoch < 0 {
        return Err(Unreadable("the producer ID or epoch is negative"));
    }
    let mut transaction = Transaction::new(id, value.i32()?, -1);
    transaction.producer.epoch = epoch;
    let [state] = value.raw()?;
    transaction.state = State::from_number(state).ok_or(Unreadable("the state is unknown"))?;
    let partitions = parse_partitions(&mut value)?;
    if matches!(transaction.state, State::Ongoing | State::Prepare { .. }) {
        transaction.partitions = partitions;
    }
    (transaction.updated_at, transaction.started_at) = (value.i64()?, value.i64()?);
    let mut previous_id = None;
    value.tags(|tag, mut field| {
        match tag {
            PREVIOUS_PRODUCER_ID_TAG => previous_id = Some(field.i64()?),
            NEXT_PRODUCER_ID_TAG => transaction.next_producer_id = Some(field.i64()?),
            TRANSACTION_VERSION_TAG => {
                transaction.is_version_2 = i16::from_be_bytes(field.raw()?) >= 2;
            }
            _ => {}
        }
        Ok(())
    })?;
    let is_prepared = matches!(transaction.state, State::Prepare { .. });
    let next_id = transaction.next_producer_id;
    transaction.next_producer_id = next_id.filter(|&next| is_prepared && next >= 0);
    let replaced_id = previous_id.filter(|&previous| previous >= 0 && previous != id);
    transaction.previous = previous_producer(&transaction, replaced_id);
    Ok(transaction)
}

fn parse_partitions(value: &mut Reader<'_>) -> Result<Partitions, Unreadable> {
    let mut partitions = Partitions::new();
    for _ in 0..value.nullable_length()?.unwrap_or(0) {
        let topic = partitions.entry(value.string()?).or_default();
        topic.extend(value.array(Reader::i32)?);
        value.end()?;
    }
    Ok(partitions)
}

/// The format has no field for the previous epoch, but an end in version 2 implies it.
fn previous_producer(transaction: &Transaction, replaced_id: Option<i64>) -> Option<Producer> {
    let Producer { id, epoch } = transaction.producer;
    let has_ended = matches!(
        transaction.state,
        State::Prepare { .. } | State::Complete { .. }
    );
    let (id, epoch) = match replaced_id {
        Some(replaced_id) if epoch == 0 => (replaced_id, EPOCH_MAX),
        _ if has_ended && transaction.is_version_2 && epoch > 0 => (id, epoch - 1),
        _ => return None,
    };
    Some(Producer { id, epoch })
}
