//! Deletes the objects of deleted topics. The metadata remembers the IDs of the latest 100,000, so
//! a deletion survives restarts and outages of the store without any state of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use ringlog_protocol::metrics::Counter;
use ringlog_protocol::types::{Monotonic, Timestamp, TopicId};
use ringlog_storage::remote::deletion::{Deletion, Evidence, delete_topic};
use ringlog_storage::remote::{RemoteError, Roster, Store, Term, catalog};

use super::rounds::backoff;
use super::standing::require_lease;
use super::state::{Activity, Tiering};
use crate::shard::kernel::core::Core;
use crate::shard::kernel::features::Feature;

/// A sweep that found something is repeated after this many task intervals, for the uploads that
/// were under way.
const REPEAT_INTERVALS: u32 = 30;

/// The last leaders of this many deleted topics are remembered.
const RECENT_COUNT_MAX: usize = 1024;

/// What earlier sweeps of this process have found. See [`Evidence`].
#[derive(Default)]
struct Findings {
    started_at: Timestamp,
    taken_over: BTreeSet<TopicId>,
    held: BTreeSet<TopicId>,
    last_terms: BTreeMap<TopicId, BTreeSet<Term>>,
}

/// Runs on shard 0 of every node. Only the active broker with the lowest ID sweeps.
pub(super) async fn run(core: Rc<Core>, store: Store) {
    // The latest deletion that a sweep has covered.
    let mut swept: Option<TopicId> = None;
    let mut findings = Findings {
        started_at: core.reactor().wall_clock(),
        ..Findings::default()
    };
    let (mut due_at, mut failure_count) = (Monotonic::MAX, 0_u32);
    while !Tiering::of(&core).is_draining.get() {
        let settings = Tiering::of(&core).settings.get();
        core.reactor().sleep(settings.task_interval).await;
        let (image, now) = (core.published_image(), core.reactor().now());
        let mut active = (image.brokers().map(|it| it.node_id)).filter(|&id| image.is_active(id));
        if core.is_cluster() && active.next() != Some(core.config().node_id) {
            swept = None;
            continue;
        }
        let latest = image.deleted_in_order().next_back();
        if now < due_at && (latest == swept || failure_count > 0) {
            continue;
        }
        let recent = BTreeSet::from_iter(image.deleted_in_order().rev().take(RECENT_COUNT_MAX));
        findings.last_terms.retain(|id, _| recent.contains(id));
        let deleted = image.deleted_topics();
        let pause = match sweep(&core, &store, deleted, &mut findings).await {
            Ok(has_deleted) => {
                (swept, failure_count) = (latest, 0);
                if has_deleted {
                    settings.task_interval.saturating_mul(REPEAT_INTERVALS)
                } else {
                    settings.orphan_scan_interval
                }
            }
            Err(error) => {
                core.metrics().count(Counter::RemoteErrors, 1);
                if Tiering::of(&core).may_log(Activity::Deletion, now) {
                    logging::warn!(%error, "failed to delete a deleted topic's objects; retrying");
                }
                failure_count = failure_count.saturating_add(1);
                backoff(&core, settings, failure_count)
            }
        };
        due_at = core.reactor().now() + pause.min(settings.orphan_scan_interval);
    }
}

/// Returns whether it found objects to delete. One topic's failure does not hold up the others.
async fn sweep(
    core: &Core,
    store: &Store,
    deleted: BTreeSet<TopicId>,
    findings: &mut Findings,
) -> Result<bool, RemoteError> {
    let (mut outcome, mut borrowers) = (Ok(false), None);
    for (topic_id, directory) in catalog::directories(store).await? {
        if !deleted.contains(&topic_id) || findings.taken_over.contains(&topic_id) {
            continue;
        }
        require_lease(core).await?;
        let url = store.url();
        let standing = &Tiering::of(core).node.standing;
        let evidence = Evidence {
            started_at: findings.started_at,
            mismatch_at: standing.mismatch_at(),
            copy_hold: standing.copy_hold(),
            was_held: findings.held.contains(&topic_id),
            last_terms: findings.last_terms.entry(topic_id).or_default(),
        };
        match delete_topic(store, &directory, &mut borrowers, evidence).await {
            Ok(Deletion::Empty) => {}
            Ok(Deletion::Deleted) => {
                logging::info!(
                    store = url,
                    directory,
                    "deleted the objects of a deleted topic"
                );
                findings.held.remove(&topic_id);
                let removed = Roster::remove_topic(store, topic_id).await;
                outcome = outcome.and(removed).map(|()| true);
            }
            Ok(Deletion::TakenOver) => {
                logging::info!(
                    store = url,
                    directory,
                    "keeping the objects of a deleted topic, because a restored topic uses them"
                );
                findings.taken_over.insert(topic_id);
            }
            Ok(Deletion::Held(reason)) => {
                findings.held.insert(topic_id);
                logging::warn!(
                    directory,
                    "keeping the objects of a deleted topic: {reason}"
                );
            }
            Err(error) => outcome = Err(error),
        }
    }
    outcome
}
