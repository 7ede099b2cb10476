//! Verifies one partition's directory as startup would, without starting a broker.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Result};
use std::path::{Path, PathBuf};

use ringlog_log_state::CLUSTER_METADATA_TOPIC;
use ringlog_log_state::{
    FormatError, LeaderEpochCache, LogState, ProducerState, RecoveryCheckpoint, SegmentManifest,
    decode_partition_metadata,
};
use ringlog_protocol::types::Offset;

use super::batch_walk::StoredBatch;
use super::cleaned::AfterSwaps;
use super::files::{Files, read_small_file};
use super::journal::JournalContents;
use super::report::{Report, Severity};
use super::rest::examine_rest;
use super::segment::{BatchObserver, ScannedSegment, SegmentOptions, scan};
use super::state_check::{check_producers, wrong_epoch};
use crate::log::{
    CHECKPOINT_FILE, Judgement, LEADER_EPOCH_CHECKPOINT, LogError, MixedCheck, PARTITION_METADATA,
    Remainder, ScanStop, Unflushed, extension, parse_segment_name, parse_truncated_name,
    segment_path,
};

/// Information about a partition from outside its own directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct PartitionOptions {
    /// The broker recorded a clean shutdown, so no write may be torn.
    pub was_stopped_cleanly: bool,
    /// From the log directory's `recovery-point-offset-checkpoint`, for Kafka partitions.
    pub recovery_point: Offset,
    /// Decompress and read every record.
    pub is_deep: bool,
}

/// Verifies everything in a partition's directory and reports its problems. Fails only if the
/// directory itself cannot be read.
pub fn verify_partition(
    files: &dyn Files,
    directory: &Path,
    options: &PartitionOptions,
    report: &mut Report<'_>,
) -> Result<()> {
    let journals = JournalContents::beside(files, directory);
    verify(files, directory, options, &journals, report).map(|_| ())
}

/// See [`verify_partition`]. Returns the offset after the last valid record.
pub(super) fn verify(
    files: &dyn Files,
    directory: &Path,
    options: &PartitionOptions,
    journals: &JournalContents,
    report: &mut Report<'_>,
) -> Result<Offset> {
    let files = &AfterSwaps::new(files, directory, report)?;
    let mut partition = Partition {
        files,
        directory,
        options,
        segments: BTreeMap::new(),
        manifests: BTreeMap::new(),
        checkpoint: None,
        is_ours: false,
        mixed: MixedCheck::default(),
        watch: Watch {
            is_current: options.was_stopped_cleanly,
            ..Watch::default()
        },
    };
    report.summary.partition_count += 1;
    partition.list(report)?;
    partition.read_checkpoint(report)?;
    partition.read_epochs(report)?;
    partition.check_metadata(report)?;
    partition.mixed = MixedCheck::new(
        partition.recovery_point(),
        journals.linked(files, directory),
    );
    let end = partition.scan_segments(report)?;
    if let Some(journal) = journals.missing(files, directory) {
        let text = format!(
            "the newest records may be only in journal {journal}, which is not in this log \
             directory"
        );
        report.problem(directory, text);
    }
    let journaled = journals.continuing(files, directory, end);
    for (header, bytes) in &journaled {
        report.summary.batch_count += 1;
        report.summary.record_count += u64::from(header.record_count.unsigned_abs());
        report.summary.byte_count += bytes.len() as u64;
    }
    if let Some((last, _)) = journaled.last() {
        let text = format!(
            "offsets {end} to {} are in the journal; the next startup writes them to the segments",
            last.last_offset()
        );
        report.note(directory, text);
    }
    Ok(end)
}

struct Partition<'a> {
    files: &'a dyn Files,
    directory: &'a Path,
    options: &'a PartitionOptions,
    /// Sizes of the `.log` files by base offset.
    segments: BTreeMap<Offset, u64>,
    manifests: BTreeMap<Offset, SegmentManifest>,
    checkpoint: Option<RecoveryCheckpoint>,
    /// The partition has a Ringlog checkpoint file, valid or not.
    is_ours: bool,
    mixed: MixedCheck,
    watch: Watch,
}

impl Partition<'_> {
    fn list(&mut self, report: &mut Report<'_>) -> Result<()> {
        for entry in self.files.list(self.directory)? {
            let path = self.directory.join(&entry.name);
            match parse_segment_name(&entry.name) {
                Some((base_offset, extension::LOG)) => {
                    self.segments.insert(base_offset, entry.size);
                }
                Some((offset, extension::MANIFEST)) => {
                    match SegmentManifest::decode(&read_small_file(self.files, &path)?, offset) {
                        Ok(manifest) => {
                            self.manifests.insert(offset, manifest);
                        }
                        Err(error) => report.problem(&path, error.to_string()),
                    }
                }
                Some((offset, extension::SNAPSHOT)) => {
                    match ProducerState::decode_snapshot(&read_small_file(self.files, &path)?) {
                        Ok(state) => {
                            self.watch.snapshots.insert(offset, (path, state));
                        }
                        Err(error) => report.problem(&path, error.to_string()),
                    }
                }
                _ if parse_truncated_name(&entry.name).is_some() => {
                    report.note(
                        &path,
                        "batches that recovery has truncated; they are not served",
                    );
                }
                _ => {}
            }
            self.is_ours |= entry.name == CHECKPOINT_FILE;
        }
        Ok(())
    }

    /// Reads Ringlog's checkpoint. One torn slot is normal after a crash; two are not.
    fn read_checkpoint(&mut self, report: &mut Report<'_>) -> Result<()> {
        if !self.is_ours {
            return Ok(());
        }
        let path = self.directory.join(CHECKPOINT_FILE);
        let bytes = read_small_file(self.files, &path)?;
        let newest = RecoveryCheckpoint::newest(&bytes).map(|(checkpoint, _)| checkpoint);
        let (first, second) = bytes.split_at(bytes.len() / 2);
        for (number, slot) in [first, second].into_iter().enumerate() {
            let Err(error) = RecoveryCheckpoint::decode(slot) else {
                continue;
            };
            match error {
                FormatError::Version(version) => {
                    let text = format!(
                        "slot {number} has unknown version {version}, possibly from a newer release"
                    );
                    report.problem(&path, text);
                }
                // The second slot is empty until the second checkpoint.
                _ if slot.iter().all(|&byte| byte == 0) && newest.is_some() => {}
                error if newest.is_some() => {
                    report.note(&path, format!("slot {number} is torn: {error}"));
                }
                error => report.problem(&path, format!("slot {number}: {error}")),
            }
        }
        self.watch.recovery = newest.clone().map(|checkpoint| (path, checkpoint));
        self.checkpoint = newest;
        Ok(())
    }

    fn read_epochs(&mut self, report: &mut Report<'_>) -> Result<()> {
        let path = self.directory.join(LEADER_EPOCH_CHECKPOINT);
        let Some(bytes) = self.read_if_there(&path)? else {
            return Ok(());
        };
        let text = String::from_utf8_lossy(&bytes);
        match LeaderEpochCache::decode(&text) {
            Ok(epochs) => {
                if epochs.encode().trim_end() != text.trim_end() {
                    report.problem(
                        &path,
                        "leader epochs or their start offsets are not increasing",
                    );
                }
                self.watch.epochs.push((path, epochs));
            }
            Err(error) => report.problem(&path, error.to_string()),
        }
        Ok(())
    }

    fn check_metadata(&self, report: &mut Report<'_>) -> Result<()> {
        let path = self.directory.join(PARTITION_METADATA);
        let Some(bytes) = self.read_if_there(&path)? else {
            // No crash leaves segments without a checkpoint. Kafka's metadata log has none.
            if self.is_ours && !self.segments.is_empty() {
                report.problem(
                    &path,
                    "file is missing; the partition stays offline until you recreate it. The \
                     broker logs the required contents at startup",
                )
            } else {
                report.note(&path, "file is missing")
            }
            return Ok(());
        };
        if let Err(error) = decode_partition_metadata(&String::from_utf8_lossy(&bytes)) {
            report.problem(&path, error.to_string());
        }
        Ok(())
    }

    fn read_if_there(&self, path: &Path) -> Result<Option<Vec<u8>>> {
        match read_small_file(self.files, path) {
            Ok(bytes) => Ok(Some(bytes)),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Returns the offset below which everything was durable.
    fn recovery_point(&self) -> Offset {
        let own = self.checkpoint.as_ref();
        own.map_or(self.options.recovery_point, |checkpoint| {
            checkpoint.state.log_end_offset
        })
    }

    /// Returns the offset below which gaps are allowed: anywhere in a Kafka log, otherwise as far
    /// as the log was imported or cleaned.
    fn gaps_end(&self) -> Offset {
        match (self.is_ours, &self.checkpoint) {
            (false, _) => Offset::MAX,
            (true, Some(checkpoint)) => checkpoint.gaps_end.max(self.cleaned_end()),
            (true, None) => self.cleaned_end(),
        }
    }

    fn cleaned_end(&self) -> Offset {
        let last = self.manifests.values().next_back();
        last.map_or(0, |manifest| manifest.end_offset)
    }

    /// Compares a cleaned segment with its manifest, and with the base offset of the next segment.
    fn check_manifest(
        &self,
        base_offset: Offset,
        scanned: &ScannedSegment,
        next: Option<&Offset>,
        report: &mut Report<'_>,
    ) {
        let Some(manifest) = self.manifests.get(&base_offset) else {
            return;
        };
        let (path, end) = (
            segment_path(self.directory, base_offset, extension::LOG),
            manifest.end_offset,
        );
        if let Err(fault) = manifest.check(&scanned.digest) {
            report.problem(&path, fault);
        }
        if let Some(&next) = next.filter(|&&next| next > end.max(self.log_start_offset())) {
            let text = format!("records from offset {end} to {next} are missing");
            report.problem(self.directory, text);
        }
    }

    fn log_start_offset(&self) -> Offset {
        let own = self.checkpoint.as_ref();
        let first = self.segments.keys().next().copied().unwrap_or(0);
        own.map_or(first, |checkpoint| checkpoint.state.log_start_offset)
    }

    /// Scans all segments in order. Returns the offset after the last valid record.
    fn scan_segments(&mut self, report: &mut Report<'_>) -> Result<Offset> {
        let bases: Vec<Offset> = self.segments.keys().copied().collect();
        let start = self.log_start_offset();
        let first = bases.first().copied().unwrap_or(start);
        if first > start && self.is_ours {
            let text = format!("records from offset {start} to {first} are missing");
            report.problem(self.directory, text);
        }
        // Compaction keeps only the batch that was a producer's last at the time.
        self.watch.scanned_from = if self.manifests.is_empty() {
            first
        } else {
            first.max(self.gaps_end())
        };
        let mut state = LogState {
            log_end_offset: first,
            ..LogState::default()
        };
        let mut gap_count = 0;
        for (at, &base_offset) in bases.iter().enumerate() {
            let later = &bases[at + 1..];
            if (state.log_end_offset + 1..=self.gaps_end()).contains(&base_offset) {
                gap_count += 1;
            }
            if base_offset >= state.log_end_offset {
                state.log_end_offset = base_offset;
            }
            let scanned = self.scan_segment(base_offset, later.is_empty(), &mut state, report)?;
            gap_count += scanned.gap_count;
            self.check_manifest(base_offset, &scanned, later.first(), report);
            if self.judge(&scanned, base_offset, later, state.log_end_offset, report)? {
                break;
            }
        }
        if gap_count > 0 {
            let text = format!("the offsets have {gap_count} gap(s), as expected after compaction");
            report.note(self.directory, text);
        }
        self.check_end(&state, report);
        Ok(state.log_end_offset)
    }

    fn scan_segment(
        &mut self,
        base_offset: Offset,
        is_last: bool,
        state: &mut LogState,
        report: &mut Report<'_>,
    ) -> Result<ScannedSegment> {
        let checkpoint = self.checkpoint.as_ref();
        // Kafka 4.4 does not trim the active indexes of its metadata log at shutdown.
        let is_metadata = self
            .directory
            .ends_with(format!("{CLUSTER_METADATA_TOPIC}-0"));
        let is_preallocated = is_metadata && is_last && !self.is_ours;
        let is_settled = (self.options.was_stopped_cleanly && !is_preallocated)
            || checkpoint.is_some_and(|checkpoint| base_offset < checkpoint.segment_base_offset);
        let options = SegmentOptions {
            base_offset,
            gaps_end: self.gaps_end(),
            is_deep: self.options.is_deep,
            is_settled,
            recovery_point: self.recovery_point(),
            is_last,
            index_missing: match (self.is_ours, is_last) {
                (_, true) => None,
                // A Ringlog crash never loses an index file. Kafka rebuilds them at startup.
                (true, false) => is_settled.then_some(Severity::Problem),
                (false, false) => Some(Severity::Note),
            },
        };
        self.watch.segment = base_offset;
        let place = (self.files, self.directory);
        let scanned = scan(place, &options, &self.mixed, state, &mut self.watch, report)?;
        if let Some((path, checkpoint)) = &self.watch.recovery
            && checkpoint.segment_base_offset == base_offset
        {
            if scanned.stop.position == checkpoint.segment_position {
                self.watch.recovery_point_met |= state.log_end_offset == self.recovery_point();
                let replayed = &state.producers;
                let (stored, from) = (&checkpoint.state.producers, self.watch.scanned_from);
                check_producers(path, stored, replayed, from, report);
            }
            let named = (
                checkpoint.offset_index_entry_count as usize,
                checkpoint.time_index_entry_count as usize,
            );
            if scanned.offset_entry_count < named.0 || scanned.time_entry_count < named.1 {
                let text = format!(
                    "the checkpoint expects {} offset index and {} time index entries, but the \
                     files have {} and {}",
                    named.0, named.1, scanned.offset_entry_count, scanned.time_entry_count
                );
                report.problem(path, text);
            }
        }
        Ok(scanned)
    }

    /// Classifies and reports the end of a segment's valid batches. Returns `true` if the log ends
    /// there.
    fn judge(
        &self,
        scanned: &ScannedSegment,
        base_offset: Offset,
        later: &[Offset],
        end: Offset,
        report: &mut Report<'_>,
    ) -> Result<bool> {
        let stop = &scanned.stop;
        let path = segment_path(self.directory, base_offset, extension::LOG);
        let next = later.first().copied();
        // Compaction may have removed the last records of a segment.
        let ends_in_gap = stop.fault.is_empty()
            && next.is_some_and(|next| (end..=self.gaps_end()).contains(&next));
        let continues = next == Some(end) || ends_in_gap;
        let point = self.recovery_point();
        if !continues && end < next.map_or(point, |next| next.min(point)) {
            let why = match stop.fault.as_str() {
                "" => "unexpected end of records",
                fault => fault,
            };
            let text = format!("corrupt: {why} below the recovery point {point}");
            report.add(Severity::Problem, &path, Some(stop.position), text);
            return Ok(next.is_none());
        }
        let after = if continues { &[] } else { later };
        let unflushed_bytes_max = self
            .checkpoint
            .as_ref()
            .map_or(0, |it| it.unflushed_bytes_max);
        let unflushed = Some(Unflushed::of(unflushed_bytes_max, false));
        let file = self.files.open(&path)?;
        let found = examine_rest(&*file, stop.position, base_offset, end, unflushed)?;
        let judgement = Judgement::new(unflushed_bytes_max, &path, stop, found.flushed_end_max);
        let torn = match self.inspect_tail(judgement, &found.remainder, stop, after, end)? {
            Ok(torn) => torn,
            Err(error) => {
                // The error already names the file and position.
                report.problem(self.directory, error.to_string());
                return Ok(!continues);
            }
        };
        let why = match stop.fault.as_str() {
            "" => "zeros",
            fault => fault,
        };
        let severity = if self.options.was_stopped_cleanly {
            Severity::Problem
        } else {
            Severity::Note
        };
        let (severity, text) = if torn.byte_count > 0 || !after.is_empty() {
            let text = format!(
                "torn tail: {why}; the next startup truncates the following {} bytes, including {} \
                 complete batches",
                torn.byte_count, torn.batch_count
            );
            (severity, text)
        } else if found.is_recycled {
            let text = "the rest of this recycled file holds batches from its previous segment";
            (severity, text.to_owned())
        } else if self.segments[&base_offset] > stop.position && next.is_some() {
            let text = "zeros after the last batch of a sealed segment";
            (Severity::Note, text.to_owned())
        } else {
            return Ok(!continues);
        };
        report.add(severity, &path, Some(stop.position), text);
        Ok(!continues)
    }

    /// Adds the `rest` of the segment in which the valid batches stop, and the `later` segments, to
    /// a judgement (rule 8).
    fn inspect_tail<'a>(
        &self,
        mut judgement: Judgement<'a>,
        rest: &Remainder,
        stop: &ScanStop,
        later: &[Offset],
        end: Offset,
    ) -> Result<std::result::Result<Judgement<'a>, LogError>> {
        let mut judged = judgement.add_rest(rest, stop.position);
        for &base_offset in later {
            let path = segment_path(self.directory, base_offset, extension::LOG);
            let found = examine_rest(&*self.files.open(&path)?, 0, base_offset, end, None)?;
            judged = judged.and_then(|()| judgement.add_rest(&found.remainder, 0));
        }
        Ok(judged.map(|()| judgement))
    }

    /// Checks that the scan reached the offsets that the small files name.
    fn check_end(&self, state: &LogState, report: &mut Report<'_>) {
        let end = state.log_end_offset;
        if let Some((path, checkpoint)) = &self.watch.recovery {
            let point = checkpoint.state.log_end_offset;
            let start = checkpoint.state.log_start_offset;
            if !self.watch.recovery_point_met && point > 0 {
                let text = format!(
                    "no batch ends at the recovery point {point} (byte {} of segment {})",
                    checkpoint.segment_position, checkpoint.segment_base_offset
                );
                report.problem(path, text);
            }
            if start > end {
                report.problem(
                    path,
                    format!("log start offset {start} is beyond the log end offset {end}"),
                );
            }
        }
        for (&offset, (path, stored)) in &self.watch.snapshots {
            if offset > end {
                report.note(
                    path,
                    format!("the snapshot's offset is beyond the log end offset {end}"),
                );
            } else if offset == end {
                let (replayed, from) = (&state.producers, self.watch.scanned_from);
                check_producers(path, stored, replayed, from, report);
            }
        }
    }
}

/// The contents of the partition's small files, which are checked during the scan.
#[derive(Default)]
struct Watch {
    /// The segment that is being scanned.
    segment: Offset,
    /// From this offset on, the segments have every batch that was appended.
    scanned_from: Offset,
    /// Producer snapshots by offset.
    snapshots: BTreeMap<Offset, (PathBuf, ProducerState)>,
    /// The epochs of `leader-epoch-checkpoint`, until a batch contradicts them.
    epochs: Vec<(PathBuf, LeaderEpochCache)>,
    /// The epochs were written at the log end offset.
    is_current: bool,
    recovery: Option<(PathBuf, RecoveryCheckpoint)>,
    recovery_point_met: bool,
}

impl BatchObserver for Watch {
    fn before(&mut self, batch: &StoredBatch<'_>, state: &LogState, report: &mut Report<'_>) {
        let passed = state.log_end_offset..=batch.header.base_offset;
        for (path, stored) in self.snapshots.range(passed).map(|(_, recorded)| recorded) {
            check_producers(path, stored, &state.producers, self.scanned_from, report);
        }
        if let Some((path, checkpoint)) = &self.recovery
            && checkpoint.segment_base_offset == self.segment
            && checkpoint.segment_position == batch.position
        {
            self.recovery_point_met = checkpoint.state.log_end_offset == state.log_end_offset;
            let stored = &checkpoint.state.producers;
            check_producers(path, stored, &state.producers, self.scanned_from, report);
        }
        // Report a file only once: all later batches would repeat the problem.
        self.epochs.retain(|(path, epochs)| {
            let fault = wrong_epoch(epochs, &batch.header, self.is_current);
            if let Some(fault) = &fault {
                report.problem(path, fault.as_str());
            }
            fault.is_none()
        });
    }
}
