//! Where recovery begins: at the newest checkpoint, or without one at the first segment.

use ringlog_io::{File, IoClass};
use ringlog_log_state::{
    FoundCheckpoints, LogState, OffsetIndexEntry, ProducerState, RecoveryCheckpoint,
    SNAPSHOT_SIZE_MAX,
};
use ringlog_protocol::types::Offset;

use crate::log::index::entries::{Entry, SegmentIndex, before_last_block};
use crate::log::index::files::read_entries;
use crate::log::open::Opening;
use crate::log::{CHECKPOINT_FILE, LogError, extension, segment_path};

/// Both slots of a checkpoint file up to this size, which is nearly every one, take a single read.
const READ_TOGETHER_MAX: u64 = 1 << 20;

/// A locked checkpoint file, and the newest checkpoint in it with its slot.
pub(super) type OpenCheckpoint = (File, Option<(RecoveryCheckpoint, usize)>);

/// Where the scan starts.
pub(super) struct Start {
    pub(super) checkpoint: RecoveryCheckpoint,
    /// Offset below which nothing is ever truncated (rule 8).
    pub(super) recovery_point: Offset,
    pub(super) index: Option<SegmentIndex>,
    pub(super) has_checkpoint: bool,
}

/// Reads both slots of a checkpoint file of any size.
async fn read_slots(file: &File) -> std::io::Result<FoundCheckpoints> {
    let (size, middle) = (file.size(), file.size() / 2);
    let read = |from, end| file.read_at(from, (end - from) as usize, IoClass::Background);
    if size <= READ_TOGETHER_MAX {
        return Ok(FoundCheckpoints::of(&read(0, size).await?));
    }
    let mut found = FoundCheckpoints::default();
    found.add(0, &read(0, middle).await?);
    found.add(1, &read(middle, size).await?);
    Ok(found)
}

impl Opening<'_> {
    /// Returns the locked checkpoint file and its newest checkpoint.
    pub(super) async fn open_checkpoint(&mut self) -> Result<Option<OpenCheckpoint>, LogError> {
        let path = self.path.join(CHECKPOINT_FILE);
        let file = match self
            .directory
            .disk()
            .open(&path, self.directory.locked_for_writing(false))
            .await
        {
            Ok(file) => file,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(LogError::io(&path, error)),
        };
        let read = read_slots(&file).await;
        let found = read.map_err(|error| LogError::io(&path, error))?;
        if let Some(version) = found.newer_version {
            let fault = format!(
                "checkpoint version {version} is from a newer release; run that release or, if no \
                 newer release has used this directory, remove the file to recover the log from \
                 its first segment"
            );
            return Err(LogError::corrupt(&path, 0, fault));
        }
        self.report.has_corrupt_slot = found.has_corrupt_slot;
        self.claim.link = found.link;
        Ok(Some((file, found.newest)))
    }

    /// Returns whether the newest readable checkpoint is outdated: its segment was dropped, and the
    /// other slot is corrupt. A checkpoint from a backup may also name a position that compaction
    /// has moved.
    pub(super) fn is_outdated(&self, checkpoint: &RecoveryCheckpoint) -> bool {
        let (first, base_offset) = (self.files.keys().next(), checkpoint.segment_base_offset);
        let is_dropped = first.is_some_and(|&first| first > base_offset);
        // A truncation leaves a checkpoint at the start of a segment, which is still valid.
        let is_at_start = checkpoint.segment_position == 0 && self.files.contains_key(&base_offset);
        (self.report.has_corrupt_slot && is_dropped)
            || (base_offset < self.cleaned_end() && !is_at_start)
    }

    /// Decides where the scan starts: at Ringlog's checkpoint, or without one at the first segment,
    /// with its producer snapshot. Leader epochs come from the batches, because their file has no
    /// checksum and an epoch that is too large would end the log.
    pub(super) async fn start(
        &mut self,
        newest: Option<RecoveryCheckpoint>,
    ) -> Result<Start, LogError> {
        if let Some(mut checkpoint) = newest {
            checkpoint.gaps_end = checkpoint.gaps_end.max(self.cleaned_end());
            let index = self.checkpointed_index(&checkpoint).await;
            // Entries that the index files lack must go into the next checkpoint again, or be
            // written before it.
            self.is_changed |=
                !checkpoint.offset_index_tail.is_empty() || !checkpoint.time_index_tail.is_empty();
            return Ok(Start {
                recovery_point: checkpoint.state.log_end_offset,
                index,
                checkpoint,
                has_checkpoint: true,
            });
        }
        self.is_changed = true;
        self.report.lost_checkpoint = !self.files.is_empty();
        let base_offset = self.files.keys().next().copied().unwrap_or(0);
        let mut state = LogState {
            log_start_offset: base_offset,
            log_end_offset: base_offset,
            ..LogState::default()
        };
        let snapshot_path = segment_path(&self.path, base_offset, extension::SNAPSHOT);
        if self.snapshots.contains(&base_offset) {
            let read = self
                .directory
                .disk()
                .read_file(&snapshot_path, SNAPSHOT_SIZE_MAX)
                .await;
            let bytes = read.map_err(|error| LogError::io(&snapshot_path, error))?;
            state.producers = ProducerState::decode_snapshot(&bytes).map_err(|error| {
                let fault = format!(
                    "{error}, and {CHECKPOINT_FILE} is missing or unreadable; remove the snapshot \
                     to continue without its producer state (retries from those producers may then \
                     be stored twice)"
                );
                LogError::corrupt(&snapshot_path, 0, fault)
            })?;
        }
        Ok(Start {
            recovery_point: 0,
            index: None,
            has_checkpoint: false,
            checkpoint: RecoveryCheckpoint {
                state,
                gaps_end: self.cleaned_end(),
                ..SegmentIndex::new(base_offset).checkpoint()
            },
        })
    }

    /// The active segment's index as the checkpoint describes it; `None` if it has to be rebuilt.
    async fn checkpointed_index(&self, checkpoint: &RecoveryCheckpoint) -> Option<SegmentIndex> {
        let base_offset = checkpoint.segment_base_offset;
        let mut index = SegmentIndex::new(base_offset);
        let offset_count = checkpoint.offset_index_entry_count as usize;
        let time_count = checkpoint.time_index_entry_count as usize;
        index.stored_counts = [offset_count, time_count].map(before_last_block);
        index.offsets = self.last_index_block(base_offset, offset_count).await?;
        index.times = self.last_index_block(base_offset, time_count).await?;
        index.offsets.extend(&checkpoint.offset_index_tail);
        index.times.extend(&checkpoint.time_index_tail);
        let is_before_scan = |entry: &OffsetIndexEntry| {
            u64::from(entry.position) < checkpoint.segment_position
                && base_offset + i64::from(entry.relative_offset) < checkpoint.state.log_end_offset
        };
        if !index.is_growing() || !index.offsets.last().is_none_or(is_before_scan) {
            // The last entry of a file is corrupt. A search would skip its target, or the entries
            // that the scan appends.
            return None;
        }
        index.bytes_since_entry = checkpoint.bytes_since_index_entry;
        index.max_timestamp = checkpoint.max_timestamp;
        index.max_timestamp_offset = checkpoint.max_timestamp_offset;
        index.first_timestamp = checkpoint.first_timestamp;
        Some(index)
    }

    /// Returns the last block of the first `count` entries in an index file, if it is valid.
    async fn last_index_block<E: Entry>(&self, base: Offset, count: usize) -> Option<Vec<E>> {
        if count == 0 {
            return Some(Vec::new());
        }
        let path = segment_path(&self.path, base, E::EXTENSION);
        let opening = self.directory.disk().open(&path, Default::default());
        let (file, range) = (opening.await.ok()?, before_last_block(count)..count);
        // A file that was removed while the log was open has come back with zeros at its start.
        if range.start > 0 && read_entries::<E>(&file, 0..2).await.ok()?.len() < 2 {
            return None;
        }
        let entries = read_entries(&file, range.clone()).await.ok()?;
        (entries.len() == range.len()).then_some(entries)
    }
}
