//! Records in a log's checkpoint which journal the log depends on (rule 15).
//!
//! A log that is created while the journal runs has the link from its first checkpoint. Any other
//! gets it with its first small append, so that an idle log costs nothing and depends on nothing.

use std::cell::Cell;
use std::rc::Rc;

use ringlog_formats::log_state::journal_link::JournalLink;

use super::rings::Journal;
use crate::log::log::LogInner;

/// The link of an open log.
#[derive(Default)]
pub(in crate::log) struct LinkState {
    /// What the next checkpoint records.
    pub(in crate::log) wanted: Cell<JournalLink>,
    /// What the newest durable checkpoint has.
    pub(in crate::log) durable: Cell<JournalLink>,
    /// The log still depends on batches of an earlier process, and must keep its link.
    pub(super) is_replaying: Cell<bool>,
}

impl LinkState {
    /// Notes that the checkpoint file has `link`.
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

impl LogInner {
    /// Returns whether the log's checkpoint names `journal`, and otherwise requests one that does.
    pub(in crate::log) fn link_to(self: &Rc<Self>, journal: &Journal) -> bool {
        let (state, link) = (&self.checkpoint.link, JournalLink::Needs(journal.id));
        if state.is_replaying.get() {
            return false;
        }
        if state.wanted.replace(link) != link {
            self.directory.want_checkpoint(self);
        }
        state.durable.get() == link
    }
}
