//! Passes a replica's tiering state to another shard, between two uploads.
//!
//! The session continues as a closed one: it serves reads from its manifest, and claims the
//! partition again before it changes the store or deletes local records.

use std::rc::Rc;
use std::sync::Arc;

use super::{Policy, Tier};
use crate::remote::{Manifest, Term};
use crate::shard::core::Core;
use crate::shard::replicas::replica::Replica;
use crate::shard::tiering::session::{self, Leadership};
use crate::types::{LeaderEpoch, Monotonic, Offset};

pub(in crate::shard) struct DetachedTier {
    is_enabled: bool,
    was_enabled: bool,
    is_marked: bool,
    policy: Option<Policy>,
    purged_in: Option<LeaderEpoch>,
    claimed: Term,
    first_start: Offset,
    session: Option<DetachedSession>,
}

struct DetachedSession {
    manifest: Option<Arc<Manifest>>,
    later_term: Option<(Term, Monotonic)>,
    disable_count: u64,
}

impl Replica {
    /// Returns whether an upload or other maintenance of the store is running.
    pub(in crate::shard) fn is_using_store(&self) -> bool {
        self.session()
            .is_some_and(|it| it.schedule.is_running.get() || it.schedule.is_releasing.get())
    }
}

impl DetachedTier {
    pub(in crate::shard) fn of(replica: &Replica) -> DetachedTier {
        let tier = &replica.tier;
        DetachedTier {
            is_enabled: tier.is_enabled.get(),
            was_enabled: tier.was_enabled.get(),
            is_marked: tier.is_marked.get(),
            policy: tier.policy().map(Rc::unwrap_or_clone),
            purged_in: tier.purged_in.get(),
            claimed: tier.claimed.get(),
            first_start: tier.first_start.get(),
            session: replica.session().map(|it| DetachedSession {
                manifest: it.manifest(),
                later_term: it.later_term.get(),
                disable_count: it.disable_count.get(),
            }),
        }
    }

    pub(in crate::shard) fn restore(&self) -> Tier {
        Tier {
            is_enabled: self.is_enabled.into(),
            policy: self.policy.clone().map(Rc::new).into(),
            session: None.into(),
            purged_in: self.purged_in.into(),
            is_configured: true.into(),
            was_enabled: self.was_enabled.into(),
            claimed: self.claimed.into(),
            first_start: self.first_start.into(),
            is_marked: self.is_marked.into(),
            is_seeding: false.into(),
            is_leaving: false.into(),
        }
    }

    /// Continues a leader's session.
    pub(in crate::shard) fn resume(self, core: &Rc<Core>, replica: &Rc<Replica>) {
        let Some((former, policy)) = self.session.zip(self.policy) else {
            return;
        };
        let session = session::begin(core, replica, &policy);
        session.manifest.replace(former.manifest);
        session.later_term.set(former.later_term);
        session.disable_count.set(former.disable_count);
        Leadership::of(core, replica).inspect(|it| it.start_round());
    }
}
