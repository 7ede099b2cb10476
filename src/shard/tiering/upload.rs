//! Copies sealed segments to the store. Every batch is verified as it is read from the log.

use std::ops::Range;
use std::rc::Rc;

use bytes::Bytes;

use super::release::corrupt_segment;
use super::session::{Failure, Leadership};
use crate::batch::{BatchIter, CrcCheck, NO_LEADER_EPOCH, NO_TIMESTAMP, checksum, empty_batch};
use crate::io::Task;
use crate::io::store::Lane;
use crate::log::{LogError, ReadRequest};
use crate::metrics::ShardCounter;
use crate::partition::Isolation;
use crate::remote::{
    Chunk, Claim, INDEX_SIZE_MAX, RemoteError, RemoteSegment, SEGMENTS_MAX, SegmentId, SegmentIndex,
};
use crate::shard::fetch::partition_reads::read_in_turn;
use crate::types::{Offset, Release};

/// One manifest confirms up to this many segments, or segments of this many bytes.
const COMMITTED_COUNT_MAX: usize = 64;
const COMMITTED_SIZE: u64 = 64 << 20;

type Put = Task<Result<(), RemoteError>>;

impl Leadership {
    /// Uploads and confirms the next segments. Returns whether there were any.
    pub(super) async fn upload(&self) -> Result<bool, Failure> {
        let (claim, manifest) = (self.session.claim(), self.session.confirmed());
        let (claim, manifest) = claim.zip(manifest).ok_or(Failure::Interrupted)?;
        let room = SEGMENTS_MAX.saturating_sub(manifest.segments().len());
        let mut from = manifest.end_offset().max(self.replica.local_start());
        let (mut uploaded, mut size, mut outcome) = (Vec::new(), 0, Ok(()));
        let policy = self.policy()?;
        while outcome.is_ok() && uploaded.len() < COMMITTED_COUNT_MAX && size < COMMITTED_SIZE {
            match self.upload_next(&claim, from, uploaded.len() < room).await {
                Ok(Some(segment)) => {
                    (from, size) = (segment.end_offset, size + segment.size);
                    uploaded.push(segment);
                }
                Ok(None) => break,
                Err(failure) => outcome = Err(failure),
            }
            // A new retention may have expired the rest.
            if !self.policy().is_ok_and(|it| Rc::ptr_eq(&it, &policy)) {
                break;
            }
        }
        if uploaded.is_empty() {
            return outcome.map(|()| false);
        }
        let mut is_passed = false;
        let committed = self.commit(|manifest| {
            is_passed = uploaded[0].end_offset <= manifest.start_offset();
            for &segment in &uploaded {
                manifest.push(segment, &self.replica.log().state().epochs);
            }
        });
        committed.await?;
        (self.session.schedule.has_expired).update(|has| has || is_passed);
        let count = uploaded.iter().filter(|it| !it.is_placeholder()).count() as u64;
        (self.core.metrics).count(ShardCounter::RemoteCopiedSegments, count);
        tracing::debug!(partition = %self.replica.log().partition(), count, end = from,
            "uploaded segments");
        outcome.map(|()| true)
    }

    /// Uploads the records from `from` to the end of their segment, if that is due. They begin
    /// inside the segment if an earlier leader rolled at other offsets.
    async fn upload_next(
        &self,
        claim: &Claim,
        from: Offset,
        has_room: bool,
    ) -> Result<Option<RemoteSegment>, Failure> {
        let (policy, log) = (self.policy()?, self.replica.log());
        if policy.config.is_copy_disabled {
            return Ok(None);
        }
        let Some(sealed) = log.sealed_segment_of(from).await? else {
            return Ok(None);
        };
        let age_ms = (self.core.reactor.wall_clock()).saturating_sub(sealed.latest_time);
        // A timestamp in the future must not delay the upload.
        let age = std::time::Duration::from_millis(u64::try_from(age_ms).unwrap_or(u64::MAX));
        // Below the last stable offset, every transaction has its marker on all in-sync replicas.
        if sealed.end_offset > self.replica.read_bound(Isolation::ReadCommitted)
            || !policy.config.is_copy_due(age, sealed.newer_size)
        {
            return Ok(None);
        }
        if !has_room {
            return Err(Failure::Blocked(format!(
                "the partition has {SEGMENTS_MAX} remote segments; lower its retention"
            )));
        }
        let end_offset = sealed.end_offset;
        self.renew_lease_for(end_offset).await?;
        let error = match self.upload_range(claim, from..end_offset).await {
            Err(Failure::Log(error @ LogError::Corrupt { .. })) => error,
            uploaded => return uploaded.map(Some),
        };
        // Release 0.3.0 would take a placeholder for an upload, and delete the local segment.
        if self.core.image().finalized_release() < Release::V0_4 {
            return Err(corrupt_segment(&error, from..end_offset));
        }
        Ok(Some(RemoteSegment {
            id: SegmentId {
                number: RemoteSegment::PLACEHOLDER,
                ..claim.segment_id(from)
            },
            end_offset,
            size: log
                .size_after(from)
                .saturating_sub(log.size_from(end_offset)),
            max_timestamp: sealed.latest_time,
            uploaded_at: self.core.reactor.wall_clock(),
            index_crc: 0,
            snapshot_size: 0,
        }))
    }

    /// Uploads local records as one segment, which no manifest lists yet.
    pub(super) async fn upload_range(
        &self,
        claim: &Claim,
        offsets: Range<Offset>,
    ) -> Result<RemoteSegment, Failure> {
        let _turn = self.core.tiering.uploads.acquire(1).await;
        // A segment must not fill the mount point of a store that has gone.
        claim.check().await?;
        let (id, mut puts) = (claim.segment_id(offsets.start), Vec::new());
        let mut copied = self.copy(id, offsets.end, &mut puts).await;
        // Also after a failure, so that the collection of orphans finds every object.
        for put in puts {
            let put = put.await.map_err(Failure::from);
            copied = copied.and_then(|segment| put.map(|()| segment));
        }
        copied
    }

    /// Starts the puts of a segment's objects, and adds them to `puts`.
    async fn copy(
        &self,
        id: SegmentId,
        end_offset: Offset,
        puts: &mut Vec<Put>,
    ) -> Result<RemoteSegment, Failure> {
        let (log, offsets) = (self.replica.log(), id.base_offset..end_offset);
        let (generation, mut index) = (log.generation(), SegmentIndex::default());
        while index
            .chunks
            .last()
            .is_none_or(|it| it.end_offset < end_offset)
        {
            let part = self.copy_part(id, end_offset, &mut index).await?;
            puts.push(part);
            while let Some(at) = puts.iter().position(Task::is_finished) {
                puts.swap_remove(at).await?;
            }
        }
        index.aborted = log.aborts(&offsets).await?;
        let snapshot = self.snapshot_at(end_offset).await?;
        if !log.has_same_batches(generation, &offsets) {
            return Err(Failure::Interrupted);
        }
        let (index_bytes, index_crc) = index.encode();
        if index_bytes.len() > INDEX_SIZE_MAX {
            let count = index.aborted.len();
            let limit = format!("{count} aborted transactions overlap offsets {offsets:?}");
            return Err(Failure::Blocked(limit));
        }
        let (keys, chunks) = (&self.session.keys, index.chunks.iter());
        let segment = RemoteSegment {
            id,
            end_offset,
            size: chunks.clone().map(|it| u64::from(it.size)).sum(),
            max_timestamp: chunks.fold(NO_TIMESTAMP, |max, it| max.max(it.max_timestamp)),
            uploaded_at: self.core.reactor.wall_clock(),
            index_crc,
            snapshot_size: u32::try_from(snapshot.len()).expect("snapshots are limited"),
        };
        for (key, bytes) in [(keys.index(id), index_bytes), (keys.snapshot(id), snapshot)] {
            if !bytes.is_empty() {
                let store = self.store.clone();
                let put = async move { store.put(Lane::Copy, key, vec![bytes.into()]).await };
                puts.push(self.core.reactor.spawn(put));
            }
        }
        Ok(segment)
    }

    /// Reads the part that continues `index`, adds its chunks there, and starts its put.
    async fn copy_part(
        &self,
        id: SegmentId,
        end_offset: Offset,
        index: &mut SegmentIndex,
    ) -> Result<Put, Failure> {
        let (core, sizes) = (&self.core, self.core.tiering.sizes);
        let memory = core.tiering.parts.acquire(1).await;
        let last = index.chunks.last();
        let part = last.map_or(0, |it| it.part + 1);
        let mut offset = last.map_or(id.base_offset, |it| it.end_offset);
        let (mut chunks, mut size) = (Vec::new(), 0);
        while offset < end_offset && size + sizes.chunk <= sizes.part {
            self.policy()?;
            let (bytes, next_offset) = self.read_chunk(offset..end_offset).await?;
            let times = BatchIter::new(&bytes, CrcCheck::Skip).map(|it| it.max_timestamp);
            index.chunks.push(Chunk {
                end_offset: next_offset,
                max_timestamp: times.fold(NO_TIMESTAMP, i64::max),
                part,
                position: size as u32,
                size: u32::try_from(bytes.len()).expect("a batch has at most 1 GiB"),
                crc: checksum(&bytes),
            });
            (offset, size) = (next_offset, size + bytes.len());
            chunks.push(bytes);
        }
        let throttle = &core.tiering.node.copy;
        core.pace(throttle, |it| it.copy_rate, size).await;
        self.policy()?;
        let (this, key) = (self.clone(), self.session.keys.part(id, part));
        Ok(core.reactor.spawn(async move {
            this.store.put(Lane::Copy, key, chunks).await?;
            (this.core.metrics).count(ShardCounter::RemoteCopiedBytes, size as u64);
            drop(memory);
            Ok(())
        }))
    }

    /// Returns the first batches of `offsets`, and the offset after them.
    pub(super) async fn read_chunk(
        &self,
        offsets: Range<Offset>,
    ) -> Result<(Bytes, Offset), Failure> {
        let log = self.replica.log();
        let request = ReadRequest {
            offset: offsets.start,
            size_max: self.core.tiering.sizes.chunk,
            end_bound: offsets.end,
        };
        let turn = log.cold_turn(&request).await;
        let batches = match read_in_turn(log, request, turn, |it| it).await {
            // DeleteRecords has moved the start.
            Err(LogError::OffsetOutOfRange { .. }) => return Err(Failure::Interrupted),
            read => read.inspect_err(|error| self.core.report_unreadable(error))?,
        };
        let bytes = match &batches.pieces[..] {
            [] if batches.next_offset < offsets.end => return Err(Failure::Interrupted),
            // Earlier compaction has removed the last records. This batch moves consumers on.
            [] => {
                let epoch = log.state().epochs.epoch_for_offset(offsets.end - 1);
                let epoch = epoch.unwrap_or(NO_LEADER_EPOCH);
                Bytes::copy_from_slice(&empty_batch(offsets.end - 1, epoch, NO_TIMESTAMP))
            }
            [whole] => whole.clone(),
            pieces => pieces.concat().into(),
        };
        Ok((bytes, batches.next_offset.min(offsets.end)))
    }

    /// Returns the producer snapshot at `offset`, or nothing if there is no valid one.
    async fn snapshot_at(&self, offset: Offset) -> Result<Vec<u8>, Failure> {
        let log = self.replica.log();
        match log.producer_snapshot(offset).await {
            Err(error @ LogError::Corrupt { .. }) => {
                tracing::warn!(partition = %log.partition(), %error,
                    "uploading a segment without its producer snapshot; a replica that starts \
                     after it will not recognize retries of earlier batches");
                Ok(Vec::new())
            }
            snapshot => Ok(snapshot?.unwrap_or_default()),
        }
    }
}
