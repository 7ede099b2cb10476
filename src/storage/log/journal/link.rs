//! Records in a log's checkpoint which journal the log depends on (rule 15).
//!
//! A log that is created while the journal runs has the link from its first checkpoint. Any other
//! gets it with its first small append, so that an idle log costs nothing and depends on nothing.

use std::rc::Rc;

use ringlog_log_state::journal_link::JournalLink;

use super::rings::Journal;
use crate::log::log::LogInner;

impl LogInner {
    /// Returns whether the log's checkpoint names `journal`, and otherwise requests one that does.
    pub(in crate::log) fn link_to(self: &Rc<Self>, journal: &Journal) -> bool {
        let state = &self.checkpoint.link;
        let link = JournalLink::Needs(journal.id);
        if state.is_replaying.get() {
            return false;
        }
        if state.wanted.get() != link {
            state.wanted.set(link);
            self.directory.checkpoints().want(self);
        }
        state.durable.get() == link
    }
}
