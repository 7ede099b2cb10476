//! The journal that a checkpoint names (rule 15).

use std::cell::Cell;

use ringlog_log_state::journal_link::JournalLink;

/// The link of an open log.
#[derive(Default)]
pub(in crate::log) struct LinkState {
    /// The link for the next checkpoint.
    pub(in crate::log) wanted: Cell<JournalLink>,
    /// The link in the newest durable checkpoint.
    pub(in crate::log) durable: Cell<JournalLink>,
    /// The log still depends on batches of an earlier process, and must keep its link.
    pub(in crate::log) is_replaying: Cell<bool>,
}

impl LinkState {
    /// Records that the checkpoint file has `link`.
    pub(in crate::log) fn reset(&self, link: JournalLink) {
        self.wanted.set(link);
        self.durable.set(link);
    }

    /// Ends the dependency with the next checkpoint. The log is closed and flushed.
    pub(in crate::log) fn end(&self) {
        self.wanted
            .update(|link| link.needed().map_or(link, JournalLink::Stored));
    }
}
