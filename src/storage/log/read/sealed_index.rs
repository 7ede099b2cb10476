//! The indexes of a sealed segment: from their files, or made anew from the segment when those are
//! gone or damaged.
//!
//! Kafka's format of them has no checksum. What their structure shows is seen when they are loaded.
//! An offset is compared with the batch that it leads to by whoever follows it (`reader`), a time
//! before it counts (`time_lookup`): it decides which records who asks by time never sees, and
//! which segments retention deletes.

use std::cell::RefCell;
use std::io::ErrorKind;
use std::rc::Rc;

use ringlog_base::batch::BatchHeader;
use ringlog_formats::log_state::LogState;

use super::read_types::ReadRequest;
use super::reader::{self, Turn};
use crate::log::LogError;
use crate::log::index_files::IndexFiles;
use crate::log::log::LogInner;
use crate::log::recovery::replay::SegmentScan;
use crate::log::segment::{Segment, extension, segment_path};
use crate::log::segment_index::{IndexedTime, SegmentIndex};

/// Largest index file that is read: that of `segment.index.bytes` and more.
const FILE_SIZE_MAX: usize = 256 << 20;

type SharedIndex = Rc<RefCell<SegmentIndex>>;

/// The segment's index, from its files if it is not in memory.
pub(in crate::log) async fn load(
    log: &LogInner,
    segment: &Rc<Segment>,
) -> Result<SharedIndex, LogError> {
    if let Some(index) = segment.loaded_index() {
        return Ok(index);
    }
    let (index, fault) = read_files(log, segment).await?;
    if let Some((extension, fault)) = fault {
        match make_anew(log, segment, extension, fault).await {
            // The segment is damaged too: what there is leads to what is whole.
            Err(error @ LogError::Corrupt { .. }) => log.note_corruption(&error),
            made => return made,
        }
    }
    Ok(keep(log, segment, index))
}

/// From now on the segment's readers find it in memory, for a while.
fn keep(log: &LogInner, segment: &Rc<Segment>, index: SegmentIndex) -> SharedIndex {
    let index = Rc::new(RefCell::new(index));
    segment.index.replace(Some(Rc::clone(&index)));
    log.directory.keep_index(segment);
    index
}

/// What the files say, and which of them cannot be what was written.
async fn read_files(
    log: &LogInner,
    segment: &Rc<Segment>,
) -> Result<(SegmentIndex, Option<(&'static str, &'static str)>), LogError> {
    let _names = log.names.acquire(1).await;
    log.check_readable()?;
    let mut files = [Vec::new(), Vec::new()];
    let mut fault = None;
    let extensions = [extension::INDEX, extension::TIME_INDEX];
    for (contents, extension) in files.iter_mut().zip(extensions) {
        let path = segment_path(&log.path, segment.base_offset, extension);
        reader::check_in_use(segment, &path)?;
        match log.directory.disk().read_file(&path, FILE_SIZE_MAX).await {
            Ok(read) => *contents = read,
            Err(error) if error.kind() == ErrorKind::NotFound => {
                fault = Some((extension, "the index file is missing"));
            }
            Err(error) => return Err(LogError::io(&path, error)),
        }
    }
    let index = SegmentIndex::decode(segment.base_offset, &files[0], &files[1]);
    let is_whole = [
        index.encode_offsets() == files[0],
        index.encode_times() == files[1],
    ];
    if let Some(damaged) = is_whole.iter().position(|is_whole| !is_whole) {
        fault = fault.or(Some((
            extensions[damaged],
            "index entries are not increasing",
        )));
    }
    Ok((index, fault))
}

/// Whether the batch with this offset has this time; one that cannot be read does not deny it.
pub(in crate::log) async fn is_true(
    log: &Rc<LogInner>,
    segment: &Rc<Segment>,
    indexed: IndexedTime,
) -> Result<bool, LogError> {
    if !(segment.base_offset..segment.end_offset.get()).contains(&indexed.offset) {
        return Ok(false);
    }
    let has_no_file = !segment.is_sealed() && segment.open_file().is_none();
    if has_no_file || indexed.offset >= log.core.borrow().written_end {
        // The batch is not in the file yet, so the entry was not read from disk either.
        return Ok(true);
    }
    let request = ReadRequest {
        offset: indexed.offset,
        size_max: 1,
        end_bound: segment.end_offset.get(),
    };
    let _lease = segment.lease();
    let read = reader::read_segment(log, segment, &request, &mut Turn::unbounded()).await;
    let batches = match read {
        Err(LogError::Corrupt { .. }) => return Ok(true),
        read => read?,
    };
    let first = batches.as_ref().and_then(|batches| batches.pieces.first());
    let header = first.and_then(|bytes| BatchHeader::parse(bytes).ok());
    Ok(header.is_some_and(|header| {
        (header.base_offset..=header.last_offset()).contains(&indexed.offset)
            && header.max_timestamp == indexed.timestamp
    }))
}

/// Makes both indexes anew from the segment, since the file with `extension` is damaged, and writes
/// them. An error is [`LogError::Corrupt`] if the segment cannot be read to its end.
pub(in crate::log) async fn make_anew(
    log: &LogInner,
    segment: &Rc<Segment>,
    extension: &str,
    fault: &str,
) -> Result<SharedIndex, LogError> {
    let path = segment_path(&log.path, segment.base_offset, extension);
    let fault = format!("{fault}; rebuilding both indexes from the segment");
    log.note_corruption(&LogError::corrupt(&path, 0, fault));
    let index = scan(log, segment).await?;
    let files = IndexFiles::of(&index);
    let _names = log.names.acquire(1).await;
    log.check_readable()?;
    reader::check_in_use(segment, &path)?;
    if let Some(index) = segment.loaded_index().filter(|_| !segment.is_sealed()) {
        // A truncation has made it the active one.
        return Ok(index);
    }
    // Deletions need the last free blocks more than this index does.
    if !log.directory.is_low_on_space()
        && let Err(error) = files.write(log.directory.disk(), &log.path).await
    {
        // Without room they are made again the next time.
        log.directory.fail_if_flush(&error);
        logging::warn!(%error, "failed to write a rebuilt index");
    }
    Ok(keep(log, segment, index))
}

/// The index of a sealed segment as its batches say.
pub(in crate::log) async fn scan(
    log: &LogInner,
    segment: &Rc<Segment>,
) -> Result<SegmentIndex, LogError> {
    let path = segment_path(&log.path, segment.base_offset, extension::LOG);
    let file = reader::open_apart(log, segment).await?;
    let _lease = segment.lease();
    let end_offset = segment.end_offset.get();
    let scan = SegmentScan::of(log, segment, (&file, &path), end_offset);
    let mut index = SegmentIndex::new(segment.base_offset);
    let mut state = LogState::default();
    // Nothing goes into the state.
    let stop = scan.replay(&mut state, &mut index, 0, u64::MAX, segment.base_offset);
    let stop = stop.await?;
    if stop.position < scan.size {
        let fault = match stop.fault.is_empty() {
            true => "unexpected end of records".to_owned(),
            false => stop.fault,
        };
        return Err(LogError::corrupt(&path, stop.position, fault));
    }
    index.seal();
    Ok(index)
}
