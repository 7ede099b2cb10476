//! Runs the rounds of all mirrors, on shard 0 of the active broker with the lowest ID. Each mirror
//! has its own task, so a slow source delays no other.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_lite::future;
use ringlog_client::client::Connection;
use ringlog_controller::{MirrorChange, MirrorRejection, MirrorStep, SealedMirror};
use ringlog_io::Notify;
use ringlog_protocol::mirror::{BrokerReport, SupervisorReport};
use ringlog_protocol::types::{CopyState, MirrorPhase, Monotonic, NodeId};
use ringlog_state::metadata::MirrorImage;

use super::commands::change_mirror;
use super::copy::copy_statuses;
use super::restore;
use super::round::{Followed, Problems, Round};
use super::rules::Statuses;
use super::source::{Source, SourceError};
use crate::shard::kernel::core::{Core, Shard};
use crate::shard::kernel::features::Feature;

/// The default pause between two rounds.
const SYNC_INTERVAL: Duration = Duration::from_secs(2);

/// The first pause between attempts to finish a promotion. It doubles up to [`SYNC_INTERVAL`].
const PROMOTION_PAUSE: Duration = Duration::from_millis(20);

/// The least time between two warnings about one mirror.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// Every shard has one, but only shard 0 uses more than `links`.
#[derive(Default)]
pub(in crate::shard) struct Supervisor {
    /// Notified when an image is published, and when a task ends.
    changed: Notify,
    pub(super) links: RefCell<BTreeMap<NodeId, Connection>>,
    /// The mirrors that have a task.
    tasks: RefCell<BTreeMap<Arc<str>, Progress>>,
}

impl Feature for Supervisor {
    fn image_published(&self) {
        self.changed.notify_all();
    }
}

#[derive(Default)]
struct Progress {
    report: SupervisorReport,
    offsets_copied_at: Option<Monotonic>,
    warn_at: Monotonic,
}

pub(in crate::shard) async fn run(shard: Shard, cluster_id: Arc<str>) {
    let (core, state) = (&shard.core, Supervisor::of(&shard.core));
    let mut has_recorded_origin = false;
    while !core.is_closing() {
        let changed = state.changed.notified();
        let image = core.published_image();
        for mirror in image.mirrors().filter(|it| supervises(core, it)) {
            if !state.tasks.borrow().contains_key(&mirror.name) {
                state
                    .tasks
                    .borrow_mut()
                    .insert(Arc::clone(&mirror.name), Progress::default());
                let task = supervise(shard.clone(), Arc::clone(&cluster_id), mirror.clone());
                core.reactor().spawn(task).detach();
            }
        }
        let has_mirrors = image.mirrors().len() > 0;
        drop(image);
        if has_mirrors && !has_recorded_origin {
            has_recorded_origin = restore::record_origin(core).await;
        }
        changed.await;
    }
}

async fn supervise(shard: Shard, cluster_id: Arc<str>, mirror: MirrorImage) {
    let (core, state) = (&shard.core, Supervisor::of(&shard.core));
    let superseded = async {
        while supervises(core, &mirror) {
            state.changed.notified().await;
        }
    };
    match Followed::new(&shard, &cluster_id, &mirror) {
        Ok(followed) => future::or(superseded, followed.run_rounds()).await,
        Err(error) => {
            record_round(core, &mirror, Err(error));
            superseded.await;
        }
    }
    state.tasks.borrow_mut().remove(&mirror.name);
    state.changed.notify_all();
}

impl Followed {
    async fn run_rounds(&self) {
        let (core, mirror) = (&self.shard.core, &self.mirror);
        let interval = mirror
            .spec
            .sync_interval_ms
            .map_or(SYNC_INTERVAL, Duration::from_millis);
        let (mut source, mut pause) = (None, PROMOTION_PAUSE);
        loop {
            if mirror.phase == MirrorPhase::Running {
                let outcome = self.run_round(&mut source, None).await;
                record_round(core, mirror, outcome.map(|it| it.0).map_err(Into::into));
                if mirror.is_restored && self.all_in(CopyState::Copying).await.is_ok() {
                    // The next round repeats it after a failure.
                    self.submit(MirrorStep::ConfirmCopies).await.ok();
                }
                core.reactor().sleep(interval).await;
            } else {
                core.reactor().sleep(pause).await;
                record_round(core, mirror, self.finish_promotion(&mut source).await);
                pause = (pause * 2).min(SYNC_INTERVAL);
            }
        }
    }

    /// Also returns what a promotion needs of the source. A failure leaves `kept` empty, so that
    /// the next round starts from the bootstrap servers and the current properties.
    async fn run_round(
        &self,
        kept: &mut Option<Source>,
        sealed: Option<&Statuses>,
    ) -> Result<(SupervisorReport, SealedMirror), SourceError> {
        let source = match kept.take() {
            Some(source) => source,
            None => self.connect().await?,
        };
        let mut round = Round::begin(self, &source).await?;
        let mut found = SealedMirror {
            source_epoch: round.listing.highest_epoch(),
            ..SealedMirror::default()
        };
        if let Some(sealed) = sealed {
            found.commits = round.verify_unchanged(sealed).await?;
        } else {
            let topics = round.follow_offsets().await;
            round.follow_metadata(&topics).await;
        }
        let report = round.report;
        *kept = source.is_intact().then_some(source);
        Ok((report, found))
    }

    async fn finish_promotion(
        &self,
        source: &mut Option<Source>,
    ) -> Result<SupervisorReport, MirrorRejection> {
        let sealed = self.all_in(CopyState::Sealed).await?;
        let (mut report, mut found) = (SupervisorReport::default(), SealedMirror::default());
        if self.mirror.verified_end_sum.is_some() {
            (report, found) = self
                .run_round(source, Some(&sealed))
                .await
                .map_err(|error| {
                    let remedy = "if the source is gone, run `mirror promote --force`";
                    MirrorRejection::not_ready(format!("{error}; {remedy}"))
                })?;
        }
        if report.problems.is_empty() {
            let epochs = sealed.values().map(|(_, status)| status.source_epoch);
            found.source_epoch = epochs.fold(found.source_epoch, Ord::max);
            found.ends = sealed.values().map(|(of, it)| (*of, it.end)).collect();
            self.submit(MirrorStep::FinishPromotion(found)).await?;
        }
        Ok(report)
    }
}

fn supervises(core: &Core, mirror: &MirrorImage) -> bool {
    let image = core.published_image();
    let first = image
        .brokers()
        .map(|it| it.node_id)
        .find(|it| image.is_active(*it));
    (!core.is_cluster() || first == Some(core.config().node_id))
        && !core.is_closing()
        && matches!(mirror.phase, MirrorPhase::Running | MirrorPhase::Promoting)
        && image.mirror(&mirror.name) == Some(mirror)
}

fn record_round(
    core: &Core,
    mirror: &MirrorImage,
    outcome: Result<SupervisorReport, MirrorRejection>,
) {
    let mut failed = SupervisorReport::default();
    let mut report = failed.check(outcome).unwrap_or(failed);
    report.mirror_epoch = mirror.epoch;
    let (now, mut tasks) = (
        core.reactor().now(),
        Supervisor::of(core).tasks.borrow_mut(),
    );
    let progress = tasks.get_mut(&mirror.name).expect("the task has an entry");
    if report.offsets_age_ms.is_some() {
        progress.offsets_copied_at = Some(now);
    }
    let lasting = report
        .problems
        .iter()
        .find(|it| progress.report.problems.contains(it));
    let is_expected = mirror.phase == MirrorPhase::Promoting && !report.needs_force;
    if let Some(problem) = lasting.filter(|_| now >= progress.warn_at && !is_expected) {
        logging::warn!(mirror = %mirror.name, ?problem, "a mirror cannot follow its source");
        progress.warn_at = now + WARNING_INTERVAL;
    }
    progress.report = report;
}

/// Returns this shard's part of the broker's report.
pub(in crate::shard) fn mirror_report(core: &Rc<Core>) -> BrokerReport {
    let tasks = Supervisor::of(core).tasks.borrow();
    let mirrors = tasks.iter().map(|(name, progress)| {
        let age = progress
            .offsets_copied_at
            .map(|it| core.reactor().now().since(it));
        let mut report = progress.report.clone();
        report.offsets_age_ms = age.map(|it| it.as_millis() as u64);
        (name.to_string(), report)
    });
    BrokerReport {
        partitions: copy_statuses(core),
        mirrors: mirrors.collect(),
    }
}

/// Ends the tasks at shutdown. A single node must finish their changes before its logs close.
pub(in crate::shard) async fn stop_supervising(core: &Rc<Core>) {
    assert!(core.is_closing());
    Supervisor::of(core).changed.notify_all();
    if !core.is_cluster() && core.published_image().mirrors().len() > 0 {
        let _ = change_mirror(core, "", MirrorChange::Barrier).await;
    }
}
