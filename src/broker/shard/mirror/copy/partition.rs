//! The copy of one partition during one leader epoch. It holds its replica only during an
//! operation, so the replica can move to another shard.

use std::cell::{Cell, RefCell, RefMut};
use std::collections::VecDeque;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringlog_client::client::{Backoff, ClientError};
use ringlog_io::Task;
use ringlog_protocol::batch::{BatchHeader, NO_LEADER_EPOCH, NO_TIMESTAMP, empty_batch};
use ringlog_protocol::messages::fetch_response::PartitionData;
use ringlog_protocol::types::{
    CopyState, CopyStatus, KafkaErrorCode, LeaderEpoch, MirrorPhase, MirrorStop, Monotonic, Offset,
    Timestamp, TopicId, TopicIdPartition, TopicPartition,
};
use ringlog_state::metadata::{MetadataImage, MirrorImage, MirroredTopic};
use ringlog_state::partition::{CopyFault, CopyStep, GapPolicy, MirrorCursor, SourceFetch};
use ringlog_storage::log::ReplicateError;

use super::registry::Copies;
use crate::shard::kernel::budgets::CATCH_UP_SIZE_MAX;
use crate::shard::kernel::core::Core;
use crate::shard::kernel::features::Feature;
use crate::shard::kernel::replicas::replica::Replica;
use crate::shard::kernel::replication::BrokenReplication;
use crate::shard::mirror::round::REPORTED_MAX;
use crate::shard::mirror::source::SourceError;

/// A partition does not fetch while its share of these bytes awaits the high watermark.
const UNCOMMITTED_SIZE_MAX: usize = CATCH_UP_SIZE_MAX;

const RETRY_PAUSE_MIN: Duration = Duration::from_millis(100);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(3);

/// The setback that is logged. Earlier ones are usual when a leader changes.
const LOGGED_ATTEMPT: u32 = 5;

/// A long poll confirms an idle partition about this late, which is no lag.
const LAG_MS_MIN: u64 = 1500;

/// Why a partition leaves its link.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(super) enum Setback {
    #[error("{0}")]
    Stop(#[from] MirrorStop),
    #[error("{0}")]
    Retry(String),
}

impl Setback {
    pub(super) fn retry(reason: impl ToString) -> Setback {
        Setback::Retry(reason.to_string())
    }
}

impl From<KafkaErrorCode> for Setback {
    fn from(error: KafkaErrorCode) -> Setback {
        Setback::Retry(format!("the source responds with {error}"))
    }
}

impl From<ClientError> for Setback {
    fn from(error: ClientError) -> Setback {
        Setback::retry(error)
    }
}

impl From<SourceError> for Setback {
    fn from(error: SourceError) -> Setback {
        Setback::retry(error)
    }
}

impl From<CopyFault> for Setback {
    fn from(fault: CopyFault) -> Setback {
        match fault {
            CopyFault::Stop(stop) => stop.into(),
            fault => Setback::retry(fault),
        }
    }
}

pub(super) struct PartitionCopy {
    pub(super) id: TopicIdPartition,
    pub(super) name: TopicPartition,
    pub(super) mirror: Arc<str>,
    pub(super) source_topic_id: TopicId,
    pub(super) created_at: Timestamp,
    replica: Weak<Replica>,
    leader_epoch: LeaderEpoch,
    /// `None` until the last batch has been read from the log.
    pub(super) cursor: RefCell<Option<MirrorCursor>>,
    /// The metadata has had this partition's stop. The copy ends when that is cleared.
    pub(super) is_stop_stored: Cell<bool>,
    pub(super) is_in_upkeep: Cell<bool>,
    pub(super) is_appending: Cell<bool>,
    /// When to try again to raise the log start offset.
    pub(super) raise_at: Cell<Option<Monotonic>>,
    setback: RefCell<Option<Setback>>,
    /// When to look for the source's leader; `None` while a link fetches without a setback.
    retry_at: Cell<Option<Monotonic>>,
    backoff: RefCell<Backoff>,
    is_linked: Cell<bool>,
    is_retired: Cell<bool>,
    source_epoch: Cell<LeaderEpoch>,
    /// The end offset and size of each append above the high watermark.
    uncommitted: RefCell<VecDeque<(Offset, usize)>>,
}

impl PartitionCopy {
    pub(super) fn new(replica: &Rc<Replica>, topic: &MirroredTopic) -> PartitionCopy {
        let stop = topic.stops.get(&replica.partition().partition).copied();
        PartitionCopy {
            id: replica.partition(),
            name: replica.log().partition().clone(),
            mirror: Arc::clone(&topic.mirror),
            source_topic_id: topic.source_topic_id,
            created_at: topic.created_at,
            replica: Rc::downgrade(replica),
            leader_epoch: replica.leader().leader_epoch(),
            cursor: RefCell::default(),
            is_stop_stored: Cell::new(stop.is_some()),
            is_in_upkeep: Cell::new(false),
            is_appending: Cell::new(false),
            raise_at: Cell::new(None),
            setback: RefCell::new(stop.map(Setback::Stop)),
            retry_at: Cell::new(None),
            backoff: RefCell::new(Backoff::new(RETRY_PAUSE_MIN, RETRY_PAUSE_MAX)),
            is_linked: Cell::new(false),
            is_retired: Cell::new(false),
            source_epoch: Cell::new(NO_LEADER_EPOCH),
            uncommitted: RefCell::default(),
        }
    }

    /// Returns the replica while it leads on this shard in the copy's epoch.
    pub(super) fn leader(&self) -> Option<Rc<Replica>> {
        let replica = self.replica.upgrade().filter(|_| !self.is_retired.get())?;
        let leads = replica.leader().check_leadership(self.leader_epoch).is_ok();
        (leads && !replica.log().is_closed()).then_some(replica)
    }

    /// Adopts a stored stop, and returns whether the copy goes on.
    pub(super) fn is_current(&self, image: &MetadataImage) -> bool {
        let topic = image.mirrored_topic(self.id.topic_id);
        let Some(topic) = topic.filter(|it| it.mirror == self.mirror) else {
            return false;
        };
        let stop = topic.stops.get(&self.id.partition);
        if let Some(&stop) = stop {
            self.setback.replace(Some(stop.into()));
            self.is_stop_stored.set(true);
        }
        // After a restore, a local transaction's marker can extend the log.
        let is_busy = self.is_appending.get() || self.is_in_upkeep.get();
        let end = self
            .cursor
            .borrow()
            .as_ref()
            .filter(|_| !is_busy)
            .map(MirrorCursor::end);
        let is_at_end =
            |it: Rc<Replica>| end.is_none_or(|end| end == it.log().state().log_end_offset);
        self.leader().is_some_and(is_at_end) && stop.is_some() == self.is_stop_stored.get()
    }

    pub(super) fn retire(&self) {
        self.is_retired.set(true);
    }

    pub(super) fn phase(&self, core: &Core) -> Option<MirrorPhase> {
        Some(core.image().mirror_of(self.id.topic_id)?.phase)
    }

    pub(super) fn is_restored(&self, core: &Core) -> bool {
        core.image()
            .mirror_of(self.id.topic_id)
            .is_some_and(|it| it.is_restored)
    }

    /// Returns the stop that lasts until `mirror resume`.
    pub(super) fn lasting_stop(&self) -> Option<MirrorStop> {
        match *self.setback.borrow() {
            Some(Setback::Stop(stop)) if stop.is_stored() => Some(stop),
            _ => None,
        }
    }

    pub(super) fn needs_link(&self, now: Monotonic) -> bool {
        !self.is_linked.get()
            && !self.is_retired.get()
            && !self.is_appending.get()
            && self.cursor.borrow().is_some()
            && self.retry_at.get() <= Some(now)
            && self.lasting_stop().is_none()
    }

    pub(super) fn link(&self, source_epoch: LeaderEpoch, mirror: &MirrorImage) {
        let start = self.leader().and_then(|it| it.readable_start());
        let has_records = start < Some(self.cursor().end());
        self.cursor()
            .set_needs_proof(mirror.needs_proof(self.id) && has_records);
        self.cursor()
            .set_wanted_start(mirror.start_offset(self.source_topic_id, self.id.partition));
        self.is_linked.set(true);
        self.retry_at.set(None);
        self.source_epoch.update(|it| it.max(source_epoch));
        self.cursor().reconnected();
    }

    pub(super) fn must_unlink(&self) -> bool {
        self.is_retired.get() || self.retry_at.get().is_some() || self.lasting_stop().is_some()
    }

    pub(super) fn unlink(&self) {
        self.is_linked.set(false);
    }

    pub(super) fn set_back(&self, core: &Core, setback: Setback) {
        if self.lasting_stop().is_some() {
            return;
        }
        if core.breaks_replication(BrokenReplication::MirrorTrustsSource)
            && setback == MirrorStop::Truncated.into()
        {
            let end = self.cursor().end();
            *self.cursor() = MirrorCursor::new(end, None, self.created_at, 0);
            return self.set_back(core, Setback::retry(setback));
        }
        let mut backoff = self.backoff.borrow_mut();
        self.retry_at
            .set(Some(core.reactor().now() + backoff.next(core.reactor())));
        let (mirror, partition) = (&self.mirror, &self.name);
        let remedy = match setback {
            Setback::Stop(stop) => Some(stop.remedy(self.is_restored(core))),
            Setback::Retry(_) => None,
        };
        if matches!(setback, Setback::Stop(stop) if stop.is_stored()) {
            logging::error!(%mirror, %partition, remedy, "stopped copying: {setback}");
        } else if backoff.attempts() == LOGGED_ATTEMPT {
            logging::warn!(%mirror, %partition, remedy, "cannot copy: {setback}");
        }
        self.setback.replace(Some(setback));
    }

    pub(super) fn cursor(&self) -> RefMut<'_, MirrorCursor> {
        RefMut::map(self.cursor.borrow_mut(), |it| {
            it.as_mut().expect("the cursor is loaded")
        })
    }

    /// Returns the fetch offset and the last fetched epoch, unless the partition is held back.
    pub(super) fn next_fetch(&self, core: &Core) -> Option<(Offset, LeaderEpoch)> {
        let replica = self.leader().filter(|it| it.takes_copies(core))?;
        let (mut uncommitted, committed) =
            (self.uncommitted.borrow_mut(), replica.high_watermark());
        while uncommitted.pop_front_if(|it| it.0 <= committed).is_some() {}
        let share = UNCOMMITTED_SIZE_MAX / Copies::of(core).partitions.borrow().len().max(1);
        // Producers are rejected at the whole of the request memory.
        let unwritten_max =
            core.config().shard_request_memory_bytes * core.reactor().shard_count() / 4;
        let is_ready = !self.is_appending.get()
            && !replica.leader().is_under_min_isr()
            && uncommitted.iter().map(|it| it.1).sum::<usize>() <= share
            && replica.log().unwritten_bytes_of_directory() <= unwritten_max as u64;
        is_ready.then(|| self.cursor().position())
    }

    pub(super) fn out_of_range(&self, core: &Core, source_start: Offset) {
        let outcome = self
            .cursor()
            .out_of_range(source_start, core.reactor().now());
        if outcome == Err(MirrorStop::RecordsExpired.into()) && self.may_skip(&core.image()) {
            self.cursor().skip_to_start(source_start);
        } else if let Err(fault) = outcome {
            self.set_back(core, fault.into());
        }
    }

    /// The source has responded without an error.
    pub(super) fn confirmed(&self, sent_at: Timestamp) {
        let mut cursor = self.cursor();
        cursor.confirmed(sent_at);
        if cursor.is_compared() && self.setback.take().is_some() {
            self.backoff.borrow_mut().reset();
        }
    }

    /// Returns the task that appends the response's new batches, if it has any.
    pub(super) fn fetched(
        self: &Rc<Self>,
        core: &Rc<Core>,
        data: PartitionData,
        sent_at: Timestamp,
    ) -> Option<Task<()>> {
        let mut records = data.records.unwrap_or_default();
        if let Some(fault) = Copies::of(core).node.source_fault {
            records = fault(&records);
        }
        let fetch = SourceFetch {
            records: &records,
            high_watermark: data.high_watermark,
            log_start_offset: data.log_start_offset,
            diverging_end: Some(data.diverging_epoch.end_offset).filter(|&it| it >= 0),
        };
        let step = self.cursor().fetched(fetch, self.gap_policy(core));
        let step = step.map_err(|it| self.set_back(core, it.into())).ok();
        let step = step.filter(|it| *it != CopyStep::FetchAgain)?;
        self.is_appending.set(true);
        let (copy, task_core) = (Rc::clone(self), Rc::clone(core));
        Some(core.reactor().spawn(async move {
            if let Err(setback) = copy.take_step(&task_core, step, records, sent_at).await {
                copy.set_back(&task_core, setback);
            }
            copy.is_appending.set(false);
        }))
    }

    async fn take_step(
        &self,
        core: &Rc<Core>,
        step: CopyStep,
        records: Bytes,
        sent_at: Timestamp,
    ) -> Result<(), Setback> {
        let (records, last) = match step {
            CopyStep::FetchAgain => return Ok(()),
            CopyStep::Restart(next) => return Box::pin(self.restart_at(core, next, sent_at)).await,
            CopyStep::Append(range, last) => (records.slice(range), last),
            CopyStep::SkipTo(end) => {
                let batch = empty_batch(end - 1, NO_LEADER_EPOCH, NO_TIMESTAMP);
                let header = BatchHeader::parse(&batch).map_err(Setback::retry)?;
                (Bytes::copy_from_slice(&batch), header)
            }
        };
        self.append(core, MirrorPhase::Running, records, last, sent_at)
            .await
    }

    fn gap_policy(&self, core: &Core) -> Option<GapPolicy> {
        let topic = core
            .topic_config(self.id.topic_id)
            .filter(|it| it.cleanup_policy.compact)?;
        let now = core.reactor().wall_clock();
        Some(GapPolicy {
            expired_before: now.saturating_sub(topic.compaction.delete_retention_ms),
            accepted_at: core.image().mirror(&self.mirror)?.gaps_accepted_at,
        })
    }

    /// Appends `records`, which end with `last`, if the mirror is still in `phase`.
    pub(super) async fn append(
        &self,
        core: &Core,
        phase: MirrorPhase,
        records: Bytes,
        last: BatchHeader,
        sent_at: Timestamp,
    ) -> Result<(), Setback> {
        let leader = || {
            self.leader()
                .filter(|it| it.takes_copies(core) && self.phase(core) == Some(phase))
        };
        let busy = || Setback::retry("the partition is moving or changing its state");
        let replica = leader().ok_or_else(busy)?;
        let (log, size, end) = (replica.log(), records.len(), self.cursor().end());
        // As in any transaction, markers may use the disk's reserve.
        if phase == MirrorPhase::Running && !log.admit(size) {
            return Err(Setback::retry("the log directory's disk is full"));
        }
        let now = core.reactor().recent_wall_clock();
        let is_wanted = || leader().is_some();
        match log
            .append_mirrored(records, (end, self.leader_epoch), now, is_wanted)
            .await
        {
            Ok(()) => {}
            Err(ReplicateError::Changed) => return Err(busy()),
            Err(error) => return Err(Setback::retry(error)),
        }
        core.record_work();
        replica.outgoing_lanes.wake();
        replica
            .traffic
            .add_in(size, (last.next_offset() - end).unsigned_abs());
        self.uncommitted
            .borrow_mut()
            .push_back((last.next_offset(), size));
        self.cursor().appended(last, sent_at);
        Ok(())
    }

    pub(super) fn status(&self, core: &Core) -> Option<CopyStatus> {
        let (replica, cursor) = (self.leader()?, self.cursor.borrow());
        let (cursor, end) = (cursor.as_ref(), replica.high_watermark());
        let is_committed = replica
            .leader()
            .do_all_end_at(replica.log().state().log_end_offset);
        let state = match (self.phase(core)?, self.setback.borrow().clone()) {
            (MirrorPhase::Promoting, _) if self.is_sealed(core, &replica) && is_committed => {
                CopyState::Sealed
            }
            (MirrorPhase::Promoting | MirrorPhase::Promoted, _) => CopyState::Sealing,
            // `mirror resume` clears only what is stored, so it must not be invited earlier.
            (_, Some(Setback::Stop(stop))) if !stop.is_stored() || self.is_stop_stored.get() => {
                CopyState::Stopped(stop)
            }
            (MirrorPhase::Paused, _) => CopyState::Paused,
            _ if replica.leader().is_under_min_isr() => {
                CopyState::Retrying("the partition has too few in-sync replicas here".into())
            }
            (_, Some(Setback::Stop(stop))) => CopyState::Retrying(stop.to_string()),
            (_, Some(Setback::Retry(reason))) => CopyState::Retrying(reason),
            // An operator who has seen a complete copy can rely on it not to skip.
            _ if self.has_just_caught_up(&core.image()) => CopyState::Starting,
            _ if self.is_linked.get() && cursor.is_some_and(MirrorCursor::is_compared) => {
                CopyState::Copying
            }
            _ => CopyState::Starting,
        };
        let source_end = cursor.and_then(MirrorCursor::source_end);
        let complete_at = cursor.map_or(self.created_at, MirrorCursor::complete_at);
        let lag_ms = u64::try_from(core.reactor().wall_clock() - complete_at).unwrap_or(0);
        let log = replica.log().state();
        let open = log.producers.transactions.open_producer_ids();
        Some(CopyStatus {
            state,
            end,
            source_end,
            source_epoch: self.source_epoch.get(),
            lag_ms: if lag_ms < LAG_MS_MIN { 0 } else { lag_ms },
            open_transaction_count: log.producers.transactions.open_count(),
            open_producer_ids: open.take(REPORTED_MAX).collect(),
        })
    }
}
