//! `ringlog log dump`: prints Ringlog's and Kafka's files like Kafka's DumpLogSegments, with the
//! same field names.

use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use ringlog_log_state::journal::UNREPLAYED_FILE;
use ringlog_log_state::journal_link::FrameSet;
use ringlog_log_state::{RecoveryCheckpoint, SegmentManifest};
use ringlog_node_cli::terminal::output::Output;
use ringlog_protocol::batch::{
    BatchHeader, BatchView, Codec, ControlRecord, DECOMPRESSED_SIZE_MAX, Decompressor, Record,
    RecordIter, ScanEnd, TimestampType,
};
use ringlog_protocol::types::Offset;
use ringlog_state::metadata::{CLUSTER_METADATA_TOPIC, MetadataRecord, may_hold_scram_keys};
use ringlog_storage::inspect::{
    BatchWalk, FileKind, Files, JournalContents, StoredBatch, find_batches, manifest_base_offset,
    read_small_file, written_at_most,
};
use ringlog_storage::log::{extension, parse_segment_name, parse_truncated_name};
use serde_json::Value;

use super::args::DumpArgs;
use super::disk_files::DiskFiles;
use super::line::{Line, Style, bytes_value};
use super::quorum;
use super::small_files;

/// Prints each named file, and the known files in each directory. Content that does not match its
/// file's type is reported inline, and makes the command fail at the end.
pub(super) fn run(args: &DumpArgs) -> Result<()> {
    let mut dump = Dump {
        args,
        style: if args.json { Style::Json } else { Style::Text },
        out: Output::new(),
        decompressor: Decompressor::new(),
        fault_count: 0,
        journals: None,
        segment_end: None,
    };
    for path in &args.paths {
        let is_dir = std::fs::metadata(path)
            .with_context(|| format!("cannot read {}", path.display()))?
            .is_dir();
        if is_dir {
            dump.directory(path, true)?;
        } else {
            dump.file(path)?;
        }
    }
    dump.out.flush()?;
    match dump.fault_count {
        0 => Ok(()),
        count => bail!(
            "found {count} unreadable or corrupt item(s); see the `fault` entries in the output"
        ),
    }
}

struct Dump<'a> {
    args: &'a DumpArgs,
    style: Style,
    out: Output,
    decompressor: Decompressor,
    fault_count: u64,
    /// The last log directory whose journals were read.
    journals: Option<(PathBuf, JournalContents)>,
    /// The offset and position after the current segment; `None` if its end was not reached.
    segment_end: Option<(Offset, u64)>,
}

impl Dump<'_> {
    /// All known files of a directory, and of the partitions in it.
    fn directory(&mut self, path: &Path, descends: bool) -> Result<()> {
        let failed = || format!("cannot read {}", path.display());
        for entry in DiskFiles.list(path).with_context(failed)? {
            let inside = path.join(&entry.name);
            if entry.is_dir && descends {
                self.directory(&inside, false)?;
            } else if !entry.is_dir && is_known(&entry.name) {
                self.file(&inside)?;
            }
        }
        Ok(())
    }

    fn file(&mut self, path: &Path) -> Result<()> {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        if let Some(base_offset) = manifest_base_offset(&name) {
            return self.manifest(path, base_offset);
        }
        if name == quorum::FILE_NAME {
            if self.style == Style::Text {
                writeln!(self.out, "Dumping {}", path.display())?;
            }
            return match quorum::describe(path) {
                Ok(line) => self.print(path, line),
                Err(fault) => self.fault(path, None, &fault),
            };
        }
        if name == UNREPLAYED_FILE || FrameSet::parse(&name).is_some() {
            return self.segment(path, 0);
        }
        if let Some(offsets) = parse_truncated_name(&name) {
            return self.truncated(path, offsets.start);
        }
        let Some(kind) = FileKind::of(&name) else {
            bail!(
                "{}: unrecognized file name; expected a .log, .index, .timeindex, .txnindex, \
                 .snapshot, .manifest, .truncated or .checkpoint file, or one of a log directory's \
                 checkpoint files",
                path.display()
            );
        };
        if self.style == Style::Text {
            writeln!(self.out, "Dumping {}", path.display())?;
        }
        let dumped = match kind {
            FileKind::Segment { base_offset } => self
                .segment(path, base_offset)
                .and_then(|()| self.journaled(path, base_offset)),
            kind => self.small_file(path, kind),
        };
        dumped.map_err(|error| match error.downcast::<std::io::Error>() {
            // The reader of the output has closed its pipe, which is not the file's error.
            Ok(error) if error.kind() == std::io::ErrorKind::BrokenPipe => error.into(),
            Ok(error) => anyhow::Error::new(error).context(format!("{}", path.display())),
            Err(error) => error,
        })
    }

    /// Prints a line. In JSON, it includes the file's name.
    fn print(&mut self, path: &Path, line: Line) -> Result<()> {
        let line = match self.style {
            Style::Text => line,
            Style::Json => line.with("file", path.display().to_string()),
        };
        Ok(line.print(self.style, &mut self.out)?)
    }

    fn fault(&mut self, path: &Path, position: Option<u64>, fault: &str) -> Result<()> {
        self.fault_count += 1;
        let line = Line::new("fault").with("fault", fault);
        let line = match position {
            Some(position) => line.with("position", position),
            None => line,
        };
        self.print(path, line)
    }

    fn segment(&mut self, path: &Path, base_offset: Offset) -> Result<()> {
        let file = DiskFiles.open(path)?;
        if self.style == Style::Text {
            writeln!(self.out, "Log starting offset: {base_offset}")?;
        }
        let is_recycled = written_at_most(&*file, base_offset)?.is_some();
        let is_metadata = is_metadata_segment(path);
        let mut walk = BatchWalk::new(&*file, 0);
        let mut position = 0;
        self.segment_end = Some((base_offset, 0));
        while let Some(batch) = walk.next_batch()? {
            let end = batch.position + batch.header.size_in_bytes() as u64;
            if end > self.args.max_bytes {
                self.segment_end = None;
                return Ok(());
            }
            if is_recycled && batch.header.base_offset < base_offset {
                return self.recycled(path, position, file.size());
            }
            position = end;
            if batch.crc.is_ok() {
                self.segment_end = Some((batch.header.next_offset(), end));
            }
            self.fault_count += u64::from(batch.crc.is_err());
            self.batch(path, &batch, is_metadata)?;
        }
        match walk.end() {
            None | Some(ScanEnd::Complete) => Ok(()),
            Some(_) if position >= self.args.max_bytes => Ok(()),
            Some(_) if is_recycled => self.recycled(path, position, file.size()),
            Some(ScanEnd::Zeros) => {
                let line = Line::new("zeros").with("zerosFrom", position);
                self.print(path, line.with("size", file.size()))
            }
            Some(ScanEnd::Truncated { needed }) => {
                let left = file.size() - position;
                let fault = format!("truncated batch: expected {needed} bytes, found {left}");
                self.fault(path, Some(position), &fault)
            }
            Some(ScanEnd::Corrupt(error)) => self.fault(path, Some(position), &error.to_string()),
        }
    }

    /// Prints the batches that follow a partition's last segment in the journals, at the positions
    /// that they would have in it.
    fn journaled(&mut self, segment: &Path, base_offset: Offset) -> Result<()> {
        let whole = segment.canonicalize()?;
        let (Some(partition), Some((end, mut position))) = (whole.parent(), self.segment_end)
        else {
            return Ok(());
        };
        let entries = DiskFiles.list(partition).unwrap_or_default();
        let names = entries.iter().filter_map(|it| parse_segment_name(&it.name));
        let bases = names.filter_map(|(base, kind)| (kind == extension::LOG).then_some(base));
        if bases.max() != Some(base_offset) {
            return Ok(());
        }
        let above = partition.parent().unwrap_or(partition);
        let known = self.journals.take().filter(|(of, _)| of == above);
        let read = || {
            (
                above.to_owned(),
                JournalContents::beside(&DiskFiles, partition),
            )
        };
        let (_, journals) = self.journals.insert(known.unwrap_or_else(read));
        let batches = journals.continuing(&DiskFiles, partition, end);
        if !batches.is_empty() {
            self.print(segment, Line::new("journal").with("journalFrom", end))?;
        }
        for (header, bytes) in batches {
            if position + bytes.len() as u64 > self.args.max_bytes {
                break;
            }
            let view = BatchView::parse(&bytes)?;
            let batch = StoredBatch {
                position,
                header,
                crc: Ok(()),
                view: None,
            };
            self.print(segment, batch_line(&batch))?;
            if self.args.records {
                self.records(segment, &view, false)?;
            }
            position += bytes.len() as u64;
        }
        Ok(())
    }

    /// Prints the valid batches that recovery has saved. The bytes between them are no fault here,
    /// because they are the reason for the file.
    fn truncated(&mut self, path: &Path, first_offset: Offset) -> Result<()> {
        let file = DiskFiles.open(path)?;
        if self.style == Style::Text {
            writeln!(self.out, "Dumping {}", path.display())?;
        }
        let is_metadata = is_metadata_segment(path);
        let mut walk = BatchWalk::new(&*file, 0);
        for position in find_batches(&*file, first_offset)? {
            if position > walk.position() {
                self.skipped(path, walk.position(), position)?;
                walk = BatchWalk::new(&*file, position);
            }
            let batch = walk.next_batch()?.context("the file has changed")?;
            if position + batch.header.size_in_bytes() as u64 > self.args.max_bytes {
                return Ok(());
            }
            self.batch(path, &batch, is_metadata)?;
        }
        if walk.position() < file.size() {
            self.skipped(path, walk.position(), file.size())?;
        }
        Ok(())
    }

    fn skipped(&mut self, path: &Path, from: u64, to: u64) -> Result<()> {
        let line = Line::new("invalid").with("invalidFrom", from);
        self.print(path, line.with("invalidTo", to))
    }

    fn batch(&mut self, path: &Path, batch: &StoredBatch<'_>, is_metadata: bool) -> Result<()> {
        self.print(path, batch_line(batch))?;
        match &batch.view {
            _ if !self.args.records => Ok(()),
            Some(view) => self.records(path, view, is_metadata),
            None => self.fault(
                path,
                Some(batch.position),
                "the batch is too large to print its records",
            ),
        }
    }

    /// Reports that the rest of the file is torn, or left from the segment that used it before.
    fn recycled(&mut self, path: &Path, position: u64, size: u64) -> Result<()> {
        let line = Line::new("recycled").with("recycledFrom", position);
        self.print(path, line.with("size", size))
    }

    fn records(&mut self, path: &Path, batch: &BatchView<'_>, is_metadata: bool) -> Result<()> {
        // A corrupt batch is shown as far as it can be read.
        let records = match self.decompressor.records(batch, DECOMPRESSED_SIZE_MAX) {
            Ok(records) => records,
            Err(error) => return self.fault(path, None, &error.to_string()),
        };
        for record in RecordIter::new(batch.header(), &records) {
            match record {
                Ok(record) => {
                    if self.style == Style::Text {
                        write!(self.out, "| ")?;
                    }
                    self.print(path, record_line(batch.header(), &record, is_metadata))?;
                }
                Err(error) => return self.fault(path, None, &error.to_string()),
            }
        }
        Ok(())
    }

    fn small_file(&mut self, path: &Path, kind: FileKind) -> Result<()> {
        let bytes = read_small_file(&DiskFiles, path)?;
        let lines = match kind {
            FileKind::RecoveryCheckpoint => return self.recovery_checkpoint(path, &bytes),
            kind => small_files::lines(kind, &bytes),
        };
        match lines {
            Ok(lines) => lines
                .into_iter()
                .try_for_each(|line| self.print(path, line)),
            Err(error) => self.fault(path, None, &error.to_string()),
        }
    }

    fn manifest(&mut self, path: &Path, base_offset: Offset) -> Result<()> {
        if self.style == Style::Text {
            writeln!(self.out, "Dumping {}", path.display())?;
        }
        let bytes =
            read_small_file(&DiskFiles, path).with_context(|| path.display().to_string())?;
        match SegmentManifest::decode(&bytes, base_offset) {
            Ok(manifest) => self.print(path, small_files::manifest_line(&manifest)),
            Err(error) => self.fault(path, None, &error.to_string()),
        }
    }

    /// Prints both slots, and the producers and epochs of the newer one.
    fn recovery_checkpoint(&mut self, path: &Path, bytes: &[u8]) -> Result<()> {
        let newest = RecoveryCheckpoint::newest(bytes);
        let (first, second) = bytes.split_at(bytes.len() / 2);
        for (slot, bytes) in [first, second].into_iter().enumerate() {
            match RecoveryCheckpoint::decode(bytes) {
                Ok(checkpoint) => {
                    self.print(path, small_files::checkpoint_line(slot, &checkpoint))?
                }
                // One slot is empty until the second checkpoint, and may be torn after a crash.
                Err(error) if newest.is_some() => {
                    let line = Line::new("checkpoint").with("slot", slot);
                    self.print(path, line.with("unused", error.to_string()))?;
                }
                Err(error) => self.fault(path, None, &format!("slot {slot}: {error}"))?,
            }
        }
        let Some((checkpoint, _)) = newest else {
            return Ok(());
        };
        for line in small_files::epoch_lines(&checkpoint.state.epochs) {
            self.print(path, line)?;
        }
        for entry in checkpoint.state.producers.iter() {
            self.print(path, small_files::producer_line(entry))?;
        }
        Ok(())
    }
}

fn is_known(name: &str) -> bool {
    FileKind::of(name).is_some()
        || manifest_base_offset(name).is_some()
        || name == quorum::FILE_NAME
        || parse_truncated_name(name).is_some()
}

fn batch_line(batch: &StoredBatch<'_>) -> Line {
    let header = &batch.header;
    let codec = header.codec().map_or("unknown", Codec::name);
    Line::new("batch")
        .with("baseOffset", header.base_offset)
        .with("lastOffset", header.last_offset())
        .with("count", header.record_count)
        .with("baseSequence", header.base_sequence)
        .with("lastSequence", header.last_sequence())
        .with("producerId", header.producer_id)
        .with("producerEpoch", header.producer_epoch)
        .with("partitionLeaderEpoch", header.partition_leader_epoch)
        .with("isTransactional", header.is_transactional())
        .with("isControl", header.is_control())
        .with_option("deleteHorizonMs", header.delete_horizon_ms())
        .with("position", batch.position)
        .with("baseTimestamp", header.base_timestamp)
        .with("maxTimestamp", header.max_timestamp)
        .with("timestampType", timestamp_name(header))
        .with("size", header.size_in_bytes())
        .with("magic", 2)
        .with("compresscodec", codec)
        .with("crc", header.crc)
        .with("isvalid", batch.crc.is_ok())
}

fn timestamp_name(header: &BatchHeader) -> &'static str {
    match header.timestamp_type() {
        TimestampType::CreateTime => "CreateTime",
        TimestampType::LogAppendTime => "LogAppendTime",
    }
}

fn record_line(header: &BatchHeader, record: &Record<'_>, is_metadata: bool) -> Line {
    let size = |bytes: Option<&[u8]>| bytes.map_or(-1, |bytes| bytes.len() as i64);
    let line = Line::new("record")
        .with("offset", record.offset)
        .with(timestamp_name(header), record.timestamp)
        .with("keySize", size(record.key))
        .with("valueSize", size(record.value));
    // Sequences follow offsets, which compaction does not renumber.
    let delta = record.offset.wrapping_sub(header.base_offset) as i32;
    let line = match header.base_sequence {
        first @ 0.. => line.with("sequence", first.wrapping_add(delta) & i32::MAX),
        _ => line,
    };
    let headers = record.headers.map(|header| {
        let value = header.value.map_or(Value::Null, bytes_value);
        Value::from(vec![bytes_value(header.key), value])
    });
    let line = line.with("headers", Value::Array(headers.collect()));
    if header.is_control() {
        return match ControlRecord::parse(record) {
            Ok(ControlRecord::EndTransaction {
                is_commit,
                coordinator_epoch,
            }) => line
                .with("endTxnMarker", if is_commit { "COMMIT" } else { "ABORT" })
                .with("coordinatorEpoch", coordinator_epoch),
            Ok(ControlRecord::LeaderChange(change)) => line
                .with("leaderChange", change.leader_id)
                .with("voters", change.voters),
            Ok(ControlRecord::Other(kind)) => line.with("controlType", kind),
            Err(error) => line.with("controlFault", error.to_string()),
        };
    }
    let payload = record.value.map(|value| {
        if is_metadata {
            printable_metadata(value).map_or_else(|| bytes_value(value), Value::from)
        } else {
            bytes_value(value)
        }
    });
    line.with_option("key", record.key.map(bytes_value))
        .with_option("payload", payload)
}

/// Returns whether a segment lies in a metadata log: Ringlog's, Kafka's or an imported one.
fn is_metadata_segment(path: &Path) -> bool {
    let path = std::fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    let directory = path.parent().and_then(Path::file_name).unwrap_or_default();
    (directory.to_string_lossy()).starts_with(&format!("{CLUSTER_METADATA_TOPIC}-"))
}

/// Returns text in place of the bytes of a mirror or security record, without SCRAM keys.
fn printable_metadata(value: &[u8]) -> Option<String> {
    match MetadataRecord::decode(value) {
        Ok(MetadataRecord::Security(record)) => Some(record.to_string()),
        Ok(MetadataRecord::Mirror(record)) => Some(format!("{record:?}")),
        _ => may_hold_scram_keys(value).then(|| "[hidden]".to_owned()),
    }
}
