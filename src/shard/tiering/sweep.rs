//! Deletes the objects of deleted topics. The metadata remembers the IDs of the latest 100,000, so
//! a deletion survives restarts and outages of the store without any state of its own.

use std::collections::BTreeSet;
use std::rc::Rc;

use super::rounds::backoff;
use super::state::Activity;
use crate::metrics::ShardCounter;
use crate::remote::catalog::{self, Borrowers, Deletion};
use crate::remote::{RemoteError, Store};
use crate::shard::core::Core;
use crate::types::{Monotonic, TopicId};

/// A sweep that found something is repeated after this many task intervals, for the uploads that
/// were under way.
const REPEAT_INTERVALS: u32 = 30;

/// Runs on shard 0 of every node. Only the active broker with the lowest ID sweeps.
pub(super) async fn run(core: Rc<Core>, store: Store) {
    // The latest deletion that a sweep has covered.
    let mut swept: Option<TopicId> = None;
    let (mut taken_over, mut held) = (BTreeSet::new(), BTreeSet::new());
    let (mut due_at, mut failure_count) = (Monotonic::MAX, 0_u32);
    while !core.tiering.is_draining.get() {
        let settings = core.tiering.settings.get();
        core.reactor.sleep(settings.task_interval).await;
        let (image, now) = (core.published_image(), core.reactor.now());
        let mut active = (image.brokers().map(|it| it.node_id)).filter(|&id| image.is_active(id));
        if core.is_cluster() && active.next() != Some(core.config.node_id) {
            swept = None;
            continue;
        }
        let latest = image.deleted_in_order().next_back();
        if now < due_at && (latest == swept || failure_count > 0) {
            continue;
        }
        let deleted = image.deleted_topics();
        let pause = match sweep(&core, &store, deleted, &mut taken_over, &mut held).await {
            Ok(has_deleted) => {
                (swept, failure_count) = (latest, 0);
                if has_deleted {
                    settings.task_interval.saturating_mul(REPEAT_INTERVALS)
                } else {
                    settings.orphan_scan_interval
                }
            }
            Err(error) => {
                core.metrics.count(ShardCounter::RemoteErrors, 1);
                if core.tiering.may_log(Activity::Deletion, now) {
                    tracing::warn!(%error, "failed to delete a deleted topic's objects; retrying");
                }
                failure_count = failure_count.saturating_add(1);
                backoff(&core, settings, failure_count)
            }
        };
        due_at = core.reactor.now() + pause.min(settings.orphan_scan_interval);
    }
}

/// Returns whether it found objects to delete. One topic's failure does not hold up the others.
async fn sweep(
    core: &Core,
    store: &Store,
    deleted: BTreeSet<TopicId>,
    taken_over: &mut BTreeSet<TopicId>,
    held: &mut BTreeSet<TopicId>,
) -> Result<bool, RemoteError> {
    let (mut outcome, mut borrowers) = (Ok(false), Borrowers::default());
    for (topic_id, directory) in catalog::directories(store).await? {
        if !deleted.contains(&topic_id) || taken_over.contains(&topic_id) {
            continue;
        }
        core.require_lease().await?;
        let url = store.url();
        let standing = &core.tiering.node.standing;
        // A hold that the operator has removed must not return.
        let mismatch_at = standing.mismatch_at().filter(|_| !held.contains(&topic_id));
        match catalog::delete_topic(store, &directory, &mut borrowers, mismatch_at).await {
            Ok(Deletion::Empty) => {}
            Ok(Deletion::Deleted) => {
                tracing::info!(
                    store = url,
                    directory,
                    "deleted the objects of a deleted topic"
                );
                outcome = outcome.map(|_| true);
            }
            Ok(Deletion::TakenOver) => {
                tracing::info!(
                    store = url,
                    directory,
                    "keeping the objects of a deleted topic, because a restored topic uses them"
                );
                taken_over.insert(topic_id);
            }
            Ok(Deletion::Held(reason)) => {
                held.insert(topic_id);
                tracing::warn!(
                    directory,
                    "keeping the objects of a deleted topic: {reason}"
                );
            }
            Err(error) => outcome = Err(error),
        }
    }
    outcome
}
