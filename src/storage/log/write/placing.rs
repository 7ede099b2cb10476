//! Offers batches to the journal, and sends those that it cannot take to their segment (rule 12).

use std::ops::Range;
use std::rc::Rc;

use ringlog_log_state::journal::Ring;
use ringlog_protocol::metrics::Counter;

use super::writer;
use crate::log::LogError;
use crate::log::journal::Journal;
use crate::log::log::{Core, LogInner};

/// Returns the journal, unless the log's batches must wait for their segment.
fn usable_journal<'a>(log: &'a Rc<LogInner>, core: &Core) -> Option<&'a Rc<Journal>> {
    // Acknowledged batches must not depend on space that the disk may not have.
    let is_held = log.directory.space().is_low() || log.transactions.awaits_format.get();
    // Producers must wait for rolls, or ever more segments would be open.
    let is_held = is_held || writer::is_sealing_behind(core, core.active());
    let is_usable = log.can_use_journal() && !is_held && !log.is_leaving.get();
    (log.directory.journal()).filter(|it| is_usable && log.link_to(it))
}

/// Gives the batches in `bytes` to the ring from which `acks=all` is acknowledged.
pub(super) fn journal(log: &Rc<LogInner>, core: &Core, bytes: Range<u64>) -> Result<(), LogError> {
    let Some(journal) = usable_journal(log, core) else {
        log.schedule(|it| it.bypass_journal(bytes.end));
        return Ok(());
    };
    let is_cached = journal.has_cached_ring() && !log.flushes_before_ack();
    let ring = if is_cached {
        Ring::Cached
    } else {
        Ring::Direct
    };
    for batch in core.tail.batches_in(bytes) {
        let had_space = journal.record(log, ring, [&batch.head, &batch.body], batch.run())?;
        let counter = if had_space {
            Counter::JournalBytes
        } else {
            log.schedule(|it| it.bypass_journal(batch.run().to.bytes));
            Counter::JournalOverflowBytes
        };
        log.directory.metrics().count(counter, batch.size() as u64);
    }
    Ok(())
}

/// Copies power-safe batches to the cached ring. Without one, they pass the round instead.
pub(super) fn cache(log: &Rc<LogInner>, core: &Core, bytes: Range<u64>) -> Result<(), LogError> {
    let Some(journal) = usable_journal(log, core).filter(|it| it.has_cached_ring()) else {
        log.directory.scheduling().schedule(|it| it.pass(log.slot));
        return Ok(());
    };
    for batch in core.tail.batches_in(bytes) {
        journal.record(log, Ring::Cached, [&batch.head, &batch.body], batch.run())?;
    }
    Ok(())
}
