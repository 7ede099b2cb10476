//! Finds one page of records, merged from several partitions by timestamp.
//!
//! Each partition keeps its offset order. A search that reaches a limit returns what it has, with
//! a cursor that continues it, so successive pages return every match exactly once.
//!
//! A start time cuts a partition at its first record of that time or later. Earlier records after
//! the cut are backdated. They have a lane of their own, so that they hold back no other records.

use std::collections::{BTreeMap, VecDeque};
use std::ops::{ControlFlow, Range};
use std::time::{Duration, Instant};

use ringlog_client::client::OffsetSpec;
use ringlog_protocol::types::{Offset, PartitionIndex, Timestamp};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use super::cursor::{Cursor, LaneId};
use super::filter::Filter;
use super::reader::Reader;
use super::render::{RENDER_TIME_MAX, Rendered, Renderer};
use crate::cluster::{Fetched, KafkaError, Topic};

/// A page starts no further fetch after this many bytes of matches.
const KEPT_BYTES_MAX: usize = 8 << 20;

/// A backward search reads ranges of at most about this size, over all partitions.
const WINDOW_BYTES_MAX: u64 = 4 << 20;

/// Unless asked to, a search does not look for backdated records in more than about this size.
const BACKDATED_BYTES_MAX: u64 = 128 << 20;

/// Searches that run at once. Others wait.
static TURNS: Semaphore = Semaphore::const_new(4);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Order {
    #[default]
    Newest,
    Oldest,
}

/// Where a search begins. An offset or a time is inclusive in both directions.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum Start {
    /// The end of the log for [`Order::Newest`], otherwise its start.
    #[default]
    Edge,
    Offset(Offset),
    Time(Timestamp),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Search {
    /// `None` means all that have a leader.
    pub(crate) partition: Option<PartitionIndex>,
    pub(crate) order: Order,
    pub(crate) start: Start,
    /// Continues from another page. Partitions that it omits are at `start`.
    pub(crate) cursor: Cursor,
    /// Whether to find the page before the cursor.
    pub(crate) is_previous: bool,
    /// Whether to look for backdated records in a topic of any size.
    pub(crate) is_exhaustive: bool,
    /// Only records at these offsets or later. A live tail passes the previous [`Page::ends`].
    pub(crate) after: Cursor,
    pub(crate) filter: Filter,
    pub(crate) limit: usize,
    /// A page starts no further fetch after this much time.
    pub(crate) time_max: Duration,
}

impl Search {
    /// Returns the order in which the records are read.
    fn direction(&self) -> Order {
        match (self.order, self.is_previous) {
            (Order::Newest, false) | (Order::Oldest, true) => Order::Newest,
            (Order::Oldest, false) | (Order::Newest, true) => Order::Oldest,
        }
    }

    /// Returns `start` as the first offset or time on the newer side of the search's position.
    fn boundary(&self) -> Start {
        let past = i64::from(self.order == Order::Newest);
        match self.start {
            Start::Edge if self.order == Order::Newest => Start::Offset(Offset::MAX),
            Start::Edge => Start::Offset(0),
            Start::Offset(offset) => Start::Offset(offset.saturating_add(past)),
            Start::Time(time) => Start::Time(time.saturating_add(past).max(0)),
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Page {
    pub(crate) records: Vec<Rendered>,
    /// `None` at the end of the search.
    pub(crate) next: Option<Cursor>,
    /// `None` if no record precedes the page.
    pub(crate) previous: Option<Cursor>,
    /// The end offsets when the search began.
    pub(crate) ends: Cursor,
    /// Records examined.
    pub(crate) scanned: u64,
    /// The offsets left in the direction of the search, and thus the most matches.
    pub(crate) remaining: u64,
    /// Whether a limit of time or size ended the page, whose order is then approximate.
    pub(crate) is_paused: bool,
    /// The offsets that were too many to examine for backdated records.
    pub(crate) unexamined: u64,
    /// Partitions that were skipped because they have no leader.
    pub(crate) offline: Vec<PartitionIndex>,
}

/// The search in one partition, among its backdated records or among the others.
struct Lane {
    /// The lane's offsets in both directions.
    log: Range<Offset>,
    /// Where the page begins.
    origin: Offset,
    /// Records from this offset on are backdated if they precede [`Scan::cut_time`].
    cut: Offset,
    /// The offsets that are neither in `matches` nor rejected.
    unread: Range<Offset>,
    /// In the order of reading.
    matches: VecDeque<Rendered>,
    /// The top of `unread`, while a backward search reads it forwards.
    window: Option<Window>,
    window_span: i64,
}

struct Window {
    /// The offset from which `matches` is complete.
    start: Offset,
    position: Offset,
    matches: VecDeque<Rendered>,
}

struct Scan {
    search: Search,
    lanes: BTreeMap<LaneId, Lane>,
    cut_time: Timestamp,
    window_span_max: i64,
    page: Page,
    kept_bytes: usize,
    /// Whether the next page would start further on than this one.
    has_advanced: bool,
}

pub(crate) async fn browse(reader: &mut Reader, search: Search) -> Result<Page, KafkaError> {
    let _turn = TURNS.acquire().await;
    let deadline = Instant::now() + search.time_max;
    let mut scan = Scan::start(reader, search).await?;
    loop {
        scan.merge(true);
        let positions = scan.positions();
        // A further match shows that the next page is not empty.
        let has_next = scan.lanes.values().any(|it| !it.matches.is_empty());
        let is_spent = Instant::now() >= deadline || scan.kept_bytes >= KEPT_BYTES_MAX;
        if (scan.is_full() && has_next) || positions.is_empty() || (is_spent && scan.has_advanced) {
            break;
        }
        let offsets = positions.iter().map(|(index, it)| (*index, it.1));
        let fetched = reader.fetch(&offsets.collect()).await?;
        let (renderer, until) = (reader.renderer.clone(), Instant::now() + RENDER_TIME_MAX);
        let absorb = move || {
            let mut has_read = false;
            for fetched in &fetched {
                if let Some((id, _)) = positions.get(&fetched.partition) {
                    has_read |= scan.absorb(*id, fetched, &renderer, until)?;
                }
            }
            Ok::<_, KafkaError>((scan, has_read))
        };
        let absorbed = tokio::task::spawn_blocking(absorb).await;
        let absorbed = absorbed.map_err(|error| KafkaError::Unavailable(error.to_string()))?;
        let has_read;
        (scan, has_read) = absorbed?;
        if !has_read {
            break;
        }
    }
    scan.page.is_paused = !scan.is_full() && scan.lanes.values().any(Lane::needs_records);
    scan.merge(false);
    Ok(scan.finish())
}

impl Scan {
    async fn start(reader: &Reader, search: Search) -> Result<Scan, KafkaError> {
        let topic = reader.topic();
        let (mut partitions, mut page) = (Vec::from_iter(search.partition), Page::default());
        for partition in topic
            .partitions
            .iter()
            .filter(|_| search.partition.is_none())
        {
            match partition.leader {
                Some(_) => partitions.push(partition.index),
                None => page.offline.push(partition.index),
            }
        }
        let ranges = reader.ranges(&partitions).await?;
        let ends = ranges.iter().map(|(index, it)| ((*index).into(), it.end));
        page.ends = Cursor(ends.collect());
        let (cut_time, cuts) = match search.boundary() {
            Start::Time(time) => {
                let spec = OffsetSpec::Timestamp(time);
                (time, reader.offsets(&partitions, spec).await?)
            }
            _ => (Timestamp::MIN, BTreeMap::new()),
        };
        let count = ranges.len().max(1);
        let record_size = record_size(topic);
        let mut lanes = BTreeMap::new();
        for (partition, mut log) in ranges {
            let id = LaneId::from(partition);
            let after = search.after.0.get(&id).copied().unwrap_or(0);
            log.start = log.start.max(after).min(log.end);
            let cut = cuts.get(&partition).copied().unwrap_or(log.end);
            let cut = cut.clamp(log.start, log.end);
            let start = match search.boundary() {
                Start::Offset(offset) => offset,
                _ => cut,
            };
            let lane = |id, log, start| (id, Lane::new(&search, id, log, start, cut, count));
            let backdated = LaneId {
                partition,
                is_backdated: true,
            };
            lanes.extend([lane(backdated, cut..log.end, log.end), lane(id, log, start)]);
        }
        let backdated = lanes.iter().filter(|(id, _)| id.is_backdated);
        let later_count: u64 = backdated.map(|(_, lane)| length(&lane.log)).sum();
        let is_too_large = later_count.saturating_mul(record_size) > BACKDATED_BYTES_MAX;
        let looks_back = search.order == Order::Newest || search.is_previous;
        if is_too_large && looks_back && !search.is_exhaustive {
            page.unexamined = later_count;
            lanes.retain(|id, _| !id.is_backdated);
        }
        Ok(Scan {
            lanes,
            cut_time,
            search,
            window_span_max: (WINDOW_BYTES_MAX / record_size / count as u64).max(1) as i64,
            page,
            kept_bytes: 0,
            has_advanced: false,
        })
    }

    fn is_full(&self) -> bool {
        self.page.records.len() >= self.search.limit
    }

    /// Moves matches to the page. If `is_strict`, it stops at a partition that must be read first.
    fn merge(&mut self, is_strict: bool) {
        let direction = self.search.direction();
        while !(self.is_full() || (is_strict && self.lanes.values().any(Lane::needs_records))) {
            let lanes = self.lanes.values_mut().filter(|it| !it.matches.is_empty());
            // Of equal times, these take opposite lanes, so a previous page is the same again.
            let first = match direction {
                Order::Newest => lanes.max_by_key(|lane| lane.matches[0].timestamp),
                Order::Oldest => lanes.min_by_key(|lane| lane.matches[0].timestamp),
            };
            match first.and_then(|lane| lane.matches.pop_front()) {
                Some(record) => self.page.records.push(record),
                None => return,
            }
        }
    }

    /// Returns where to fetch next, for one lane of each partition.
    fn positions(&mut self) -> BTreeMap<PartitionIndex, (LaneId, Offset)> {
        // A later entry replaces an earlier one, so backdated records wait for the others.
        let lanes = self.lanes.iter_mut().rev();
        let lanes = lanes.filter(|(_, it)| it.needs_records());
        let positions = lanes.map(|(&id, lane)| {
            if self.search.direction() == Order::Oldest {
                return (id.partition, (id, lane.unread.start));
            }
            let span = lane.window_span.clamp(1, self.window_span_max);
            let start = (lane.unread.end - span).max(lane.unread.start);
            let window = lane.window.get_or_insert_with(|| Window {
                start,
                position: start,
                matches: VecDeque::new(),
            });
            (id.partition, (id, window.position))
        });
        positions.collect()
    }

    /// Reads the batches of one partition. Returns whether its position has moved.
    fn absorb(
        &mut self,
        id: LaneId,
        fetched: &Fetched,
        renderer: &Renderer,
        until: Instant,
    ) -> Result<bool, KafkaError> {
        let Some(lane) = self.lanes.get_mut(&id) else {
            return Ok(false);
        };
        let (end, limit) = (lane.unread.end, self.search.limit);
        let next = fetched.read(|record| {
            let is_over = self.kept_bytes >= KEPT_BYTES_MAX;
            let has_enough = lane.matches.len() >= limit || (is_over && !lane.matches.is_empty());
            let is_late = record.offset > fetched.fetch_offset && Instant::now() >= until;
            if record.offset >= end || has_enough || is_late {
                return ControlFlow::Break(());
            }
            self.page.scanned += 1;
            let is_backdated = record.offset >= lane.cut && record.timestamp < self.cut_time;
            if is_backdated != id.is_backdated {
                return ControlFlow::Continue(());
            }
            let record = renderer.render(fetched.partition, record);
            if self.search.filter.matches(&record) {
                self.kept_bytes += record.size();
                match &mut lane.window {
                    None => lane.matches.push_back(record),
                    Some(window) => self.kept_bytes -= window.push(record, limit, is_over),
                }
            }
            ControlFlow::Continue(())
        })?;
        let position = match &mut lane.window {
            Some(window) => &mut window.position,
            None => &mut lane.unread.start,
        };
        let has_read = std::mem::replace(position, next) < next;
        self.has_advanced |= has_read && lane.window.is_none();
        if let Some(window) = lane.window.take_if(|window| window.position >= end) {
            lane.unread.end = window.start;
            lane.matches.extend(window.matches.into_iter().rev());
            lane.window_span = lane.window_span.saturating_mul(4);
            self.has_advanced = true;
        }
        Ok(has_read)
    }

    fn finish(mut self) -> Page {
        let direction = self.search.direction();
        let mut origins = Cursor::default();
        let mut positions = Cursor::default();
        let mut has_passed = false;
        for (&id, lane) in &self.lanes {
            let position = lane.position(direction);
            let (passed, remaining) = match direction {
                Order::Newest => (lane.origin..lane.log.end, lane.log.start..position),
                Order::Oldest => (lane.log.start..lane.origin, position..lane.log.end),
            };
            self.page.remaining += length(&remaining);
            // Backdated records start at the end of the log, also when that has moved on.
            let is_stored = |offset| !id.is_backdated || offset < lane.log.end;
            if is_stored(lane.origin) {
                origins.0.insert(id, lane.origin);
                has_passed |= !passed.is_empty();
            }
            if is_stored(position) {
                positions.0.insert(id, position);
            }
        }
        let mut page = self.page;
        page.next = (page.remaining > 0).then_some(positions);
        page.previous = has_passed.then_some(origins);
        if self.search.is_previous {
            page.records.reverse();
            std::mem::swap(&mut page.next, &mut page.previous);
        }
        page
    }
}

impl Lane {
    fn new(
        search: &Search,
        id: LaneId,
        log: Range<Offset>,
        start: Offset,
        cut: Offset,
        partition_count: usize,
    ) -> Lane {
        let origin = search.cursor.0.get(&id).copied().unwrap_or(start);
        let origin = origin.clamp(log.start, log.end);
        Lane {
            unread: match search.direction() {
                Order::Newest => log.start..origin,
                Order::Oldest => origin..log.end,
            },
            log,
            origin,
            cut,
            matches: VecDeque::new(),
            window: None,
            window_span: (2 * search.limit.div_ceil(partition_count)) as i64,
        }
    }

    /// Returns where the following page begins.
    fn position(&self, direction: Order) -> Offset {
        match (self.matches.front(), direction) {
            (Some(record), Order::Oldest) => record.offset,
            (Some(record), Order::Newest) => record.offset + 1,
            (None, Order::Oldest) => self.unread.start.min(self.log.end),
            (None, Order::Newest) => self.unread.end,
        }
    }

    fn needs_records(&self) -> bool {
        self.matches.is_empty() && !self.unread.is_empty()
    }
}

impl Window {
    /// Adds a match, and drops the oldest one if there is no room. Returns the bytes freed.
    fn push(&mut self, record: Rendered, limit: usize, is_over: bool) -> usize {
        let is_full = is_over || self.matches.len() >= limit;
        let dropped = self.matches.pop_front_if(|_| is_full);
        self.matches.push_back(record);
        dropped.map_or(0, |dropped| {
            self.start = dropped.offset + 1;
            dropped.size()
        })
    }
}

fn length(offsets: &Range<Offset>) -> u64 {
    (offsets.end - offsets.start).max(0).unsigned_abs()
}

/// Estimates the mean size of a record from the last poll.
fn record_size(topic: &Topic) -> u64 {
    let partitions = topic.partitions.iter();
    let size: u64 = partitions.clone().filter_map(|it| it.size).sum();
    let count: i64 = partitions.filter_map(|it| it.local_records()).sum();
    (size / count.max(1).unsigned_abs()).max(16)
}
