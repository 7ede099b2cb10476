//! Reading sealed segments again, slowly, to find damage before a reader does.
//!
//! # Non-obvious
//! - A segment is leased for one read at a time: nothing waits for the whole of it. One that is
//!   dropped, or that a truncation makes the active one again, is left where it is.
//! - A batch with wrong contents is stepped over by its length; behind a header that cannot be
//!   believed the walk goes on where the index leads next, as a reader would.

use std::rc::Rc;
use std::time::Duration;

use ringlog_base::batch::{BatchHeader, HEADER_SIZE};
use ringlog_base::metrics::ShardCounter;
use ringlog_base::types::{Offset, Timestamp};
use ringlog_formats::log_state::BatchDigest;
use ringlog_runtime::io::{File, IoClass};

use super::continuity::Continuity;
use super::reader;
use super::sealed_index;
use super::time_lookup;
use crate::log::LogError;
use crate::log::log::LogInner;
use crate::log::segment::{Segment, extension, segment_path};
use crate::log::segment_index::{IndexStart, NO_TIMESTAMP};

/// One read, but for a batch that is larger: little enough that no flush waits long behind it.
const READ_SIZE: u64 = 128 << 10;

/// How fast the logs of a shard are verified.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct VerifyPace {
    /// Not 0.
    pub bytes_per_second: u64,
}

impl VerifyPace {
    /// After a read of `size` bytes, as long as they may take.
    async fn wait(self, log: &LogInner, size: u64) -> Result<(), LogError> {
        let ns = u128::from(size) * 1_000_000_000 / u128::from(self.bytes_per_second.max(1));
        let ns = u64::try_from(ns).unwrap_or(u64::MAX);
        log.reactor.sleep(Duration::from_nanos(ns)).await;
        if log.is_leaving.get() {
            // A later pass verifies the rest.
            return Err(LogError::Closed);
        }
        Ok(())
    }
}

/// See [`Log::verify`](crate::log::Log::verify).
pub(in crate::log) async fn verify(log: &Rc<LogInner>, pace: VerifyPace) -> Result<(), LogError> {
    let mut next_base = Offset::MIN;
    loop {
        log.check_open()?;
        let segment = {
            let core = log.core.borrow();
            let next = core.segments.range(next_base..).next();
            next.map(|(_, segment)| Rc::clone(segment))
        };
        let Some(segment) = segment.filter(is_settled) else {
            return Ok(());
        };
        next_base = segment.base_offset + 1;
        match verify_segment(log, &segment, pace).await {
            Err(LogError::Io { .. }) if !is_settled(&segment) => {}
            Err(error @ LogError::Corrupt { .. }) => log.note_corruption(&error),
            verified => verified?,
        }
    }
}

/// Whether the file stays as it is, for all that is known now.
fn is_settled(segment: &Rc<Segment>) -> bool {
    segment.is_sealed() && !segment.is_dropped() && segment.is_all_written()
}

/// A walk through one segment.
struct Walk {
    position: u64,
    continuity: Continuity,
    read_size: u64,
    sound_count: u64,
    /// The last batch was damaged and stepped over by its length, which may be what is wrong.
    is_behind_damage: bool,
    /// Of the sound batches.
    max_timestamp: Timestamp,
    digest: BatchDigest,
    has_damage: bool,
}

/// What a walk comes to.
enum Step {
    /// At most this many bytes more are in a batch that is not all there.
    Read { needed: u64 },
    /// The batch at the walk's position is damaged; the next begins there, if its header is right.
    Damage { next: Option<u64>, fault: String },
}

async fn verify_segment(
    log: &Rc<LogInner>,
    segment: &Rc<Segment>,
    pace: VerifyPace,
) -> Result<(), LogError> {
    let path = segment_path(&log.path, segment.base_offset, extension::LOG);
    let file = reader::open_apart(log, segment).await?;
    let end = segment.size.get();
    let start = IndexStart {
        position: 0,
        last_offset: None,
    };
    let mut walk = Walk {
        position: 0,
        continuity: Continuity::at_index(log, segment, start),
        read_size: READ_SIZE,
        sound_count: 0,
        is_behind_damage: false,
        max_timestamp: NO_TIMESTAMP,
        digest: BatchDigest::default(),
        has_damage: false,
    };
    while walk.position < end {
        let size = walk.read_size.min(end - walk.position);
        let Some(chunk) = read(segment, &file, walk.position, size as usize).await else {
            return Ok(());
        };
        let chunk = chunk.map_err(|error| LogError::io(&path, error))?;
        let at = walk.position;
        let step = walk.through(&chunk);
        // A batch that is read again for its size counts once.
        count(log, &mut walk, at);
        walk.read_size = READ_SIZE;
        match step {
            Step::Read { .. } if chunk.len() < size as usize => {
                let error =
                    LogError::corrupt(&path, walk.position, "the file is shorter than expected");
                log.note_corruption(&error);
                return Ok(());
            }
            Step::Read { needed } => {
                let position = walk.position;
                let is_cut_off = position + needed > end;
                if is_cut_off
                    || reader::is_too_long(log, (segment, &file), position, needed).await?
                {
                    let fault = "truncated batch".to_owned();
                    walk.damaged(log, segment, end, (None, fault)).await?;
                } else {
                    walk.read_size = READ_SIZE.max(needed);
                }
            }
            Step::Damage { next, fault } => {
                walk.damaged(log, segment, end, (next, fault)).await?;
            }
        }
        pace.wait(log, size).await?;
    }
    if let Err(fault) = walk.end(segment)
        && walk.position == end
    {
        log.note_corruption(&LogError::corrupt(&path, end, fault));
    }
    if !walk.has_damage {
        time_lookup::check_times(log, segment, walk.max_timestamp).await?;
    }
    Ok(())
}

/// Reads while the segment cannot go; `None` if it has gone.
async fn read(
    segment: &Rc<Segment>,
    file: &File,
    position: u64,
    size: usize,
) -> Option<std::io::Result<bytes::Bytes>> {
    let _lease = segment.lease();
    if !is_settled(segment) {
        return None;
    }
    let chunk = file.read_at(position, size, IoClass::Background).await;
    is_settled(segment).then_some(chunk)
}

fn count(log: &LogInner, walk: &mut Walk, from: u64) {
    let metrics = log.directory.metrics();
    metrics.count(ShardCounter::VerifiedBytes, walk.position - from);
    metrics.count(
        ShardCounter::VerifiedBatches,
        std::mem::take(&mut walk.sound_count),
    );
}

impl Walk {
    /// Checks that no batch of the segment is missing.
    fn end(&self, segment: &Segment) -> Result<(), String> {
        self.continuity.end()?;
        let manifest = segment.manifest.get().filter(|_| !self.has_damage);
        manifest.map_or(Ok(()), |manifest| manifest.check(&self.digest))
    }

    /// Goes over the sound batches at the start of `chunk`, which begins where the walk is.
    fn through(&mut self, chunk: &[u8]) -> Step {
        let mut rest = chunk;
        loop {
            if rest.len() < HEADER_SIZE {
                let needed = if rest.is_empty() { 0 } else { HEADER_SIZE };
                return Step::Read {
                    needed: needed as u64,
                };
            }
            let mut behind = self.continuity;
            let header = match BatchHeader::parse(rest) {
                Ok(header) => header,
                Err(error) => return Step::damage(None, error.to_string()),
            };
            if let Err(fault) = behind.follow(&header) {
                return Step::damage(None, fault);
            }
            let size = header.size_in_bytes();
            let Some((batch, others)) = rest.split_at_checked(size) else {
                return Step::Read {
                    needed: size as u64,
                };
            };
            self.continuity = behind;
            if let Err(fault) = behind.check_bytes(batch) {
                return Step::damage(Some(self.position + size as u64), fault);
            }
            self.position += size as u64;
            self.sound_count += 1;
            self.digest.add(&header);
            self.is_behind_damage = false;
            self.max_timestamp = self.max_timestamp.max(header.max_timestamp);
            rest = others;
        }
    }

    /// Notes damage where the walk is and goes behind it: to the next batch, if it is known where
    /// that begins, else to the next that is indexed.
    async fn damaged(
        &mut self,
        log: &Rc<LogInner>,
        segment: &Rc<Segment>,
        end: u64,
        (next, fault): (Option<u64>, String),
    ) -> Result<(), LogError> {
        if next.is_some() || !self.is_behind_damage {
            let path = segment_path(&log.path, segment.base_offset, extension::LOG);
            let error = LogError::corrupt(&path, self.position, fault);
            log.note_corruption(&error);
        }
        self.has_damage = true;
        self.is_behind_damage = next.is_some();
        if let Some(next) = next {
            self.position = next;
            return Ok(());
        }
        let index = sealed_index::load(log, segment).await?;
        let next = index.borrow().start_after(self.position);
        // Behind the last entry nothing more can be found.
        self.position = next.map_or(end + 1, |next| next.position);
        if let Some(next) = next {
            self.continuity = Continuity::at_index(log, segment, next);
        }
        Ok(())
    }
}

impl Step {
    fn damage(next: Option<u64>, fault: String) -> Step {
        Step::Damage { next, fault }
    }
}
