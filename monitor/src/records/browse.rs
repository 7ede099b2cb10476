//! Finds one page of records, merged from several partitions by timestamp.
//!
//! Each partition keeps its offset order. A search that reaches a limit returns what it has, with
//! a cursor that continues it, so successive pages return every match exactly once.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::ops::{ControlFlow, Range};
use std::str::FromStr;
use std::time::{Duration, Instant};

use ringlog_protocol::types::{Offset, PartitionIndex, Timestamp};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

use super::filter::Filter;
use super::reader::{Ranges, Reader};
use super::render::{RENDER_TIME_MAX, Rendered, Renderer};
use crate::cluster::{Fetched, KafkaError};

/// A page starts no further fetch after this many bytes of matches.
const KEPT_BYTES_MAX: usize = 8 << 20;

/// A backward search reads ranges of at most about this size, over all partitions.
const WINDOW_BYTES_MAX: u64 = 4 << 20;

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
#[derive(Clone, Debug, Default)]
pub(crate) enum Start {
    /// The end of the log for [`Order::Newest`], otherwise its start.
    #[default]
    Edge,
    Offset(Offset),
    Time(Timestamp),
    /// Continues an earlier page. Partitions that it omits are finished.
    Cursor(Cursor),
}

/// An offset for each partition, written as `0:15,1:20`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Cursor(BTreeMap<PartitionIndex, Offset>);

impl FromStr for Cursor {
    type Err = ();

    fn from_str(text: &str) -> Result<Cursor, ()> {
        let entries = text.split_terminator(',').map(|entry| {
            let (partition, offset) = entry.split_once(':')?;
            Some((partition.parse().ok()?, offset.parse().ok()?))
        });
        entries.collect::<Option<_>>().map(Cursor).ok_or(())
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (position, (partition, offset)) in self.0.iter().enumerate() {
            let separator = if position == 0 { "" } else { "," };
            write!(f, "{separator}{partition}:{offset}")?;
        }
        Ok(())
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Search {
    /// `None` means all that have a leader.
    pub(crate) partition: Option<PartitionIndex>,
    pub(crate) order: Order,
    pub(crate) start: Start,
    /// Only records at these offsets or later. A live tail passes the previous [`Page::ends`].
    pub(crate) after: Cursor,
    pub(crate) filter: Filter,
    pub(crate) limit: usize,
    /// A page starts no further fetch after this much time.
    pub(crate) time_max: Duration,
}

#[derive(Debug, Default)]
pub(crate) struct Page {
    pub(crate) records: Vec<Rendered>,
    /// `None` if the search is finished.
    pub(crate) next: Option<Cursor>,
    /// The end offsets when the search began.
    pub(crate) ends: Cursor,
    /// Records examined.
    pub(crate) scanned: u64,
    /// Partitions that were skipped because they have no leader.
    pub(crate) offline: Vec<PartitionIndex>,
}

/// The search in one partition.
struct Lane {
    /// The offsets that are neither in `matches` nor rejected.
    unread: Range<Offset>,
    /// In the order of the search.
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
    lanes: BTreeMap<PartitionIndex, Lane>,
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
        let is_spent = Instant::now() >= deadline || scan.kept_bytes >= KEPT_BYTES_MAX;
        if scan.is_full() || positions.is_empty() || (is_spent && scan.has_advanced) {
            break;
        }
        let fetched = reader.fetch(&positions).await?;
        let (renderer, until) = (reader.renderer.clone(), Instant::now() + RENDER_TIME_MAX);
        let absorb = move || {
            let mut has_read = false;
            for fetched in &fetched {
                has_read |= scan.absorb(fetched, &renderer, until)?;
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
        let mut ranges = reader.ranges(&partitions).await?;
        page.ends = Cursor(ranges.iter().map(|(index, it)| (*index, it.end)).collect());
        narrow(reader, &search, &mut ranges).await?;
        let count = ranges.len().max(1);
        let size: u64 = topic.partitions.iter().map(|it| it.size).sum();
        let records: i64 = topic.partitions.iter().map(|it| it.local_records()).sum();
        let record_size = (size / records.max(1).unsigned_abs()).max(16);
        let window_span_max = (WINDOW_BYTES_MAX / record_size / count as u64).max(1) as i64;
        let lanes = ranges.into_iter().map(|(index, unread)| {
            let lane = Lane {
                unread,
                matches: VecDeque::new(),
                window: None,
                window_span: (2 * search.limit.div_ceil(count)) as i64,
            };
            (index, lane)
        });
        Ok(Scan {
            lanes: lanes.collect(),
            search,
            window_span_max,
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
        let is_newest = self.search.order == Order::Newest;
        while !(self.is_full() || (is_strict && self.lanes.values().any(Lane::needs_records))) {
            let lanes = self.lanes.values_mut().filter(|it| !it.matches.is_empty());
            let first = lanes.min_by_key(|lane| match lane.matches[0].timestamp {
                time if is_newest => time.saturating_neg(),
                time => time,
            });
            match first.and_then(|lane| lane.matches.pop_front()) {
                Some(record) => self.page.records.push(record),
                None => return,
            }
        }
    }

    /// Returns where to fetch next.
    fn positions(&mut self) -> BTreeMap<PartitionIndex, Offset> {
        let lanes = self.lanes.iter_mut().filter(|(_, it)| it.needs_records());
        let positions = lanes.map(|(&index, lane)| {
            if self.search.order == Order::Oldest {
                return (index, lane.unread.start);
            }
            let span = lane.window_span.clamp(1, self.window_span_max);
            let start = (lane.unread.end - span).max(lane.unread.start);
            let window = lane.window.get_or_insert_with(|| Window {
                start,
                position: start,
                matches: VecDeque::new(),
            });
            (index, window.position)
        });
        positions.collect()
    }

    /// Reads the batches of one partition. Returns whether its position has moved.
    fn absorb(
        &mut self,
        fetched: &Fetched,
        renderer: &Renderer,
        until: Instant,
    ) -> Result<bool, KafkaError> {
        let Some(lane) = self.lanes.get_mut(&fetched.partition) else {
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
        let order = self.search.order;
        let positions = self.lanes.iter().filter_map(|(&index, lane)| {
            let position = match (lane.matches.front(), order) {
                (Some(record), Order::Oldest) => record.offset,
                (Some(record), Order::Newest) => record.offset + 1,
                (None, _) if lane.unread.is_empty() => return None,
                (None, Order::Oldest) => lane.unread.start,
                (None, Order::Newest) => lane.unread.end,
            };
            Some((index, position))
        });
        self.page.next = Some(Cursor(positions.collect())).filter(|it| !it.0.is_empty());
        self.page
    }
}

impl Lane {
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

/// Limits the ranges to what lies ahead of the search's start.
async fn narrow(reader: &Reader, search: &Search, ranges: &mut Ranges) -> Result<(), KafkaError> {
    // A backward search begins below its bound.
    let past = i64::from(search.order == Order::Newest);
    let partitions: Vec<_> = ranges.keys().copied().collect();
    let by_time = match search.start {
        Start::Time(time) => {
            let time = time.saturating_add(past).max(0);
            reader.offsets(&partitions, time).await?
        }
        _ => BTreeMap::new(),
    };
    ranges.retain(|index, range| {
        let bound = match &search.start {
            Start::Edge => None,
            Start::Offset(offset) => Some(offset.saturating_add(past)),
            Start::Time(_) => Some(by_time.get(index).copied().unwrap_or(range.end)),
            Start::Cursor(cursor) if !cursor.0.contains_key(index) => return false,
            Start::Cursor(cursor) => cursor.0.get(index).copied(),
        };
        match (bound, search.order) {
            (Some(bound), Order::Newest) => range.end = range.end.min(bound),
            (Some(bound), Order::Oldest) => range.start = range.start.max(bound),
            (None, _) => {}
        }
        range.start = range.start.max(*search.after.0.get(index).unwrap_or(&0));
        !range.is_empty()
    });
    Ok(())
}
