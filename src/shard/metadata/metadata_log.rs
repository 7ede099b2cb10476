//! The log of the metadata, `__cluster_metadata-0`: a log like any other, in class P, whose batches
//! are groups of metadata records.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::batch::{
    BatchBuilder, BatchIter, BatchOptions, CrcCheck, Decompressor, RecordIter, ValidatedBatch,
};
use crate::controller::Controller;
use crate::io::{Notify, Reactor};
use crate::log::{
    AppendPlan, BatchToAppend, Log, LogConfig, LogDirectory, LogError, OpenLog, ReadRequest,
};
use crate::metadata::{AnyRecord, CLUSTER_METADATA_TOPIC, MetadataDelta, MetadataRecord};
use crate::shard::directories::with_remedy;
use crate::shard::error::ShardError;
use crate::types::{LeaderEpoch, Offset, TopicId, TopicPartition};

/// Kafka's id of the metadata topic (`Uuid.METADATA_TOPIC_ID`).
const METADATA_TOPIC_ID: TopicId = TopicId([0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1]);

/// One node has no quorum and no elections.
const EPOCH: LeaderEpoch = 0;

/// How much of the log is read at once at start.
const READ_SIZE: usize = 1 << 20;

/// Largest payload of a batch of the metadata log when decompressed (they are not compressed).
const RECORDS_SIZE_MAX: usize = 64 << 20;

/// The metadata log; lives on shard 0.
pub(in crate::shard) struct MetadataLog {
    log: Log,
    progress: Notify,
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
        };
        let (log, _) = Log::open(directory, open).await.map_err(metadata_error)?;
        let start = log.state().log_start_offset;
        if start != 0 {
            // Nothing moves it: what was there said which topics there are.
            return Err(ShardError::Metadata(format!(
                "the records before offset {start} are missing; restore {CLUSTER_METADATA_TOPIC}-0 \
                 from a backup"
            )));
        }
        Ok(MetadataLog { log, progress })
    }

    pub(in crate::shard) async fn close(self) -> Result<(), ShardError> {
        self.log.stop().await.map_err(metadata_error)
    }

    pub(in crate::shard) fn end_offset(&self) -> Offset {
        self.log.state().log_end_offset
    }

    /// Replays the whole log into a controller; the ids of all topics that were ever deleted, for
    /// what is left of them on disk. (Whoever compacts this log has to keep those.)
    pub(in crate::shard) async fn replay_into(
        &self,
        controller: &mut Controller,
    ) -> Result<BTreeSet<TopicId>, ShardError> {
        let mut deleted = BTreeSet::new();
        let (mut offset, end) = {
            let state = self.log.state();
            (state.log_start_offset, state.log_end_offset)
        };
        while offset < end {
            let request = ReadRequest {
                offset,
                size_max: READ_SIZE,
                end_bound: end,
            };
            let read = self.log.read_cold(request).await.map_err(metadata_error)?;
            if read.pieces.is_empty() {
                return Err(ShardError::Metadata(format!(
                    "no records were found at offset {offset}; restore {CLUSTER_METADATA_TOPIC}-0 \
                     from a backup"
                )));
            }
            replay_batches(&read.pieces, controller, &mut deleted)?;
            offset = read.next_offset;
        }
        Ok(deleted)
    }

    /// Appends records as one batch and returns when it is durable.
    pub(in crate::shard) async fn append(
        &self,
        reactor: &Reactor,
        records: &[AnyRecord],
    ) -> Result<(), ShardError> {
        // A request may be left from a connection that the stop has cut off: the state does not run
        // ahead of the log for it.
        if self.log.is_closed() {
            return Err(ShardError::Stopped);
        }
        // Nothing is queued for a log that writes no more.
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
        self.log.prepare_append(&AppendPlan::of(batch), now);
        let base_offset = self.end_offset();
        {
            let mut state = self.log.state();
            state.epochs.assign(EPOCH, base_offset);
            state.log_end_offset += batch.offset_count();
        }
        self.log
            .append(BatchToAppend::of(batch, base_offset, EPOCH));
        self.end_offset()
    }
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
    pieces: &[Bytes],
    controller: &mut Controller,
    deleted: &mut BTreeSet<TopicId>,
) -> Result<(), ShardError> {
    let corrupt = |error: &dyn std::fmt::Display| ShardError::Metadata(error.to_string());
    let joined;
    let bytes = match pieces {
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
            let record = AnyRecord::decode(value).map_err(|e| corrupt(&e))?;
            if let Some(MetadataRecord::RemoveTopic(removed)) = record.as_base() {
                deleted.insert(removed.topic_id);
            }
            controller
                .replay_any(&record, &mut delta)
                .map_err(|e| corrupt(&e))?;
        }
    }
    Ok(())
}
