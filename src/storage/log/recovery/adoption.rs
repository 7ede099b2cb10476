//! Imports a log that Kafka wrote and shut down cleanly, by creating a Ringlog checkpoint for it.
//!
//! With that checkpoint, the log opens like a Ringlog log after a clean shutdown: nothing is
//! scanned or truncated, and offsets that compaction removed may be missing
//! (`RecoveryCheckpoint::gaps_end`).

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use ringlog_io::{File, IoClass, OpenOptions, Reactor};
use ringlog_log_state::{
    AbortSummary, AbortedTransaction, LeaderEpochCache, LogState, ProducerState,
    RecoveryCheckpoint, decode_partition_metadata,
};
use ringlog_protocol::batch::{BatchHeader, HEADER_SIZE};
use ringlog_protocol::types::{Offset, TopicId};

use super::remainder::MAGIC_END;
use crate::log::checkpoint::file_contents;
use crate::log::index::entries::{NO_TIMESTAMP, SegmentIndex};
use crate::log::replay::batches::SegmentScan;
use crate::log::{
    CHECKPOINT_FILE, LEADER_EPOCH_CHECKPOINT, LogError, PARTITION_METADATA, extension,
    parse_segment_name, segment_path,
};

/// Largest index, snapshot or small file that is read.
const FILE_SIZE_MAX: usize = 256 << 20;

/// Suffixes of the files that Kafka leaves after an interrupted compaction, split or deletion.
const UNFINISHED_SUFFIXES: [&str; 2] = [".cleaned", ".swap"];

/// A Kafka log, and its entries in the log directory's checkpoint files.
pub struct KafkasLog {
    pub path: PathBuf,
    pub topic_id: TopicId,
    /// From `recovery-point-offset-checkpoint`. After a clean shutdown, it is the log end offset.
    pub recovery_point: Offset,
    /// From `log-start-offset-checkpoint`, which omits logs that start with their first segment.
    pub log_start_offset: Offset,
}

/// Why a log cannot be imported.
#[derive(Debug, thiserror::Error)]
pub enum AdoptionError {
    /// The import would lose data, or the log was not shut down cleanly. The text has the problem
    /// and the remedy.
    #[error("{0}")]
    Unfit(String),
    #[error(transparent)]
    Disk(#[from] LogError),
}

/// The files in a log's directory.
#[derive(Default)]
struct Listing {
    /// Base offsets of the `.log` files, in order.
    segments: Vec<Offset>,
    names: BTreeMap<String, u64>,
}

/// Returns the checkpoint for a log that ends at its recovery point and is valid to the last byte.
/// Reads the start of each segment and the end of the active one, and changes nothing.
pub async fn examine(
    reactor: &Reactor,
    log: &KafkasLog,
) -> Result<RecoveryCheckpoint, AdoptionError> {
    let listing = list(reactor, log).await?;
    let text = read_text(reactor, &log.path.join(PARTITION_METADATA)).await?;
    let topic_id = decode_partition_metadata(&text);
    let topic_id = topic_id.map_err(|error| unfit(format!("{PARTITION_METADATA}: {error}")))?;
    if topic_id != log.topic_id {
        return Err(unfit(format!(
            "{PARTITION_METADATA} has topic id {topic_id}, but Kafka's metadata has {}; if the \
             directory belongs to another topic, move it out of the log directory",
            log.topic_id
        )));
    }
    check_formats(reactor, log, &listing).await?;
    let base_offset = *listing.segments.last().expect("a log has a segment");
    let (index, end_offset, segment_size) = read_active(reactor, log, base_offset).await?;
    if end_offset != log.recovery_point {
        return Err(unfit(format!(
            "the log ends at offset {end_offset}, but a clean shutdown would have left it at {}; \
             {}",
            log.recovery_point, STOP_AGAIN
        )));
    }
    let first = listing.segments[0];
    let mut producers = read_producers(reactor, log, &listing, end_offset).await?;
    let summaries = read_aborts(reactor, log, &listing).await?;
    let has_open = producers
        .iter()
        .any(|it| it.current_txn_first_offset.is_some());
    if has_open || !summaries.is_empty() {
        producers.transactions.end_offset = end_offset;
        producers.transactions.summaries = summaries;
    }
    let state = LogState {
        producers,
        epochs: read_epochs(reactor, log).await?,
        log_start_offset: log.log_start_offset.max(first).min(end_offset),
        log_end_offset: end_offset,
    };
    Ok(RecoveryCheckpoint {
        number: 1,
        state,
        segment_position: segment_size,
        gaps_end: end_offset,
        ..index.checkpoint()
    })
}

/// Durably writes the checkpoint from [`examine`], after syncing the files that it refers to. Kafka
/// ignores the checkpoint file.
pub async fn adopt(
    reactor: &Reactor,
    path: &Path,
    checkpoint: &RecoveryCheckpoint,
) -> Result<(), LogError> {
    // Kafka finalizes the indexes of the active segment after its last flush.
    for extension in extension::REQUIRED {
        let file = segment_path(path, checkpoint.segment_base_offset, extension);
        let synced = open(reactor, &file).await?.sync_all().await;
        synced.map_err(|error| LogError::flush(&file, error))?;
    }
    let (contents, _) = file_contents(&checkpoint.encode());
    let file = path.join(CHECKPOINT_FILE);
    let written = reactor.disk().write_file(&file, contents).await;
    written.map_err(|error| LogError::replacing(&file, error))
}

/// The remedy for most signs of an unclean shutdown.
const STOP_AGAIN: &str = "start Kafka on this directory and shut it down cleanly";

fn unfit(what: impl Into<String>) -> AdoptionError {
    AdoptionError::Unfit(what.into())
}

async fn list(reactor: &Reactor, log: &KafkasLog) -> Result<Listing, AdoptionError> {
    let entries = reactor.disk().list_dir(&log.path).await;
    let entries = entries.map_err(|error| LogError::io(&log.path, error))?;
    let mut listing = Listing::default();
    for entry in entries {
        let name = &entry.name;
        if UNFINISHED_SUFFIXES.iter().any(|end| name.ends_with(end)) {
            let what = format!("{name} is left over from an unfinished compaction; {STOP_AGAIN}");
            return Err(unfit(what));
        }
        if let Some((base_offset, extension::LOG)) = parse_segment_name(name) {
            listing.segments.push(base_offset);
        }
        listing.names.insert(entry.name, entry.size);
    }
    listing.segments.sort_unstable();
    if listing.segments.is_empty() {
        return Err(unfit(format!("the partition has no segment; {STOP_AGAIN}")));
    }
    for &base_offset in &listing.segments {
        for extension in [extension::INDEX, extension::TIME_INDEX] {
            let path = segment_path(Path::new(""), base_offset, extension);
            let name = path.to_string_lossy();
            if !listing.names.contains_key(&*name) {
                return Err(unfit(format!("{name} is missing; {STOP_AGAIN}")));
            }
        }
    }
    Ok(listing)
}

async fn read(reactor: &Reactor, path: &Path) -> Result<Vec<u8>, LogError> {
    let bytes = reactor.disk().read_file(path, FILE_SIZE_MAX).await;
    bytes.map_err(|error| LogError::io(path, error))
}

async fn read_text(reactor: &Reactor, path: &Path) -> Result<String, AdoptionError> {
    let bytes = reactor.disk().read_file(path, FILE_SIZE_MAX).await;
    let bytes = bytes.map_err(|error| match error.kind() {
        ErrorKind::NotFound => {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            unfit(format!("{name} is missing; {STOP_AGAIN}"))
        }
        _ => AdoptionError::Disk(LogError::io(path, error)),
    })?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

async fn open(reactor: &Reactor, path: &Path) -> Result<File, LogError> {
    let opened = reactor.disk().open(path, OpenOptions::default()).await;
    opened.map_err(|error| LogError::io(path, error))
}

/// Rejects records from before Kafka 0.11, which Ringlog cannot read. A log's format only rises, so
/// a segment has some if it begins with one.
async fn check_formats(
    reactor: &Reactor,
    log: &KafkasLog,
    listing: &Listing,
) -> Result<(), AdoptionError> {
    let ends = listing.segments[1..].iter().chain([&log.recovery_point]);
    for (&base_offset, &end) in listing.segments.iter().zip(ends) {
        if end <= log.log_start_offset {
            continue;
        }
        let path = segment_path(&log.path, base_offset, extension::LOG);
        let file = open(reactor, &path).await?;
        let start = file.read_at(0, MAGIC_END, IoClass::Background).await;
        let start = start.map_err(|error| LogError::io(&path, error))?;
        if let Some(format @ (0 | 1)) = start.get(MAGIC_END - 1) {
            return Err(unfit(format!(
                "{} has records in message format {format}, which Ringlog cannot read; copy the \
                 topic with MirrorMaker 2, or delete its records below offset {end} in Kafka",
                path.file_name().unwrap_or_default().to_string_lossy()
            )));
        }
    }
    Ok(())
}

/// Returns the active segment's index as Kafka left it, its end offset and its size. The batches
/// after the last index entry are read and must be intact.
async fn read_active(
    reactor: &Reactor,
    log: &KafkasLog,
    base_offset: Offset,
) -> Result<(SegmentIndex, Offset, u64), AdoptionError> {
    let of = |extension| segment_path(&log.path, base_offset, extension);
    let offsets = read(reactor, &of(extension::INDEX)).await?;
    let times = read(reactor, &of(extension::TIME_INDEX)).await?;
    let mut index = SegmentIndex::decode(base_offset, &offsets, &times);
    let path = of(extension::LOG);
    let file = open(reactor, &path).await?;
    let size = file.size();
    let from = index
        .offsets
        .last()
        .map_or(0, |last| u64::from(last.position));
    let mut state = LogState {
        log_end_offset: base_offset,
        ..LogState::default()
    };
    let scan = SegmentScan {
        file: &file,
        path: &path,
        size,
        written_at_most: None,
        mixed: None,
        end_offset: Offset::MAX,
        // Keep Kafka's entries and add none.
        index_interval_bytes: u64::MAX,
        gaps_end: Offset::MAX,
        producer_reset: None,
        aborted: RefCell::default(),
    };
    let stop = scan.replay(&mut state, &mut index, from, 0, base_offset);
    let stop = stop.await?;
    if stop.position != size {
        let fault = match stop.fault.as_str() {
            "" => "zeros",
            fault => fault,
        };
        return Err(unfit(format!(
            "{} at byte {}: {fault}; {STOP_AGAIN}",
            path.file_name().unwrap_or_default().to_string_lossy(),
            stop.position
        )));
    }
    index.bytes_since_entry = size - from;
    index.first_timestamp = first_timestamp(&file, &path).await?;
    Ok((index, state.log_end_offset, size))
}

async fn first_timestamp(file: &File, path: &Path) -> Result<i64, LogError> {
    let bytes = file.read_at(0, HEADER_SIZE, IoClass::Background).await;
    let bytes = bytes.map_err(|error| LogError::io(path, error))?;
    Ok(BatchHeader::parse(&bytes).map_or(NO_TIMESTAMP, |header| header.max_timestamp))
}

/// Returns the producers at the log's end.
async fn read_producers(
    reactor: &Reactor,
    log: &KafkasLog,
    listing: &Listing,
    end_offset: Offset,
) -> Result<ProducerState, AdoptionError> {
    let path = segment_path(&log.path, end_offset, extension::SNAPSHOT);
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    if !listing.names.contains_key(&*name) {
        if end_offset == 0 {
            return Ok(ProducerState::default());
        }
        let what = format!("the final producer snapshot {name} is missing; {STOP_AGAIN}");
        return Err(unfit(what));
    }
    let producers = ProducerState::decode_snapshot(&read(reactor, &path).await?);
    producers.map_err(|error| unfit(format!("{name}: {error}; {STOP_AGAIN}")))
}

/// Summarizes Kafka's transaction indexes. One that does not fit its segment is rebuilt later.
async fn read_aborts(
    reactor: &Reactor,
    log: &KafkasLog,
    listing: &Listing,
) -> Result<Vec<AbortSummary>, LogError> {
    let mut summaries = Vec::new();
    let ends = listing.segments[1..].iter().chain([&log.recovery_point]);
    for (&base_offset, &end) in listing.segments.iter().zip(ends) {
        let path = segment_path(&log.path, base_offset, extension::TXN_INDEX);
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if listing.names.get(&*name).is_none_or(|&size| size == 0) {
            continue;
        }
        let is_inside = |entry: &AbortedTransaction| {
            entry.first_offset < entry.last_offset
                && (base_offset..end).contains(&entry.last_offset)
        };
        summaries.push(
            match AbortedTransaction::decode_all(&read(reactor, &path).await?) {
                Ok(all)
                    if all.iter().all(is_inside) && all.is_sorted_by_key(|it| it.last_offset) =>
                {
                    AbortSummary::of(base_offset, &all)
                }
                _ => AbortSummary::unknown(base_offset),
            },
        );
    }
    Ok(summaries)
}

async fn read_epochs(
    reactor: &Reactor,
    log: &KafkasLog,
) -> Result<LeaderEpochCache, AdoptionError> {
    let text = read_text(reactor, &log.path.join(LEADER_EPOCH_CHECKPOINT)).await?;
    let epochs = LeaderEpochCache::decode(&text);
    epochs.map_err(|error| unfit(format!("{LEADER_EPOCH_CHECKPOINT}: {error}; {STOP_AGAIN}")))
}
