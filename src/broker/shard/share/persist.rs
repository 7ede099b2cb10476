//! Applies acknowledgements, and keeps a share partition in step with its share coordinator.
//!
//! One task per share partition makes all calls, one at a time. Acknowledgements that arrive during
//! a write therefore share the next one.

use std::cell::{Cell, RefCell};
use std::mem::take;
use std::rc::Rc;

use ringlog_config::ShareOffsetReset;
use ringlog_protocol::metrics::Counter;
use ringlog_protocol::types::{KafkaErrorCode, Offset, TopicIdPartition};
use ringlog_state::coordinator::Failure;
use ringlog_state::coordinator::share::{ShareState, StateBatch};
use ringlog_state::partition::{Isolation, OffsetSpec};
use ringlog_state::share_partition::{
    Acknowledgement, Limits, RecordState, SharePartition, StoredRange, StoredState,
};

use super::dead_letters;
use super::message::AcknowledgeItem;
use super::registry::{self, Hosted, HostedState, limits_of};
use crate::shard::coordinators::share_states::share_group_settings;
use crate::shard::kernel::calls::ReplyTo;
use crate::shard::kernel::core::{Core, Shard};
use crate::shard::kernel::items::ListOffsetsItem;

type Acknowledged = Vec<Result<(), Failure>>;

/// The acknowledgements of one request for the partitions of this shard.
struct AcknowledgeCall {
    to: Cell<Option<ReplyTo<Acknowledged>>>,
    results: RefCell<Acknowledged>,
    pending_count: Cell<usize>,
}

/// One partition of a request that waits for a write.
pub(super) struct Confirmation {
    call: Rc<AcknowledgeCall>,
    index: usize,
}

impl Confirmation {
    fn complete(self, core: &Core, result: Result<(), Failure>) {
        let call = &self.call;
        call.results.borrow_mut()[self.index] = result;
        call.pending_count.update(|count| count - 1);
        if call.pending_count.get() == 0
            && let Some(to) = call.to.take()
        {
            let reply = call.results.take();
            core.send_reply(to, reply);
        }
    }
}

pub(super) fn confirm_all(core: &Core, all: Vec<Confirmation>, result: &Result<(), Failure>) {
    for confirmation in all {
        confirmation.complete(core, result.clone());
    }
}

/// Replies when each of the items, of which there must be one, is durable or has failed.
pub(super) fn acknowledge(core: &Rc<Core>, to: ReplyTo<Acknowledged>, items: &[AcknowledgeItem]) {
    let call = Rc::new(AcknowledgeCall {
        to: Cell::new(Some(to)),
        results: RefCell::new(vec![Ok(()); items.len()]),
        pending_count: Cell::new(items.len()),
    });
    for (index, item) in items.iter().enumerate() {
        let call = Rc::clone(&call);
        let confirmation = Confirmation { call, index };
        let only_renews = item
            .acknowledgements
            .iter()
            .all(Acknowledgement::is_renewal);
        match apply(core, item) {
            Ok(_) if only_renews => confirmation.complete(core, Ok(())),
            Ok(hosted) => {
                hosted.with(|state| state.confirmations.push(confirmation));
                resume(core, &hosted);
                hosted.wake_next(core);
            }
            Err(failure) => confirmation.complete(core, Err(failure)),
        }
    }
}

fn apply(core: &Rc<Core>, item: &AcknowledgeItem) -> Result<Rc<Hosted>, Failure> {
    let (replica, hosted) = registry::find(core, &item.group_id, item.partition)?;
    let hosted = hosted.ok_or(KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION)?;
    let settings = share_group_settings(core, &item.group_id);
    if !settings.allows_renewal
        && item
            .acknowledgements
            .iter()
            .any(Acknowledgement::is_renewal)
    {
        let message = "Renewing acquisition locks is not enabled for the group.";
        return Err(Failure::new(KafkaErrorCode::INVALID_RECORD_STATE, message));
    }
    let renewed_until = core.reactor().now() + settings.record_lock_duration;
    let applied = hosted.with(|state| {
        let machine = state.machine.as_mut();
        let machine = machine.ok_or(KafkaErrorCode::INVALID_RECORD_STATE)?;
        machine.advance_to(replica.known_start());
        machine.limits = limits_of(settings);
        machine.acknowledge(item.holder, &item.acknowledgements, renewed_until)
    });
    let message = "The member does not hold these records. Their locks may have expired, or the \
                   partition's leader may have changed.";
    applied.map_err(|error| Failure::new(error, message))?;
    Ok(hosted)
}

/// Stops acquisitions until the stored state has been read again. Offsets are reset and groups are
/// deleted only while they have no members, so it is enough to do this when a session joins.
pub(super) fn verify(core: &Rc<Core>, group_id: &str, partition: TopicIdPartition) {
    if let Ok((_, Some(hosted))) = registry::find(core, group_id, partition) {
        hosted.with(|state| {
            state.failure = None;
            state.is_verified = false;
            state.wants_read = true;
        });
        resume(core, &hosted);
    }
}

fn has_work(state: &mut HostedState) -> bool {
    let needs_write = state.machine.as_ref().is_some_and(|it| it.needs_write());
    !state.is_unloaded && (needs_write || state.wants_read)
}

/// Starts the share partition's task if it has something to write or read.
pub(super) fn resume(core: &Rc<Core>, hosted: &Rc<Hosted>) {
    if !hosted.with(|state| has_work(state) && !std::mem::replace(&mut state.is_busy, true)) {
        return;
    }
    let shard = Shard {
        core: Rc::clone(core),
    };
    let hosted = Rc::clone(hosted);
    let run = async move {
        while hosted.with(has_work) {
            write(&shard, &hosted).await;
            if hosted.with(|state| take(&mut state.wants_read) && !state.is_unloaded) {
                // Boxed, because most tasks only write.
                Box::pin(read(&shard, &hosted)).await;
            }
            dead_letters::resume(&shard.core, &hosted);
        }
        hosted.with(|state| state.is_busy = false);
    };
    core.reactor().spawn(run).detach();
}

async fn write(shard: &Shard, hosted: &Hosted) {
    let begun = hosted.with(|state| {
        let machine = state.machine.as_mut().filter(|it| it.needs_write())?;
        let changes = machine.begin_write();
        let changes = ShareState {
            state_epoch: state.state_epoch,
            leader_epoch: hosted.leader_epoch,
            start_offset: changes.start_offset,
            batches: changes.ranges.iter().map(batch_of).collect(),
            ..ShareState::default()
        };
        Some((changes, take(&mut state.confirmations)))
    });
    let Some((changes, confirmations)) = begun else {
        return;
    };
    let core = &shard.core;
    let result = shard.write_share_state(hosted.key.clone(), changes).await;
    core.metrics().count(Counter::ShareStateWrites, 1);
    if let Err(failure) = &result {
        core.metrics().count(Counter::ShareStateFailures, 1);
        logging::debug!(key = ?hosted.key, ?failure, "failed to write share partition state");
    }
    hosted.with(|state| {
        if let Some(machine) = &mut state.machine {
            machine.end_write(result.is_ok());
        }
        // The state may have been reset, deleted or taken over by another leader.
        if result.as_ref().is_err_and(|it| !is_transient(it)) {
            state.is_verified = false;
            state.wants_read = true;
        }
    });
    // First, so that a fetch that follows the confirmation finds the released records.
    hosted.wake_next(core);
    confirm_all(core, confirmations, &result.map_err(for_client));
}

async fn read(shard: &Shard, hosted: &Hosted) {
    let core = &shard.core;
    let stored = read_or_initialize(shard, hosted).await;
    hosted.with(|state| state.read_at = core.reactor().now());
    if hosted.with(|state| state.is_unloaded) {
        return;
    }
    match stored {
        Ok((stored, is_new)) => {
            let limits = limits_of(share_group_settings(core, &hosted.key.group_id));
            let lost = hosted.with(|state| install(state, limits, &stored, is_new));
            let result = Err(KafkaErrorCode::NOT_LEADER_OR_FOLLOWER.into());
            confirm_all(core, lost, &result);
            hosted.wake_each(core, |waiter| waiter.awaits_load);
            hosted.wake_next(core);
        }
        // The timer repeats the read while fetches ask for the partition.
        Err(failure) if is_transient(&failure) => {
            core.metrics().count(Counter::ShareStateFailures, 1);
            logging::debug!(key = ?hosted.key, ?failure, "failed to read share partition state");
        }
        Err(failure) => {
            hosted.with(|state| {
                state.is_verified = false;
                // A session that joined meanwhile may find the state initialized.
                state.failure = (!state.wants_read).then(|| for_client(failure));
            });
            hosted.wake_each(core, |_| true);
        }
    }
}

/// Adopts the stored state unless the state in memory continues it. Returns the acknowledgements
/// that no longer apply.
fn install(
    state: &mut HostedState,
    limits: Limits,
    stored: &ShareState,
    is_new: bool,
) -> Vec<Confirmation> {
    state.failure = None;
    state.is_verified |= !state.wants_read;
    // A recreated group reuses its state epoch if its coordinator has forgotten the deletion.
    let is_continued = state.machine.as_ref().is_some_and(|machine| {
        !is_new
            && !machine.is_idle()
            && stored.state_epoch == state.state_epoch
            && stored.start_offset >= machine.durable_start_offset()
    });
    if is_continued {
        return Vec::new();
    }
    let ranges = StoredState {
        start_offset: stored.start_offset,
        ranges: stored.batches.iter().map(range_of).collect(),
    };
    let mut machine = SharePartition::new(limits, &ranges);
    machine.counts = state.machine.take().map(|it| it.counts).unwrap_or_default();
    state.machine = Some(machine);
    state.state_epoch = stored.state_epoch;
    take(&mut state.confirmations)
}

/// Returns the stored state, and whether its start offset has just been chosen. That offset is
/// stored at once: otherwise `latest` would skip the records produced before a leader change.
async fn read_or_initialize(shard: &Shard, hosted: &Hosted) -> Result<(ShareState, bool), Failure> {
    let (key, leader_epoch) = (&hosted.key, hosted.leader_epoch);
    let stored = shard.read_share_state(key.clone(), leader_epoch).await?;
    if stored.start_offset >= 0 {
        return Ok((stored, false));
    }
    let start_offset = initial_offset(shard, hosted).await?;
    let initial = || ShareState {
        state_epoch: stored.state_epoch,
        leader_epoch,
        start_offset,
        ..ShareState::default()
    };
    shard.write_share_state(key.clone(), initial()).await?;
    Ok((initial(), true))
}

/// Applies `share.auto.offset.reset`.
async fn initial_offset(shard: &Shard, hosted: &Hosted) -> Result<Offset, Failure> {
    let spec = match shard
        .share_group_settings(&hosted.key.group_id)
        .offset_reset
    {
        ShareOffsetReset::Earliest => OffsetSpec::Earliest,
        ShareOffsetReset::Latest => OffsetSpec::Latest,
        ShareOffsetReset::ByDuration(age) => {
            let age_ms = i64::try_from(age.as_millis()).unwrap_or(i64::MAX);
            let now = shard.core.reactor().wall_clock();
            OffsetSpec::Timestamp(now.saturating_sub(age_ms).max(0))
        }
    };
    // The end is looked up first, so that no record falls between the two lookups.
    let end = match spec {
        OffsetSpec::Timestamp(_) => list_offset(shard, hosted, OffsetSpec::Latest).await?,
        _ => -1,
    };
    let offset = list_offset(shard, hosted, spec).await?;
    Ok(if offset >= 0 { offset } else { end })
}

async fn list_offset(shard: &Shard, hosted: &Hosted, spec: OffsetSpec) -> Result<Offset, Failure> {
    let item = ListOffsetsItem {
        partition: hosted.key.partition,
        current_leader_epoch: hosted.leader_epoch,
        spec,
        isolation: Isolation::ReadUncommitted,
        timeout: None,
    };
    let listed = shard.list_offsets(vec![item]).await;
    let listed = listed.and_then(|mut all| all.pop());
    let listed = listed.ok_or(KafkaErrorCode::NOT_LEADER_OR_FOLLOWER)?;
    if listed.error.is_error() {
        Err(Failure::from(listed.error))
    } else {
        Ok(listed.offset)
    }
}

fn is_transient(failure: &Failure) -> bool {
    matches!(
        failure.error,
        KafkaErrorCode::COORDINATOR_NOT_AVAILABLE
            | KafkaErrorCode::COORDINATOR_LOAD_IN_PROGRESS
            | KafkaErrorCode::NOT_COORDINATOR
            | KafkaErrorCode::OFFSET_NOT_AVAILABLE
            | KafkaErrorCode::REQUEST_TIMED_OUT
    )
}

/// Maps a failure to the codes that share consumers expect. They treat others as fatal.
fn for_client(failure: Failure) -> Failure {
    let error = match failure.error {
        _ if is_transient(&failure) => KafkaErrorCode::COORDINATOR_NOT_AVAILABLE,
        KafkaErrorCode::FENCED_LEADER_EPOCH
        | KafkaErrorCode::FENCED_STATE_EPOCH
        | KafkaErrorCode::UNKNOWN_LEADER_EPOCH => KafkaErrorCode::NOT_LEADER_OR_FOLLOWER,
        error @ (KafkaErrorCode::NOT_LEADER_OR_FOLLOWER
        | KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION
        | KafkaErrorCode::KAFKA_STORAGE_ERROR) => error,
        _ => KafkaErrorCode::UNKNOWN_SERVER_ERROR,
    };
    Failure { error, ..failure }
}

fn batch_of(range: &StoredRange) -> StateBatch {
    StateBatch {
        first_offset: range.offsets.start,
        last_offset: range.offsets.end - 1,
        delivery_state: match range.state {
            RecordState::Available => StateBatch::AVAILABLE,
            RecordState::Acknowledged => StateBatch::ACKNOWLEDGED,
            RecordState::Archiving => StateBatch::ARCHIVING,
            RecordState::Archived => StateBatch::ARCHIVED,
        },
        delivery_count: range.delivery_count,
    }
}

fn range_of(batch: &StateBatch) -> StoredRange {
    StoredRange {
        offsets: batch.first_offset..batch.last_offset.saturating_add(1),
        state: match batch.delivery_state {
            StateBatch::ACKNOWLEDGED => RecordState::Acknowledged,
            StateBatch::ARCHIVING => RecordState::Archiving,
            StateBatch::ARCHIVED => RecordState::Archived,
            _ => RecordState::Available,
        },
        delivery_count: batch.delivery_count,
    }
}
