//! The metadata log, `__cluster_metadata-0`. It is an ordinary power-safe log whose batches are
//! groups of metadata records.
//!
//! A snapshot replaces the records when they grow too large. Its file holds a CRC-32C of the rest,
//! the offset at which the log continues, and the state as a quorum's snapshot encodes it.

use std::cell::Cell;
use std::collections::BTreeSet;

use bytes::{Buf, Bytes};
use ringlog_controller::Controller;
use ringlog_io::{Notify, Reactor};
use ringlog_protocol::batch::{
    BatchBuilder, BatchIter, BatchOptions, CrcCheck, Decompressor, RecordIter, ValidatedBatch,
};
use ringlog_protocol::types::{LeaderEpoch, Offset, Release, TopicId, TopicPartition};
use ringlog_state::metadata::{CLUSTER_METADATA_TOPIC, MetadataDelta, MetadataRecord};
use ringlog_storage::log::{
    AppendPlan, BatchToAppend, Log, LogConfig, LogDirectory, LogError, OpenLog, ReadRequest,
};

use crate::shard::kernel::directories::{METADATA_TOPIC_ID, with_remedy};
use crate::shard::kernel::error::ShardError;

/// One node has no quorum and no elections.
const EPOCH: LeaderEpoch = 0;

/// The size of one read of the log at startup.
const READ_SIZE: usize = 1 << 20;

/// Largest payload of a batch of the metadata log when decompressed (they are not compressed).
const RECORDS_SIZE_MAX: usize = 64 << 20;

/// Its name in the log's directory.
pub(in crate::shard) const SNAPSHOT_FILE: &str = "ringlog-snapshot";
const SNAPSHOT_SIZE_MAX: usize = 1 << 30;

/// The metadata log; lives on shard 0.
pub(in crate::shard) struct MetadataLog {
    log: Log,
    progress: Notify,
    /// The bytes of the batches after the snapshot.
    untrimmed_size: Cell<u64>,
}

impl MetadataLog {
    pub(in crate::shard) async fn open(
        directory: &LogDirectory,
    ) -> Result<MetadataLog, ShardError> {
        let progress = Notify::new();
        let told = progress.clone();
        let open = OpenLog {
            partition: TopicPartition::new(CLUSTER_METADATA_TOPIC, 0),
            topic_id: METADATA_TOPIC_ID,
            config: LogConfig {
                flush_before_ack: true,
                waits_for_each_batch: true,
                ..LogConfig::default()
            },
            on_progress: std::rc::Rc::new(move |_| told.notify_all()),
            producer_reset: None,
        };
        let opened = Log::open(directory, open).await;
        let (log, _) = opened.map_err(|failure| metadata_error(failure.into()))?;
        Ok(MetadataLog {
            log,
            progress,
            untrimmed_size: Cell::new(0),
        })
    }

    pub(in crate::shard) async fn close(self) -> Result<(), ShardError> {
        self.log.stop().await.map_err(metadata_error)
    }

    pub(in crate::shard) fn end_offset(&self) -> Offset {
        self.log.state().log_end_offset
    }

    /// Loads the snapshot into a controller, and returns the offset of the first record after it.
    async fn restore(&self, controller: &mut Controller) -> Result<Offset, ShardError> {
        let invalid = |what: String| {
            ShardError::Metadata(format!(
                "{what}; restore {CLUSTER_METADATA_TOPIC}-0 from a backup"
            ))
        };
        let stored = self
            .log
            .read_snapshot(SNAPSHOT_FILE, SNAPSHOT_SIZE_MAX)
            .await;
        let mut offset = 0;
        if let Some(bytes) = stored.map_err(metadata_error)? {
            let (end, state) = decode_snapshot(bytes.into())
                .ok_or_else(|| invalid(format!("{SNAPSHOT_FILE} is corrupt")))?;
            controller.restore(&state).map_err(ShardError::Metadata)?;
            offset = end;
        }
        let start = self.log.state().log_start_offset;
        if offset < start {
            return Err(invalid(format!(
                "the records before offset {start} are missing"
            )));
        }
        if offset > self.end_offset() {
            return Err(invalid(format!(
                "the log ends before its snapshot at offset {offset}"
            )));
        }
        Ok(offset)
    }

    /// Replaces the records with a snapshot if they exceed `size_max` bytes. `controller` must have
    /// replayed all of them. A failure is retried after as many bytes again.
    pub(in crate::shard) async fn trim_if_due(&self, controller: &Controller, size_max: u64) {
        // Release 0.2.0 cannot open a trimmed log.
        if self.untrimmed_size.get() < size_max
            || controller.image().finalized_release() < Release::V0_3
        {
            return;
        }
        self.untrimmed_size.set(0);
        let bytes = encode_snapshot(self.end_offset(), &controller.encode_snapshot());
        if bytes.len() > SNAPSHOT_SIZE_MAX {
            return logging::warn!(
                "the metadata is too large for a snapshot; its log keeps growing"
            );
        }
        match self.log.replace_with_snapshot(SNAPSHOT_FILE, &bytes).await {
            Ok(()) | Err(LogError::Closed) => {}
            Err(error) => logging::warn!(%error, "failed to trim the metadata log"),
        }
    }

    /// Replays the snapshot and the log into a controller. Returns the IDs of the deleted topics,
    /// whose directories may remain on disk.
    pub(in crate::shard) async fn replay_into(
        &self,
        controller: &mut Controller,
    ) -> Result<BTreeSet<TopicId>, ShardError> {
        let (mut offset, end) = (self.restore(controller).await?, self.end_offset());
        let mut deleted = controller.image().deleted_topics();
        while offset < end {
            let request = ReadRequest {
                offset,
                size_max: READ_SIZE,
                end_bound: end,
            };
            let read = self.log.read_cold(request).await.map_err(metadata_error)?;
            if read.chunks.is_empty() {
                return Err(ShardError::Metadata(format!(
                    "no records were found at offset {offset}; restore {CLUSTER_METADATA_TOPIC}-0 \
                     from a backup"
                )));
            }
            replay_batches(&read.chunks, controller, &mut deleted)?;
            let size: usize = read.chunks.iter().map(Bytes::len).sum();
            self.untrimmed_size.update(|it| it + size as u64);
            offset = read.next_offset;
        }
        Ok(deleted)
    }

    /// Appends records as one batch and returns when it is durable.
    pub(in crate::shard) async fn append(
        &self,
        reactor: &Reactor,
        records: &[MetadataRecord],
    ) -> Result<(), ShardError> {
        // A request may remain from a connection that shutdown has closed. It must not advance the
        // state beyond the log.
        if self.log.is_closed() {
            return Err(ShardError::Stopped);
        }
        // Queue nothing for a log that has failed.
        if let Some(error) = self.log.progress().failed {
            return Err(ShardError::Storage(error.to_string()));
        }
        let now = reactor.wall_clock();
        let mut builder = BatchBuilder::new(BatchOptions::default(), READ_SIZE / 64);
        for record in records {
            builder.append(now, None, Some(&record.encode()), &[]);
        }
        let end = self.append_batch(&builder.close_validated(), now);
        loop {
            let changed = self.progress.notified();
            let progress = self.log.progress();
            if let Some(error) = progress.failed {
                return Err(ShardError::Storage(error.to_string()));
            }
            if progress.durable_end >= end {
                return Ok(());
            }
            changed.await;
        }
    }

    /// Returns the new log end offset. The metadata log has no partition leader to assign offsets.
    fn append_batch(&self, batch: &ValidatedBatch, now: i64) -> Offset {
        self.untrimmed_size
            .update(|it| it + batch.size_in_bytes() as u64);
        self.log.prepare_append(&AppendPlan::of(batch), now);
        let base_offset = self.end_offset();
        {
            let mut state = self.log.state();
            state.epochs.assign(EPOCH, base_offset);
            state.log_end_offset += batch.offset_count();
        }
        let body = batch.body();
        self.log.append(&BatchToAppend {
            head: batch.head(base_offset, EPOCH),
            body: &body,
            buffer: &body,
            base_offset,
            last_offset: base_offset + batch.offset_count() - 1,
            max_timestamp: batch.max_timestamp(),
        });
        self.end_offset()
    }
}

fn encode_snapshot(end: Offset, state: &[u8]) -> Vec<u8> {
    let end = end.to_be_bytes();
    let checksum = crc32c::crc32c_append(crc32c::crc32c(&end), state);
    [&checksum.to_be_bytes()[..], &end, state].concat()
}

fn decode_snapshot(mut bytes: Bytes) -> Option<(Offset, Bytes)> {
    let is_valid = bytes.try_get_u32().ok()? == crc32c::crc32c(&bytes);
    is_valid.then_some((bytes.try_get_i64().ok()?, bytes))
}

fn metadata_error(error: LogError) -> ShardError {
    ShardError::Metadata(match error {
        LogError::Corrupt { .. } => format!(
            "{error}; restore {CLUSTER_METADATA_TOPIC}-0 from a backup (see docs/operations.md if \
             you have none)"
        ),
        error => with_remedy(&error),
    })
}

fn replay_batches(
    chunks: &[Bytes],
    controller: &mut Controller,
    deleted: &mut BTreeSet<TopicId>,
) -> Result<(), ShardError> {
    let corrupt = |error: &dyn std::fmt::Display| ShardError::Metadata(error.to_string());
    let joined;
    let bytes = match chunks {
        [one] => one,
        many => {
            joined = Bytes::from(many.concat());
            &joined
        }
    };
    let mut decompressor = Decompressor::new();
    let mut delta = MetadataDelta::default();
    for batch in BatchIter::new(bytes, CrcCheck::Verify) {
        let records = decompressor
            .records(&batch, RECORDS_SIZE_MAX)
            .map_err(|e| corrupt(&e))?;
        for record in RecordIter::new(batch.header(), &records) {
            let record = record.map_err(|e| corrupt(&e))?;
            let value = record
                .value
                .ok_or_else(|| corrupt(&"a record has no value"))?;
            let record = MetadataRecord::decode(value).map_err(|e| corrupt(&e))?;
            if let MetadataRecord::RemoveTopic(removed) = &record {
                deleted.insert(removed.topic_id);
            }
            controller
                .replay(&record, &mut delta)
                .map_err(|e| corrupt(&e))?;
        }
    }
    Ok(())
}
