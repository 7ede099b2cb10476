//! Generations and member epochs: they never decrease, and outdated ones cannot commit.
//!
//! A classic generation counts once SyncGroup has returned it. As in Kafka, the generation in a
//! JoinGroup response is not yet durable.

use super::history::{Fate, Tick, Window};
use crate::checker::{Invariant, Violation};

/// How a member identifies itself in requests.
#[derive(Clone, Default, Debug)]
pub(crate) struct Membership {
    pub(crate) member_id: String,
    pub(crate) instance_id: Option<String>,
    /// The generation or member epoch; 0 until the member has joined.
    pub(crate) epoch: i32,
}

impl Membership {
    /// Adopts the epoch of a response.
    pub(crate) fn advance(&mut self, epoch: i32) -> Result<(), Violation> {
        let before = std::mem::replace(&mut self.epoch, epoch);
        if epoch >= before {
            return Ok(());
        }
        Err(Invariant::Answers.broken(format!(
            "the epoch of member {} went back from {before} to {epoch}",
            self.member_id
        )))
    }
}

/// Checks the result of a commit from a member that is known to be fenced.
pub(crate) fn check_fenced_commit(fenced: &Membership, fate: Fate) -> Result<(), Violation> {
    match fate {
        Fate::Rejected | Fate::Unknown => Ok(()),
        Fate::Acknowledged => Err(Invariant::Answers.broken(format!(
            "a commit from fenced member {} with epoch {} was accepted",
            fenced.member_id, fenced.epoch
        ))),
    }
}

/// A DeleteGroups request that was not rejected.
#[derive(Debug)]
struct Deletion {
    sent: Tick,
    is_pending: bool,
    /// The deletion cannot take effect after this tick.
    ended: Tick,
}

/// The highest epoch of one group. Only the group's deletion resets it.
#[derive(Debug, Default)]
pub(crate) struct Epochs {
    highest: Option<(i32, Window)>,
    deletions: Vec<Deletion>,
}

impl Epochs {
    /// Records an epoch that the group has reached. If `is_current`, the response stated the
    /// group's current epoch, which must not be below one that was seen before the request.
    pub(crate) fn observed(
        &mut self,
        epoch: i32,
        is_current: bool,
        window: Window,
    ) -> Result<(), Violation> {
        let may_be_reset = |seen: &Window| self.deletions.iter().any(|d| d.ended > seen.sent);
        match self.highest.filter(|(_, seen)| !may_be_reset(seen)) {
            Some((highest, seen))
                if epoch < highest && is_current && seen.received < window.sent =>
            {
                return Err(Invariant::Answers.broken(format!(
                    "the group's epoch went back from {highest} to {epoch}"
                )));
            }
            Some((highest, _)) if epoch <= highest => {}
            _ => self.highest = Some((epoch, window)),
        }
        Ok(())
    }

    pub(crate) fn deleting(&mut self, sent: Tick) {
        self.deletions.push(Deletion {
            sent,
            is_pending: true,
            ended: Tick::MAX,
        });
    }

    pub(crate) fn deleted(&mut self, fate: Fate, window: Window) {
        let index = self.deletions.iter().rposition(|d| d.sent == window.sent);
        let index = index.expect("the deletion was recorded when it was sent");
        self.deletions[index].is_pending = false;
        match fate {
            Fate::Acknowledged => self.deletions[index].ended = window.received,
            Fate::Rejected => drop(self.deletions.remove(index)),
            Fate::Unknown => {}
        }
    }

    pub(super) fn broker_starts(&mut self, now: Tick) {
        for deletion in self.deletions.iter_mut().filter(|d| !d.is_pending) {
            deletion.ended = deletion.ended.min(now);
        }
    }

    pub(super) fn may_roll_back(&mut self) {
        self.highest = None;
    }
}
