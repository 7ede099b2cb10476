//! Opens a log: creates it, loads it after a clean stop, or recovers it after a crash (rules 4, 7,
//! 8 and 9).
//!
//! After a clean stop, the checkpoint is at the log end, so there is nothing to scan.

mod aborts;
mod inventory;
mod log_end;
mod start;
mod truncated;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use ringlog_io::{Boxed, File, IoClass};
use ringlog_log_state::{
    LogState, RecoveryCheckpoint, SegmentManifest, decode_partition_metadata,
    encode_partition_metadata,
};
use ringlog_protocol::types::Offset;

use crate::log::index::entries::SegmentIndex;
use crate::log::index::files::IndexFiles;
use crate::log::journal::claim::{Claim, Claimant};
use crate::log::log::{Core, LogInner};
use crate::log::names::SMALL_FILE_SIZE_MAX;
use crate::log::recovery::scan::Scan;
use crate::log::recovery::written_mark;
use crate::log::removal::Target;
use crate::log::replay::batches::{ScanStop, SegmentScan};
use crate::log::replica::replication::append_batches;
use crate::log::replica::restart;
use crate::log::retention::log_start;
use crate::log::segment::{Segment, align_down};
use crate::log::segment_files::remove_files;
use crate::log::state::checkpoint_file::CheckpointFile;
use crate::log::state::truncated::TruncatedFiles;
use crate::log::write::roll;
use crate::log::{
    BrokenRule, CHECKPOINT_FILE, CorruptionReport, CoveragePoint, Log, LogDirectory, LogError,
    OpenError, OpenLog, PARTITION_METADATA, RecoveryReport, checkpoint, cleaner, extension,
    journal, parse_segment_name, segment_path,
};
use log_end::SegmentEnd;
use start::{OpenCheckpoint, Start};

/// A log that is being opened.
struct Opening<'a> {
    directory: &'a LogDirectory,
    options: &'a OpenLog,
    path: PathBuf,
    report: RecoveryReport,
    /// Sizes of the `.log` files by base offset.
    files: BTreeMap<Offset, u64>,
    /// Sizes of the `.txnindex` files by base offset.
    txn_indexes: BTreeMap<Offset, u64>,
    /// Base offsets of the `.index` files.
    indexes: Vec<Offset>,
    /// Offsets of the `.snapshot` files.
    snapshots: Vec<Offset>,
    /// The `.manifest` files by base offset; `None` for a corrupt one.
    manifests: BTreeMap<Offset, Option<SegmentManifest>>,
    /// Files that are marked as deleted, with their sizes.
    leftovers: Vec<(PathBuf, u64)>,
    /// The offset of a restart that a crash interrupted.
    restart: Option<Offset>,
    /// Segments below this offset were missing at an earlier startup, and are never deleted by one.
    missing_end: Offset,
    /// Whether the files have changed or will change, so that the log needs a new checkpoint.
    is_changed: bool,
    claim: Claim,
    truncated: TruncatedFiles,
}

/// Opens the log in `path`, which is in `directory`.
pub(super) fn open_at(
    directory: &LogDirectory,
    options: OpenLog,
    path: PathBuf,
) -> Boxed<'_, Result<(Log, RecoveryReport), OpenError>> {
    Box::pin(async move {
        let mut opening = Opening::new(directory, &options, path);
        directory.check_takes(&opening.path).await?;
        let (file, newest) = match opening.lock_and_list().await? {
            Some((file, newest)) => (Some(file), newest),
            None => (None, None),
        };
        let newest = newest.filter(|(checkpoint, _)| !opening.is_outdated(checkpoint));
        let slot = newest.as_ref().map(|(_, slot)| *slot);
        let start = opening
            .start(newest.map(|(checkpoint, _)| checkpoint))
            .await?;
        opening.claim_batches(file.is_some()).await?;
        let mut before = stored_checkpoint(&start);
        let (state, mut core) = opening.recover(start).await?;
        opening.record_missing().await?;
        let unused_manifests = cleaner::attach_manifests(&opening.manifests, &core.segments);
        let is_new = opening.report.created && state.log_end_offset == before.state.log_end_offset;
        let checkpoint_file = match (file, slot) {
            (Some(file), Some(slot)) => {
                checkpoint::make_durable(directory.flusher(), &file).await?;
                opening.drop_below(&mut core.segments, &before).await?;
                CheckpointFile::new(file, &before, slot)
            }
            _ => {
                opening.is_changed = true;
                if is_new {
                    before.unflushed_bytes_max = checkpoint::unflushed_bytes_max(&options.config);
                }
                let path = opening.path.join(CHECKPOINT_FILE);
                checkpoint::first(directory, path, &before, opening.claim.link).await?
            }
        };
        // Only now: without a checkpoint, nothing else records that the log may have gaps.
        opening.remove_manifests(&unused_manifests).await?;
        opening.remove_unused_aborts(&core.segments).await?;
        checkpoint_file.cleaned_to(opening.cleaned_end());
        checkpoint_file.limit_gaps(state.log_end_offset);
        opening.drop_snapshots(&core.segments);
        checkpoint_file.link.reset(opening.claim.link);
        let (is_changed, mut report, path) = (opening.is_changed, opening.report, opening.path);
        count_coverage(directory, &report, &state, &before);
        let (leftovers, claim, truncated) = (opening.leftovers, opening.claim, opening.truncated);
        directory
            .removals()
            .remove_later(Duration::ZERO, Target::Files(leftovers), Vec::new());
        let contents = (state, core);
        let log = LogInner::new(directory, options, path, contents, checkpoint_file, None);
        log.truncated.replace(truncated);
        let found = match slot {
            _ if is_new => Found::New,
            None => Found::WithoutCheckpoint,
            Some(_) if is_changed => Found::Changed,
            Some(_) => Found::AsStopped,
        };
        settle(&log, found, &before).await?;
        replay(&log, claim, &mut report);
        Ok((Log { inner: log }, report))
    })
}

/// Returns the checkpoint of `start`, without the index entries that the files lack.
fn stored_checkpoint(start: &Start) -> RecoveryCheckpoint {
    let mut checkpoint = start.checkpoint.clone();
    if start.index.is_none() {
        // All entries are new to the index files.
        checkpoint.offset_index_entry_count = 0;
        checkpoint.time_index_entry_count = 0;
    }
    checkpoint
}

fn count_coverage(
    directory: &LogDirectory,
    report: &RecoveryReport,
    state: &LogState,
    before: &RecoveryCheckpoint,
) {
    if report.dropped_bytes > 0 {
        directory.reached(CoveragePoint::TornTail);
    }
    if (1..state.log_end_offset).contains(&before.state.log_end_offset) {
        directory.reached(CoveragePoint::RecoveryBehindCheckpoint);
    }
}

/// The state in which a log was found.
enum Found {
    /// It did not exist, and was created.
    New,
    /// Recovered without a checkpoint.
    WithoutCheckpoint,
    /// Recovered from a checkpoint before the log end.
    Changed,
    AsStopped,
}

/// Registers an opened log with its directory. The next recovery can begin at the same checkpoint,
/// so startup waits for a new one only if the log has none.
async fn settle(
    log: &Rc<LogInner>,
    found: Found,
    before: &RecoveryCheckpoint,
) -> Result<(), LogError> {
    aborts::finish(log).await?;
    let active = Rc::clone(log.core.borrow().active());
    match found {
        Found::WithoutCheckpoint => {
            roll::write_indexes(log, &active).await?;
            log.checkpoint.indexes_written(&active);
            checkpoint::make(log).await?;
        }
        _ => log.checkpoint.indexes_found(&active, before),
    }
    log.directory.register(log);
    match found {
        Found::Changed => log.directory.checkpoints().want(log),
        Found::New | Found::WithoutCheckpoint | Found::AsStopped => {}
    }
    Ok(())
}

impl<'a> Opening<'a> {
    fn new(directory: &'a LogDirectory, options: &'a OpenLog, path: PathBuf) -> Opening<'a> {
        Opening {
            directory,
            path,
            options,
            report: RecoveryReport::default(),
            files: BTreeMap::new(),
            txn_indexes: BTreeMap::new(),
            indexes: Vec::new(),
            snapshots: Vec::new(),
            manifests: BTreeMap::new(),
            leftovers: Vec::new(),
            restart: None,
            missing_end: 0,
            is_changed: false,
            claim: Claim::default(),
            truncated: TruncatedFiles::default(),
        }
    }

    /// Finds the batches that old journals have for the log.
    async fn claim_batches(&mut self, has_checkpoint_file: bool) -> Result<(), OpenError> {
        let log = Claimant {
            options: self.options,
            path: &self.path,
            report: &self.report,
            has_history: has_checkpoint_file || self.files.values().any(|size| *size > 0),
        };
        self.directory
            .journaling()
            .claim_batches(&log, &mut self.claim)
            .await
    }

    /// Opens the checkpoint and takes the inventory, after completing an interrupted restart.
    async fn lock_and_list(&mut self) -> Result<Option<OpenCheckpoint>, LogError> {
        loop {
            // The lock precedes every read of the log's files, including their names (rule 4).
            let checkpoint = self.open_checkpoint().await?;
            self.prepare_directory().await?;
            let Some(offset) = self.restart.take() else {
                return Ok(checkpoint);
            };
            restart::resume(self.directory, &self.path, offset, &self.options.config).await?;
        }
    }

    /// Creates the directory if necessary, and lists its files.
    async fn prepare_directory(&mut self) -> Result<(), LogError> {
        let disk = self.directory.disk();
        let failed = |error| LogError::io(&self.path, error);
        let metadata_path = self.path.join(PARTITION_METADATA);
        let entries = match disk.list_dir(&self.path).await {
            Ok(entries) => entries,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
                self.directory
                    .journaling()
                    .release_predecessor(self.options.key())
                    .await?;
                // Parents are not created: a missing log directory must not return with only this
                // log in it.
                disk.create_dir(&self.path).await.map_err(failed)?;
                let created = self.write_metadata().await;
                if created.is_err() {
                    // No later startup could identify its topic. The first error is reported.
                    let temporary = self.path.join(format!("{PARTITION_METADATA}.tmp"));
                    disk.remove_each(vec![temporary, metadata_path]).await;
                    let _ = disk.remove_dir(&self.path).await;
                }
                created?;
                return self.take_inventory(Vec::new()).await;
            }
            Err(error) => return Err(failed(error)),
        };
        if entries.iter().any(|entry| entry.name == PARTITION_METADATA) {
            let wanted = self.options.topic_id;
            let text = self.read_text(&metadata_path).await?;
            let fault = match decode_partition_metadata(&text) {
                Ok(topic_id) if topic_id == wanted => None,
                Ok(topic_id) => Some(format!("has topic id {topic_id}, expected {wanted}")),
                Err(error) => Some(error.to_string()),
            };
            if let Some(fault) = fault {
                let remedy = format!(
                    "{fault}; if the records belong to this topic, set the file's second line to \
                     \"topic_id: {wanted}\", otherwise move the partition directory out of the log \
                     directory"
                );
                return Err(LogError::corrupt(&metadata_path, 0, remedy));
            }
        } else {
            let is_segment = |name| matches!(parse_segment_name(name), Some((_, extension::LOG)));
            if entries.iter().any(|entry| is_segment(&entry.name)) {
                // The file is written before the first segment, and deleted only with the segments.
                let fault = format!(
                    "the file is missing, but the directory has segments; if the records belong to \
                     this topic, recreate the file with the two lines \"version: 0\" and \
                     \"topic_id: {}\", otherwise move the partition directory out of the log \
                     directory",
                    self.options.topic_id
                );
                return Err(LogError::corrupt(&metadata_path, 0, fault));
            }
            self.write_metadata().await?;
        }
        self.take_inventory(entries).await
    }

    /// Writes `partition.metadata` into a directory without segments.
    async fn write_metadata(&mut self) -> Result<(), LogError> {
        let (disk, path) = (self.directory.disk(), self.path.join(PARTITION_METADATA));
        self.report.created = true;
        // An existing directory needs this too: a crash may have preceded the sync of its name.
        let synced = disk.sync_dir(self.directory.path()).await;
        synced.map_err(|error| LogError::flush(self.directory.path(), error))?;
        let text = encode_partition_metadata(self.options.topic_id);
        let written = disk.write_file(&path, text.into_bytes()).await;
        written.map_err(|error| LogError::replacing(&path, error))
    }

    async fn read_text(&self, path: &Path) -> Result<String, LogError> {
        let read = self
            .directory
            .disk()
            .read_file(path, SMALL_FILE_SIZE_MAX)
            .await;
        let bytes = read.map_err(|error| LogError::io(path, error))?;
        String::from_utf8(bytes).map_err(|error| LogError::corrupt(path, 0, error.to_string()))
    }

    /// Scans the batches after the recovery point, truncates the log where the valid ones end, and
    /// builds the log's state.
    async fn recover(&mut self, start: Start) -> Result<(LogState, Core), OpenError> {
        let checkpoint = &start.checkpoint;
        let first_scanned = checkpoint.segment_base_offset;
        let durable_end = start.recovery_point.max(checkpoint.state.log_start_offset);
        if !self.files.contains_key(&first_scanned) {
            if durable_end > first_scanned {
                let path = segment_path(&self.path, first_scanned, extension::LOG);
                return Err(LogError::corrupt(&path, 0, "the segment file is missing").into());
            }
            self.make_segment(first_scanned).await?;
        }
        self.remove_strays(first_scanned).await?;
        let mut state = checkpoint.state.clone();
        let mut segments = self.older_segments(first_scanned);
        if self.directory.breaks(BrokenRule::ForgetsOldSegments) {
            segments.pop_first();
        }
        let scanned: Vec<Offset> = self.files.range(first_scanned..).map(|(&b, _)| b).collect();
        let mut scan = Scan {
            index: start.index,
            position: checkpoint.segment_position,
            state_from: checkpoint.segment_position,
            recovery_point: start.recovery_point,
            mixed: self.claim.mixed_check(durable_end),
            unflushed_bytes_max: checkpoint.unflushed_bytes_max,
            gaps_end: checkpoint.gaps_end,
            has_checkpoint: start.has_checkpoint,
            aborted: self.checkpointed_aborts(checkpoint, &segments).await?,
        };
        if scan.index.is_none() {
            // The index has to be rebuilt from the segment's start.
            self.is_changed = true;
            scan.position = 0;
        }
        let mut active = None;
        for (at, &base_offset) in scanned.iter().enumerate() {
            let later = &scanned[at + 1..];
            let (segment, is_end) = self
                .recover_segment(&mut state, &mut scan, base_offset, later)
                .await?;
            segments.insert(base_offset, Rc::clone(&segment));
            if is_end {
                active = Some(segment);
                break;
            }
        }
        let active = active.expect("the last segment scanned is the end");
        if self.is_changed {
            // The crashed process may not have synced the names of the files that it created, or
            // removed in a truncation.
            let synced = self.directory.disk().sync_dir(&self.path).await;
            synced.map_err(|error| LogError::flush(&self.path, error))?;
        }
        self.check_start(&mut state);
        let first = *segments.keys().next().expect("a log has a segment");
        self.start_with(first, &mut state);
        // The scan may have begun before the log start offset.
        state.epochs.truncate_from_start(state.log_start_offset);
        let core = Core {
            segments,
            partial_unit: self.partial_unit(&active).await?,
            ..Core::default()
        };
        Ok((state, core))
    }

    fn check_start(&self, state: &mut LogState) {
        if self.directory.breaks(BrokenRule::CutsCorruption) {
            state.log_start_offset = state.log_start_offset.min(state.log_end_offset);
        }
        assert!(
            state.log_start_offset <= state.log_end_offset,
            "{}: nothing is cut below the log's start",
            self.options.partition
        );
    }

    /// Raises the log start offset to the first segment, as Kafka does, so that it is in range.
    fn start_with(&mut self, first: Offset, state: &mut LogState) {
        if state.log_start_offset < first {
            self.is_changed = true;
            let from = state.log_start_offset;
            self.report.missing = Some((from, first));
            self.directory
                .coverage()
                .report(|| CorruptionReport::Missing {
                    log: self.path.clone(),
                    from,
                    to: first,
                });
            state.log_start_offset = first;
        }
    }

    /// Marks the segments below the durable log start offset as deleted. The process that raised it
    /// may have crashed before it renamed them all.
    async fn drop_below(
        &mut self,
        segments: &mut BTreeMap<Offset, Rc<Segment>>,
        newest: &RecoveryCheckpoint,
    ) -> Result<(), LogError> {
        let mut dropped: Vec<Rc<Segment>> = Vec::new();
        while let Some(first) = segments.first_entry()
            && *first.key() < newest.segment_base_offset
            && first.get().end_offset.get() <= newest.state.log_start_offset
        {
            dropped.push(first.remove());
        }
        let kept_count = dropped.partition_point(|it| it.base_offset < self.missing_end);
        if kept_count > 0 {
            logging::warn!(path = %self.path.display(), below = self.missing_end,
                "keeping segments that were missing at an earlier startup, and are now below the \
                 log start offset. To serve them, stop the broker, check the directory with \
                 `ringlog log verify` and move {CHECKPOINT_FILE} out of it; otherwise delete them");
        }
        let deleted = &dropped[kept_count..];
        let renamed = log_start::rename_files(self.directory, &self.path, deleted).await?;
        self.leftovers.extend(renamed.into_iter().flatten());
        Ok(())
    }

    /// Discards the snapshots of earlier stops. Like Kafka's `removeStraySnapshots`, it keeps those
    /// at the start of a segment, which truncation needs, and the newest, which Kafka's tools read.
    fn drop_snapshots(&mut self, segments: &BTreeMap<Offset, Rc<Segment>>) {
        let newest = self.snapshots.iter().max().copied();
        let is_kept = |offset: &Offset| segments.contains_key(offset) || Some(*offset) == newest;
        let dropped = self.snapshots.iter().filter(|offset| !is_kept(offset));
        let paths = dropped.map(|&offset| segment_path(&self.path, offset, extension::SNAPSHOT));
        self.leftovers.extend(paths.map(|path| (path, 0)));
    }

    /// Removes empty segment files between others, which would split or end the log. A dying
    /// process can create one after its successor has listed the directory and rolled at another
    /// offset. The first file is kept: Kafka's compaction leaves an empty one for the log start
    /// offset.
    async fn remove_strays(&mut self, first_scanned: Offset) -> Result<(), LogError> {
        let bases = self.files.keys();
        let ends = [bases.clone().next(), bases.clone().next_back()].map(Option::<&_>::copied);
        let is_kept =
            |base_offset| base_offset == first_scanned || ends.contains(&Some(base_offset));
        let is_stray = |&base_offset: &Offset, size: &mut u64| *size == 0 && !is_kept(base_offset);
        let strays: Vec<_> = self.files.extract_if(.., is_stray).collect();
        if strays.is_empty() {
            return Ok(());
        }
        let names = strays
            .into_iter()
            .map(|(base, _)| segment_path(&self.path, base, extension::LOG));
        remove_files(self.directory.disk(), &self.path, names.collect()).await
    }

    fn older_segments(&self, end: Offset) -> BTreeMap<Offset, Rc<Segment>> {
        let mut segments = BTreeMap::new();
        let now = self.directory.reactor().wall_clock();
        let mut next = end;
        for (&base_offset, &size) in self.files.range(..end).rev() {
            let segment = Segment::sealed(base_offset, size, next, now);
            segments.insert(base_offset, segment);
            next = base_offset;
        }
        segments
    }

    async fn make_segment(&mut self, base_offset: Offset) -> Result<(), LogError> {
        self.is_changed = true;
        let path = segment_path(&self.path, base_offset, extension::LOG);
        let disk = self.directory.disk();
        let made = disk
            .open(&path, self.directory.locked_for_writing(true))
            .await;
        made.map_err(|error| LogError::io(&path, error))?;
        let synced = disk.sync_dir(&self.path).await;
        synced.map_err(|error| LogError::flush(&self.path, error))?;
        self.files.insert(base_offset, 0);
        Ok(())
    }

    /// Scans and truncates one segment, which the segments in `later` follow. Also returns whether
    /// the log ends in it.
    async fn recover_segment(
        &mut self,
        state: &mut LogState,
        scan: &mut Scan,
        base_offset: Offset,
        later: &[Offset],
    ) -> Result<(Rc<Segment>, bool), OpenError> {
        let path = segment_path(&self.path, base_offset, extension::LOG);
        let file = self.open_segment(&path).await?;
        let mut segment_scan = SegmentScan {
            file: &file,
            path: &path,
            size: file.size(),
            written_at_most: None,
            mixed: None,
            end_offset: Offset::MAX,
            index_interval_bytes: self.options.config.index_interval_bytes,
            gaps_end: scan.gaps_end,
            producer_reset: self.options.producer_reset,
            aborted: RefCell::new(std::mem::take(&mut scan.aborted)),
        };
        let index = scan.index.take();
        let mut index = index.unwrap_or_else(|| SegmentIndex::new(base_offset));
        let from = scan.position;
        let first_offset = match from {
            0 => base_offset,
            _ => state.log_end_offset,
        };
        let mark =
            written_mark::read_outside_batches(&segment_scan, base_offset, from, first_offset);
        (segment_scan.written_at_most, segment_scan.mixed) = (mark.await?, Some(&scan.mixed));
        let stop = if segment_scan.size < scan.state_from {
            ScanStop::new(segment_scan.size, "unexpected end of file")
        } else {
            let stop = segment_scan.replay(state, &mut index, from, scan.state_from, first_offset);
            stop.await?
        };
        if !self.directory.breaks(BrokenRule::CutsCorruption) {
            scan.check_recovery_point(&path, &stop, state, later)?;
            scan.check_gap(&path, &stop, state.log_end_offset, later)?;
        }
        self.report.scanned_bytes += stop.position - from;
        let end = state.log_end_offset;
        let segment_end = SegmentEnd {
            scan: &segment_scan,
            base_offset,
            from,
            stop: &stop,
            end_offset: end,
            later,
        };
        let continues = !segment_end.ends_log();
        self.truncate_at(&segment_end, scan.unflushed_bytes_max)
            .await?;
        let now = self.directory.reactor().wall_clock();
        let segment = Segment::sealed(base_offset, stop.position, end, now);
        let aborted = segment_scan.aborted.take();
        self.keep_aborts(&segment, aborted, !continues).await?;
        if continues {
            index.seal();
            self.write_sealed_files(&index, state).await?;
            scan.next_segment();
            return Ok((segment, false));
        }
        segment.activate(file, index, now);
        Ok((segment, true))
    }

    /// Opens a segment, once the previous process's last write to it has completed (rule 4).
    async fn open_segment(&self, path: &Path) -> Result<File, LogError> {
        let disk = self.directory.disk();
        let opened = disk
            .open(path, self.directory.locked_for_writing(false))
            .await;
        opened.map_err(|error| LogError::io(path, error))
    }

    /// Writes a sealed segment's indexes, and the producer snapshot at its end. The crashed process
    /// may have created the next segment before it wrote them. A truncation needs that snapshot
    /// once the earlier segments are deleted.
    async fn write_sealed_files(
        &self,
        index: &SegmentIndex,
        state: &LogState,
    ) -> Result<(), LogError> {
        let files = IndexFiles::of(index);
        files
            .write_or_remove(self.directory.space(), &self.path)
            .await?;
        let end = state.log_end_offset;
        if self.snapshots.contains(&end) {
            return Ok(());
        }
        let path = segment_path(&self.path, end, extension::SNAPSHOT);
        let snapshot = state.producers.encode_snapshot();
        let written = self.directory.disk().write_file(&path, snapshot).await;
        written.map_err(|error| LogError::replacing(&path, error))
    }

    /// Removes the segments and snapshots after the log end.
    async fn drop_after_end(&mut self, later: &[Offset], end: Offset) -> Result<(), LogError> {
        self.keep_unless_empty(later).await?;
        let mut names = Vec::new();
        for &base_offset in later {
            for extension in extension::REQUIRED {
                names.push(segment_path(&self.path, base_offset, extension));
            }
        }
        for offset in self.snapshots.extract_if(.., |offset| *offset > end) {
            names.push(segment_path(&self.path, offset, extension::SNAPSHOT));
        }
        if names.is_empty() {
            return Ok(());
        }
        self.is_changed = true;
        remove_files(self.directory.disk(), &self.path, names).await
    }

    /// Returns the bytes of the log's partly filled last unit, with which the next write begins.
    async fn partial_unit(&self, active: &Segment) -> Result<Vec<u8>, LogError> {
        let size = active.size.get();
        let start = align_down(size);
        if start == size {
            return Ok(Vec::new());
        }
        let path = segment_path(&self.path, active.base_offset, extension::LOG);
        let file = active.open_file().expect("the active segment is open");
        let wanted = (size - start) as usize;
        let read = file.read_at(start, wanted, IoClass::Background).await;
        let bytes = read.map_err(|error| LogError::io(&path, error))?;
        if bytes.len() < wanted {
            return Err(LogError::corrupt(
                &path,
                start,
                "the file shrank while it was being read",
            ));
        }
        Ok(bytes.to_vec())
    }
}

fn replay(log: &Rc<LogInner>, claim: Claim, report: &mut RecoveryReport) {
    let now = log.reactor.wall_clock();
    let append = |batch| append_batches(log, &batch, None, now);
    journal::replay::replay(log, claim, report, append);
}

impl Log {
    /// Opens a log. Creates it if it does not exist, and recovers it unless it was stopped cleanly.
    ///
    /// Fails with [`LogError::Corrupt`], and changes nothing, if a torn write cannot explain the
    /// files.
    pub async fn open(
        directory: &LogDirectory,
        options: OpenLog,
    ) -> Result<(Log, RecoveryReport), OpenError> {
        let path = directory.path().join(options.partition.to_string());
        let key = options.key();
        let opened = open_at(directory, options, path.clone()).await;
        opened.inspect_err(|failure| {
            directory.journaling().failed_to_open(key, &path);
            directory.fail_if_flush(failure.error());
        })
    }
}
