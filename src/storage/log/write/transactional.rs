//! What appending a transactional batch or a marker does to a log, beside storing it.

use std::rc::Rc;

use ringlog_log_state::AbortedTransaction;
use ringlog_protocol::batch::{BatchHeader, BatchView, Decompressor, HEAD_SIZE, HEADER_SIZE};

use crate::log::BatchToAppend;
use crate::log::aborts::aborted;
use crate::log::log::LogInner;
use crate::log::replay::batches::{replay_data, replay_marker};

/// The position of the low byte of a batch's attributes in [`BatchToAppend::body`].
const ATTRIBUTES_AT: usize = 22 - HEAD_SIZE;
const TRANSACTIONAL: u8 = 1 << 4;

/// Updates the producers for a leader's batch. The leader itself applies only the batches whose
/// sequence it has checked, and so neither markers nor a coordinator's batches.
pub(in crate::log) fn appending(log: &Rc<LogInner>, batch: &BatchToAppend<'_>) {
    let attributes = batch.body.get(ATTRIBUTES_AT).copied().unwrap_or(0);
    if attributes & TRANSACTIONAL == 0 || batch.size() < HEADER_SIZE {
        return;
    }
    let mut bytes = [0; HEADER_SIZE];
    bytes[..HEAD_SIZE].copy_from_slice(&batch.head);
    bytes[HEAD_SIZE..].copy_from_slice(&batch.body[..HEADER_SIZE - HEAD_SIZE]);
    let Ok(header) = BatchHeader::parse(&bytes) else {
        return;
    };
    let mut state = log.state.borrow_mut();
    let mut entry = None;
    if header.is_control() {
        if let Ok(marker) = BatchView::parse(&[&batch.head[..], batch.body].concat()) {
            entry = replay_marker(&mut Decompressor::new(), &marker, &mut state);
        }
    } else {
        let known = state.producers.get(header.producer_id);
        let last = known.and_then(|producer| producer.batches().last());
        if last.is_none_or(|last| last.last_offset != batch.last_offset) {
            replay_data(&header, &mut state);
        }
    }
    drop(state);
    applied(log, entry);
}

/// Follows the producers' update for any transactional batch that is about to be pushed. `aborted`
/// is the transaction that it aborts.
pub(in crate::log) fn applied(log: &Rc<LogInner>, aborted: Option<AbortedTransaction>) {
    let now = log.reactor.now();
    let mut state = log.state.borrow_mut();
    state.producers.transactions.start_ages(now);
    drop(state);
    if let Some(entry) = aborted {
        aborted::append(log, entry);
    }
    if log.directory.format().is_raised() || log.transactions.awaits_format.get() {
        return;
    }
    log.transactions.awaits_format.set(true);
    let waiting = Rc::clone(log);
    let raise = async move {
        match waiting.directory.format().allow_transactions().await {
            Ok(()) => {
                waiting.transactions.awaits_format.set(false);
                waiting.retry_writes();
            }
            Err(error) => waiting.directory.fail(&error),
        }
    };
    log.reactor.spawn(raise).detach();
}
