//! Offsets by time, on the shard that owns the partitions.

use std::future::Future;
use std::rc::Rc;

use crate::log::{Log, TimestampOffset};
use crate::partition::OffsetAnswer;
use crate::shard::broken_promise::BrokenPromise;
use crate::shard::core::{Core, ReplyTo, Shard};
use crate::shard::hanging_disk::{HANGS_AFTER, unless_it_hangs};
use crate::shard::message::{ListOffsetsItem, ListedOffset, Reply, Request};
use crate::types::{ErrorCode, Offset, Timestamp};

impl Shard {
    /// One answer an item, in their order. `None` when the broker stops.
    pub fn list_offsets(
        &self,
        items: Vec<ListOffsetsItem>,
    ) -> impl Future<Output = Option<Vec<ListedOffset>>> + use<> {
        self.core.ask_owners(
            items,
            |item| item.partition,
            |items| Request::ListOffsets { items },
            |reply| match reply {
                Reply::ListOffsets(listed) => Some(listed),
                _ => None,
            },
        )
    }
}

pub(in crate::shard) fn start(core: &Rc<Core>, to: ReplyTo, items: Vec<ListOffsetsItem>) {
    let listing = Rc::clone(core);
    let list = async move {
        let mut listed = Vec::with_capacity(items.len());
        for item in &items {
            listed.push(
                list_one(&listing, item)
                    .await
                    .unwrap_or_else(ListedOffset::failed),
            );
        }
        listing.answer(to, Reply::ListOffsets(listed));
    };
    core.reactor.spawn(list).detach();
}

async fn list_one(core: &Core, item: &ListOffsetsItem) -> Result<ListedOffset, ErrorCode> {
    let replica = core.serving(&item.partition)?;
    let log = replica.log();
    let answer = {
        let leader = replica.leader();
        leader.check_serving(item.current_leader_epoch)?;
        leader.list_offset(item.spec, item.isolation, &log.state())?
    };
    let (search, end, not_found) = match answer {
        OffsetAnswer::Known {
            offset,
            leader_epoch,
        } => {
            let is_old = core.breaks_one_in(BrokenPromise::TellsOldEnds, 2);
            return Ok(ListedOffset {
                offset: offset - i64::from(is_old && offset > 0),
                leader_epoch,
                ..ListedOffset::NONE
            });
        }
        OffsetAnswer::SearchTimestamp {
            timestamp,
            end,
            not_found,
        } => (Some(timestamp), end, not_found),
        OffsetAnswer::SearchMaxTimestamp { end, not_found } => (None, end, not_found),
    };
    // As in Kafka, there is no result while the record with the highest timestamp is unstable.
    let searched_end = match search {
        Some(_) => end,
        None => end.max(replica.high_watermark()),
    };
    let found = look_up(core, log, search, searched_end).await?;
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

/// The first record below `end` that is not earlier than a time; without one, the latest record.
/// REQUEST_TIMED_OUT where the disk hangs, as from Kafka when its tiered storage is late
/// (KIP-1075): clients ask again, and have the offsets of other partitions.
async fn look_up(
    core: &Core,
    log: &Log,
    timestamp: Option<Timestamp>,
    end: Offset,
) -> Result<Option<TimestampOffset>, ErrorCode> {
    if !log.may_read_cold(HANGS_AFTER) {
        return Err(ErrorCode::RequestTimedOut);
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
    found.ok_or(ErrorCode::RequestTimedOut)?.map_err(|error| {
        tracing::warn!(partition = %log.partition(), %error, "failed to look up an offset");
        core.report_unreadable(&error);
        error.error_code()
    })
}
