//! Looks up offsets by timestamp, on the shard that owns the partitions.

use std::future::Future;
use std::rc::Rc;
use std::time::Duration;

use ringlog_base::types::{KafkaErrorCode, Offset, Timestamp};
use ringlog_machines::partition::{OffsetPlan, OffsetSpec};
use ringlog_storage::log::{Log, TimestampOffset};

use crate::shard::kernel::broken_promise::BrokenPromise;
use crate::shard::kernel::calls::ReplyTo;
use crate::shard::kernel::core::{Core, Shard};
use crate::shard::kernel::hanging_disk::{HANGS_AFTER, unless_it_hangs};
use crate::shard::kernel::history::HistoryOffset;
use crate::shard::kernel::items::{ListOffsetsItem, OffsetResult};

/// A lookup of one partition. The public [`OffsetSpec`] cannot gain a variant for KIP-1023.
#[derive(Clone, Debug)]
pub(crate) struct OffsetQuery {
    pub(crate) item: ListOffsetsItem,
    /// In place of the latest tiered offset, it asks for the first one that awaits its upload.
    pub(crate) is_pending_upload: bool,
    /// The client's limit for a search in the object store.
    pub(crate) timeout: Option<Duration>,
}

impl Shard {
    /// Yields one result per item, in order, or `None` if the broker stops.
    pub(crate) fn look_up_offsets(
        &self,
        items: Vec<ListOffsetsItem>,
    ) -> impl Future<Output = Option<Vec<OffsetResult>>> + use<> {
        let query = |item| OffsetQuery {
            item,
            is_pending_upload: false,
            timeout: None,
        };
        self.query_offsets(items.into_iter().map(query).collect())
    }

    /// Like [`Shard::look_up_offsets`].
    pub(crate) fn query_offsets(
        &self,
        queries: Vec<OffsetQuery>,
    ) -> impl Future<Output = Option<Vec<OffsetResult>>> + use<> {
        self.core
            .ask_owners(queries, |query| query.item.partition, start)
    }
}

pub(in crate::shard) fn start(
    core: &Rc<Core>,
    to: ReplyTo<Vec<OffsetResult>>,
    queries: Vec<OffsetQuery>,
) {
    let partitions = queries.iter().map(|it| it.item.partition);
    let delay = core.move_delays().begin_request(partitions);
    let listing = Rc::clone(core);
    let list = async move {
        let _delay = delay;
        // Partitions wait for their histories together, so that a request has one timeout.
        let has_history = |query: &OffsetQuery| {
            (listing.replica(&query.item.partition)).is_some_and(|it| it.has_history())
        };
        let spawn = |query: &OffsetQuery| {
            let (core, query) = (Rc::clone(&listing), query.clone());
            (listing.reactor).spawn(async move { list_one(&core, &query).await })
        };
        let tasks: Vec<_> = (queries.iter())
            .map(|query| has_history(query).then(|| spawn(query)))
            .collect();
        let mut listed = Vec::with_capacity(queries.len());
        for (query, task) in queries.iter().zip(tasks) {
            let one = match task {
                Some(task) => task.await,
                None => list_one(&listing, query).await,
            };
            listed.push(one.unwrap_or_else(OffsetResult::failed));
        }
        listing.answer(to, listed);
    };
    core.reactor.spawn(list).detach();
}

impl OffsetQuery {
    /// Returns what a partition looks up in its history, if it has one.
    fn in_history(&self) -> Option<HistoryOffset> {
        match self.item.spec {
            _ if self.is_pending_upload => Some(HistoryOffset::EarliestPendingUpload),
            OffsetSpec::LatestTiered => Some(HistoryOffset::LatestTiered),
            OffsetSpec::Earliest => Some(HistoryOffset::Earliest),
            _ => None,
        }
    }
}

async fn list_one(core: &Rc<Core>, query: &OffsetQuery) -> Result<OffsetResult, KafkaErrorCode> {
    let item = &query.item;
    let replica = core.serving(&item.partition)?;
    let log = replica.log();
    let answer = {
        let leader = replica.leader();
        leader.check_leadership(item.current_leader_epoch)?;
        leader.plan_list_offset(item.spec, item.isolation, &log.state())?
    };
    if let Some(wanted) = query.in_history().filter(|_| replica.has_history()) {
        return replica.history().offset(core, &replica, wanted).await;
    }
    let (search, end, not_found) = match answer {
        OffsetPlan::Known {
            offset,
            leader_epoch,
        } => {
            let is_old = core.breaks_one_in(BrokenPromise::TellsOldEnds, 2);
            return Ok(OffsetResult {
                offset: offset - i64::from(is_old && offset > 0),
                leader_epoch,
                ..OffsetResult::NONE
            });
        }
        OffsetPlan::SearchTimestamp {
            timestamp,
            end,
            not_found,
        } => (Some(timestamp), end, not_found),
        OffsetPlan::SearchMaxTimestamp { end, not_found } => (None, end, not_found),
    };
    // As in Kafka, there is no result while the record with the highest timestamp is unstable.
    let searched_end = match search {
        Some(_) => end,
        None => end.max(replica.high_watermark()),
    };
    let mut found = look_up(core, log, search, searched_end).await?;
    if replica.has_history() {
        found = replica
            .history()
            .search(core, &replica, search, found, query.timeout)
            .await?;
    }
    match found.filter(|found| found.offset < end) {
        Some(found) => Ok(OffsetResult {
            timestamp: found.timestamp,
            offset: found.offset,
            leader_epoch: found.leader_epoch,
            ..OffsetResult::NONE
        }),
        None if not_found.is_error() => Err(not_found),
        None => Ok(OffsetResult::NONE),
    }
}

/// Returns the first record below `end` at or after `timestamp`, or without one, the record with
/// the largest timestamp. Fails with REQUEST_TIMED_OUT if the disk hangs, as Kafka does for slow
/// tiered storage (KIP-1075): clients retry, and still get the offsets of other partitions.
async fn look_up(
    core: &Core,
    log: &Log,
    timestamp: Option<Timestamp>,
    end: Offset,
) -> Result<Option<TimestampOffset>, KafkaErrorCode> {
    if !log.may_read_cold(HANGS_AFTER) {
        return Err(KafkaErrorCode::REQUEST_TIMED_OUT);
    }
    let searched = log.clone();
    let search = core.reactor.spawn(async move {
        match timestamp {
            Some(timestamp) => searched.offset_for_timestamp(timestamp, end).await,
            None => searched.max_timestamp(end).await,
        }
    });
    let search = (core.reactor.now(), search);
    let found = unless_it_hangs(&core.reactor, log, search).await;
    found
        .ok_or(KafkaErrorCode::REQUEST_TIMED_OUT)?
        .map_err(|error| {
            logging::warn!(partition = %log.partition(), %error, "failed to look up an offset");
            core.report_unreadable(&error);
            error.kafka_code()
        })
}
