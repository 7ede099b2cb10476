//! Looks up offsets by timestamp, on the shard that owns the partitions.

use std::future::Future;
use std::rc::Rc;

use ringlog_protocol::types::{KafkaErrorCode, Offset, Timestamp};
use ringlog_state::partition::{OffsetPlan, OffsetSpec};
use ringlog_storage::log::{Log, TimestampOffset};

use crate::shard::kernel::broken_guarantee::BrokenGuarantee;
use crate::shard::kernel::calls::ReplyTo;
use crate::shard::kernel::core::{Core, Shard};
use crate::shard::kernel::hanging_disk::{HANGS_AFTER, unless_it_hangs};
use crate::shard::kernel::history::HistoryOffset;
use crate::shard::kernel::items::{ListOffsetsItem, ListedOffset};

impl Shard {
    /// Yields one result per item, in order, or `None` if the broker stops.
    pub(crate) fn list_offsets(
        &self,
        items: Vec<ListOffsetsItem>,
    ) -> impl Future<Output = Option<Vec<ListedOffset>>> + use<> {
        self.core.ask_owners(items, |item| item.partition, start)
    }
}

pub(in crate::shard) fn start(
    core: &Rc<Core>,
    to: ReplyTo<Vec<ListedOffset>>,
    items: Vec<ListOffsetsItem>,
) {
    let partitions = items.iter().map(|it| it.partition);
    let delay = core.move_delays().begin_request(partitions);
    let listing = Rc::clone(core);
    let list = async move {
        let _delay = delay;
        // Partitions wait for their histories together, so that a request has one timeout.
        let has_history = |item: &ListOffsetsItem| {
            (listing.replica(&item.partition)).is_some_and(|it| it.has_history())
        };
        let spawn = |item: &ListOffsetsItem| {
            let (core, item) = (Rc::clone(&listing), item.clone());
            (listing.reactor).spawn(async move { list_one(&core, &item).await })
        };
        let tasks: Vec<_> = (items.iter())
            .map(|item| has_history(item).then(|| spawn(item)))
            .collect();
        let mut listed = Vec::with_capacity(items.len());
        for (item, task) in items.iter().zip(tasks) {
            let one = match task {
                Some(task) => task.await,
                None => list_one(&listing, item).await,
            };
            listed.push(one.unwrap_or_else(ListedOffset::failed));
        }
        listing.send_reply(to, listed);
    };
    core.reactor.spawn(list).detach();
}

impl ListOffsetsItem {
    /// Returns what a partition looks up in its history, if it has one.
    fn in_history(&self) -> Option<HistoryOffset> {
        match self.spec {
            OffsetSpec::EarliestPendingUpload => Some(HistoryOffset::EarliestPendingUpload),
            OffsetSpec::LatestTiered => Some(HistoryOffset::LatestTiered),
            OffsetSpec::Earliest => Some(HistoryOffset::Earliest),
            _ => None,
        }
    }
}

async fn list_one(core: &Rc<Core>, item: &ListOffsetsItem) -> Result<ListedOffset, KafkaErrorCode> {
    let replica = core.serving(&item.partition)?;
    let log = replica.log();
    let response = {
        let leader = replica.leader();
        leader.check_leadership(item.current_leader_epoch)?;
        leader.plan_list_offset(item.spec, item.isolation, &log.state())?
    };
    if let Some(wanted) = item.in_history().filter(|_| replica.has_history()) {
        return replica.history().offset(core, &replica, wanted).await;
    }
    let (search, end, not_found) = match response {
        OffsetPlan::Known {
            offset,
            leader_epoch,
        } => {
            let is_old = core.breaks_one_in(BrokenGuarantee::TellsOldEnds, 2);
            return Ok(ListedOffset {
                offset: offset - i64::from(is_old && offset > 0),
                leader_epoch,
                ..ListedOffset::NONE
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
            .search(core, &replica, search, found, item.timeout)
            .await?;
    }
    match found.filter(|found| found.offset < end) {
        Some(found) => Ok(ListedOffset {
            timestamp: found.timestamp,
            offset: found.offset,
            leader_epoch: found.leader_epoch,
            ..ListedOffset::NONE
        }),
        None if not_found.is_error() => Err(not_found),
        None => Ok(ListedOffset::NONE),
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
