//! The periodic work of a leader. A round applies total retention, deletes unlisted objects and
//! uploads segments.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use ringlog_config::RemoteSettings;
use ringlog_protocol::metrics::Counter;
use ringlog_protocol::types::{Monotonic, Offset, ShardId};
use ringlog_storage::log::LogError;
use ringlog_storage::remote::{Manifest, RemoteError, Scan, SegmentId};

use super::rules;
use super::session::{Failure, Leadership};
use super::state::{Activity, Tiering};
use super::{mark, standing, sweep};
use crate::shard::kernel::core::Core;
use crate::shard::kernel::features::Feature;
use crate::shard::kernel::replicas::blocked_retention;

/// How often unused downloads are freed, at least.
const TICK_MAX: Duration = Duration::from_millis(250);

/// What a session has yet to do, and when.
pub(super) struct Schedule {
    pub(super) is_running: Cell<bool>,
    pub(super) is_releasing: Cell<bool>,
    pub(super) has_release_failed: Cell<bool>,
    /// A segment whose local records are corrupt. They are read again after the next full scan.
    pub(super) corrupt_segment: RefCell<Option<(SegmentId, Failure)>>,
    /// Why the latest round failed.
    pub(super) failure: RefCell<Option<String>>,
    failure_count: Cell<u32>,
    retry_at: Cell<Monotonic>,
    /// Segments have left the manifest since the last collection.
    pub(super) has_expired: Cell<bool>,
    /// An upload at or after this base offset may have left objects.
    orphans_from: Cell<Option<Offset>>,
    full_scan_at: Cell<Monotonic>,
    /// While tiering is off: when the store is next checked for segments.
    pub(super) purge_at: Cell<Monotonic>,
}

impl Schedule {
    pub(super) fn new(core: &Core) -> Schedule {
        let interval = Tiering::of(core).settings.get().orphan_scan_interval;
        Schedule {
            is_running: Cell::new(false),
            is_releasing: Cell::new(false),
            has_release_failed: Cell::new(false),
            corrupt_segment: RefCell::default(),
            failure: RefCell::default(),
            failure_count: Cell::new(0),
            retry_at: Cell::default(),
            has_expired: Cell::new(false),
            orphans_from: Cell::new(None),
            full_scan_at: Cell::new(core.reactor().now() + share_of(core, interval)),
            purge_at: Cell::default(),
        }
    }

    /// Schedules a search for orphans around the end of `manifest`.
    fn suspect_tail(&self, manifest: &Manifest) {
        let last = manifest.segments().last();
        self.suspect_from(last.map_or(0, |it| it.id.base_offset));
    }

    pub(super) fn suspect_from(&self, from: Offset) {
        (self.orphans_from).update(|known| Some(known.map_or(from, |it| it.min(from))));
    }
}

/// Returns a random part of `time`, so that partitions do not act together.
fn share_of(core: &Core, time: Duration) -> Duration {
    time.mul_f64((core.reactor().random() % 1024) as f64 / 1024.0)
}

/// Returns the pause after `failure_count` failures in a row.
pub(super) fn backoff(core: &Core, settings: RemoteSettings, failure_count: u32) -> Duration {
    let factor = 1 << failure_count.saturating_sub(1).min(20);
    let pause = (settings.retry_backoff.saturating_mul(factor)).min(settings.retry_backoff_max);
    pause - share_of(core, pause / 5)
}

/// A shard's task. It ends at once on a broker without a store.
pub(in crate::shard) async fn run(core: Rc<Core>) {
    let Some(store) = Tiering::of(&core).store.clone() else {
        return;
    };
    // A node that is only a controller never changes the store, and no broker would admit it.
    if core.reactor().shard() == ShardId(0) && core.cluster_config().is_broker {
        let leasing = standing::keep_lease(Rc::clone(&core), store.clone());
        core.reactor().spawn(leasing).detach();
        let sweeping = sweep::run(Rc::clone(&core), store);
        core.reactor().spawn(sweeping).detach();
    }
    let (mut polled_at, mut held_lease) = (core.reactor().now(), false);
    while !Tiering::of(&core).is_draining.get() {
        let interval = Tiering::of(&core).settings.get().task_interval;
        let cache = &Tiering::of(&core).cache;
        if cache.is_idle() {
            let left = interval.saturating_sub(core.reactor().now().since(polled_at));
            core.reactor()
                .timeout(left, cache.rescheduled.notified())
                .await;
        } else {
            core.reactor().sleep(interval.min(TICK_MAX)).await;
        }
        let now = core.reactor().now();
        cache.expire(now);
        if now.since(polled_at) < interval {
            continue;
        }
        polled_at = now;
        let holds_lease = Tiering::of(&core).node.standing.holds_lease();
        let has_new_lease = !std::mem::replace(&mut held_lease, holds_lease) && holds_lease;
        for replica in core.open_replicas() {
            mark::start_if_due(&core, &replica);
            if let Some(leadership) = Leadership::of(&core, &replica) {
                if has_new_lease {
                    leadership.session.schedule.retry_at.set(now);
                }
                leadership.start_round();
                leadership.start_release();
                leadership.explain_full_disk();
            }
        }
    }
}

impl Leadership {
    /// Starts a round, unless one is running or has failed recently, or the replica is moving.
    pub(super) fn start_round(&self) {
        let schedule = &self.session.schedule;
        if self.core.reactor().now() < schedule.retry_at.get()
            || self.is_leaving()
            || schedule.is_running.replace(true)
        {
            return;
        }
        let this = self.clone();
        let running = async move {
            let outcome = this.round().await;
            this.session.schedule.is_running.set(false);
            this.record(outcome);
            this.session.changed.notify_all();
        };
        self.core.reactor().spawn_background(running).detach();
    }

    async fn round(&self) -> Result<(), Failure> {
        if !self.policy()?.config.is_enabled {
            return self.purge().await;
        }
        let schedule = &self.session.schedule;
        if !Tiering::of(&self.core).node.standing.holds_lease() {
            self.session.close();
        }
        if self.session.claim().is_none() {
            self.open_and_suspect().await?;
        }
        // A store that rejects deletions still takes uploads, and the reverse.
        let mut outcome = Ok(());
        loop {
            if outcome.is_ok() {
                outcome = self.expire().await.and(self.collect().await);
            }
            let repaired = self.repair().await;
            for failure in [&outcome, &repaired]
                .into_iter()
                .filter_map(|it| it.as_ref().err())
            {
                self.session.close_if_fenced(failure);
            }
            if self.session.claim().is_none() || self.is_leaving() {
                return outcome.and(repaired);
            }
            let uploaded = self.upload().await;
            if let (Err(_), Some(manifest)) = (&uploaded, self.session.manifest()) {
                schedule.suspect_tail(&manifest);
            }
            if !uploaded? {
                return outcome.and(repaired);
            }
            self.start_release();
        }
    }

    /// Opens the session. The previous leader may have been interrupted in an upload or a deletion.
    pub(super) async fn open_and_suspect(&self) -> Result<(), Failure> {
        let forgets_history = self.open().await?;
        let (schedule, claim) = (&self.session.schedule, self.session.claim());
        let (claim, manifest) = (claim.zip(self.session.manifest())).ok_or(Failure::Interrupted)?;
        schedule.has_expired.set(!manifest.segments().is_empty());
        schedule.suspect_tail(&manifest);
        if forgets_history {
            claim.forget_history().await?;
        }
        Ok(())
    }

    /// Applies total retention, and keeps the manifest's description of the topic current.
    async fn expire(&self) -> Result<(), Failure> {
        let (policy, log) = (self.policy()?, self.replica.log());
        let manifest = self.session.confirmed().ok_or(Failure::Interrupted)?;
        let (now, high_watermark) = (self.core.expiry_time(), self.replica.high_watermark());
        let mut blocker = rules::blocker(&manifest, policy.total, now);
        let mut end = manifest.expired_end(policy.total, log.size_from(manifest.end_offset()), now);
        if rules::may_expire_locally(&manifest, end) {
            let limits = (policy.total.age_ms(), policy.total.size);
            let local = log.expiry_under(limits, high_watermark, now).await?;
            end = end.max(local.end);
            blocker = local.blocker;
        }
        blocked_retention::record(&self.core, &self.replica, blocker);
        match rules::next_start(&manifest, end, self.replica.local_start()) {
            Some(end) => self.raise_start(end).await,
            None if !self.describes_topic(&manifest) => self.commit(|_| {}).await,
            None => Ok(()),
        }
    }

    /// Deletes the objects that the manifest does not list, where there may be any.
    pub(super) async fn collect(&self) -> Result<(), Failure> {
        let (session, now) = (&self.session, self.core.reactor().now());
        let schedule = &session.schedule;
        if now >= schedule.full_scan_at.get() {
            let interval = Tiering::of(&self.core).settings.get().orphan_scan_interval;
            schedule.full_scan_at.set(now + interval);
            schedule.orphans_from.set(Some(0));
            schedule.corrupt_segment.take();
        }
        if !schedule.has_expired.get() && schedule.orphans_from.get().is_none() {
            return Ok(());
        }
        if session.is_uncertain() {
            self.commit(|_| {}).await?;
        }
        self.policy()?;
        let (claim, manifest) =
            (session.claim().zip(session.confirmed())).ok_or(Failure::Interrupted)?;
        let is_purging = self.is_purging();
        if !is_purging {
            self.settle_strays(&claim, &manifest).await?;
        }
        if schedule.has_expired.take() {
            let collected = claim.collect(&manifest, is_purging, Scan::Expired);
            let collected = self
                .unless_leaving(collected)
                .await
                .and_then(|it| it.map_err(Failure::from));
            collected.inspect_err(|_| schedule.has_expired.set(true))?;
        }
        if let Some(offset) = schedule.orphans_from.get() {
            let collected = claim.collect(&manifest, is_purging, Scan::From(offset));
            self.unless_leaving(collected).await??;
            schedule.orphans_from.set(None);
        }
        Ok(())
    }

    fn record(&self, outcome: Result<(), Failure>) {
        let (core, schedule) = (&self.core, &self.session.schedule);
        let (partition, store) = (self.replica.log().partition(), self.store.url());
        let error = match outcome {
            Ok(()) => {
                schedule.failure_count.set(0);
                if schedule.failure.take().is_some() {
                    logging::info!(%partition, store, "tiered storage works again");
                }
                return;
            }
            Err(Failure::Interrupted | Failure::Log(LogError::Closed)) => return,
            Err(_) if self.policy().is_err() => return,
            Err(error) => error,
        };
        self.session.close_if_fenced(&error);
        let now = core.reactor().now();
        schedule.failure_count.update(|it| it.saturating_add(1));
        let pause = backoff(
            core,
            Tiering::of(core).settings.get(),
            schedule.failure_count.get(),
        );
        schedule.retry_at.set(now + pause);
        core.metrics().count(Counter::RemoteErrors, 1);
        // These concern one partition and name its remedy, so no other failure may hide them.
        let is_own = matches!(
            error,
            Failure::Blocked(_) | Failure::Held(_) | Failure::Remote(RemoteError::Conflict(_))
        );
        let is_new = is_own && *schedule.failure.borrow() != Some(error.to_string());
        if Tiering::of(core).may_log(Activity::Maintenance, now) || is_new {
            logging::warn!(%partition, store, %error,
                "tiered storage has failed; local segments are kept until the store confirms them");
        }
        schedule.failure.replace(Some(error.to_string()));
    }

    /// Names the store as the cause of a disk that fills up.
    fn explain_full_disk(&self) {
        let (core, log) = (&self.core, self.replica.log());
        if !self.replica.has_history() || !log.is_low_on_space() {
            return;
        }
        let copied_end = self.session.confirmed().map_or(0, |it| it.end_offset());
        let waiting_bytes = log.rolled_size_after(copied_end.max(self.replica.local_start()));
        if waiting_bytes > 0 && Tiering::of(core).may_log(Activity::FullDisk, core.reactor().now())
        {
            let failure = self.session.schedule.failure.borrow();
            let cause = failure.as_deref().unwrap_or("uploads lag, or are paused");
            logging::error!(partition = %log.partition(), directory = %log.directory().display(),
                store = self.store.url(), waiting_bytes, cause,
                "the log directory is low on space, and holds segments that the store has not \
                 confirmed");
        }
    }
}
