//! Copies sealed segments to the store. Every batch is verified as it is read from the log.

use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use ringlog_protocol::batch::{
    BatchIter, CrcCheck, NO_LEADER_EPOCH, NO_TIMESTAMP, checksum, empty_batch,
};
use ringlog_protocol::metrics::{Counter, Work};
use ringlog_protocol::types::{Offset, Release};
use ringlog_state::partition::Isolation;
use ringlog_storage::log::{LogError, ReadBatches, ReadRequest};
use ringlog_storage::remote::{
    Chunk, Claim, INDEX_SIZE_MAX, RemoteSegment, SEGMENTS_MAX, SegmentId, SegmentIndex,
};

use super::release::corrupt_segment;
use super::session::{Failure, Leadership};
use super::state::{Tiering, pace};
use super::transfer::Transfer;
use crate::shard::kernel::features::Feature;
use crate::shard::kernel::hanging_disk::{HANGS_AFTER, unless_it_hangs};

/// One manifest confirms up to this many segments, and of a backlog at least this many bytes.
const COMMITTED_COUNT_MAX: usize = 64;
const COMMITTED_SIZE: u64 = 64 << 20;

impl Leadership {
    /// Uploads and confirms the next segments. Returns whether there were any.
    pub(super) async fn upload(&self) -> Result<bool, Failure> {
        let (claim, manifest) = (self.session.claim(), self.session.confirmed());
        let (claim, manifest) = claim.zip(manifest).ok_or(Failure::Interrupted)?;
        let room = SEGMENTS_MAX.saturating_sub(manifest.segments().len());
        let mut from = manifest.end_offset().max(self.replica.local_start());
        let (mut uploaded, mut size, mut outcome) = (Vec::new(), 0, Ok(()));
        let policy = self.policy()?;
        let mut transfer = Transfer::new(self);
        // A later segment needs another lease renewal. On a slow store, the next one rolls during
        // that renewal, so later segments must not postpone the manifest.
        let backlog_end = self.replica.high_watermark();
        while outcome.is_ok()
            && uploaded.len() < COMMITTED_COUNT_MAX
            && ((size < COMMITTED_SIZE && from < backlog_end) || !transfer.is_commit_due())
        {
            match self
                .upload_next(&claim, from, uploaded.len() < room, &mut transfer)
                .await
            {
                Ok(Some(segment)) => {
                    (from, size) = (segment.end_offset, size + segment.size);
                    uploaded.push(segment);
                }
                Ok(None) => break,
                Err(failure) => outcome = Err(failure),
            }
            // A new retention may have expired the rest.
            if !self.policy().is_ok_and(|it| Arc::ptr_eq(&it, &policy)) {
                break;
            }
        }
        if let Err((base_offset, failure)) = transfer.finish().await {
            uploaded.retain(|it| it.id.base_offset < base_offset);
            outcome = Err(failure);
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
        (self.core.metrics()).count(Counter::RemoteCopiedSegments, count);
        logging::debug!(partition = %self.replica.log().partition(), count,
            end = uploaded.last().map(|it| it.end_offset), "uploaded segments");
        outcome.map(|()| true)
    }

    /// Starts to upload the records from `from` to the end of their segment, if that is due. They
    /// begin inside the segment if an earlier leader rolled at other offsets.
    async fn upload_next(
        &self,
        claim: &Claim,
        from: Offset,
        has_room: bool,
        transfer: &mut Transfer,
    ) -> Result<Option<RemoteSegment>, Failure> {
        let (policy, log) = (self.policy()?, self.replica.log());
        if policy.config.is_copy_disabled {
            return Ok(None);
        }
        let Some(sealed) = log.sealed_segment_of(from).await? else {
            return Ok(None);
        };
        let age_ms = (self.core.reactor().wall_clock()).saturating_sub(sealed.latest_time);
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
        self.unless_leaving(self.renew_lease_for(end_offset))
            .await??;
        let error = match self.copy(claim, from..end_offset, transfer).await {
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
            uploaded_at: self.core.reactor().wall_clock(),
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
        let mut transfer = Transfer::new(self);
        let copied = self.copy(claim, offsets, &mut transfer).await;
        transfer.finish().await.map_err(|(_, failure)| failure)?;
        copied
    }

    /// Starts the puts of a segment's objects.
    async fn copy(
        &self,
        claim: &Claim,
        offsets: Range<Offset>,
        transfer: &mut Transfer,
    ) -> Result<RemoteSegment, Failure> {
        transfer.begin_segment(claim, offsets.start).await?;
        let (log, id, end_offset) = (
            self.replica.log(),
            claim.segment_id(offsets.start),
            offsets.end,
        );
        let (generation, mut index) = (log.generation(), SegmentIndex::default());
        while index
            .chunks
            .last()
            .is_none_or(|it| it.end_offset < end_offset)
        {
            self.copy_part(id, end_offset, &mut index, transfer).await?;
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
            uploaded_at: self.core.reactor().wall_clock(),
            index_crc,
            snapshot_size: u32::try_from(snapshot.len()).expect("snapshots are limited"),
        };
        for (key, bytes) in [(keys.index(id), index_bytes), (keys.snapshot(id), snapshot)] {
            if !bytes.is_empty() {
                transfer.put(key, vec![bytes.into()], || {});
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
        transfer: &mut Transfer,
    ) -> Result<(), Failure> {
        let (core, sizes) = (&self.core, Tiering::of(&self.core).sizes);
        let memory = Tiering::of(core).node.parts.acquire(1);
        let memory = self.unless_leaving(memory).await?;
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
        let throttle = &Tiering::of(core).node.copy;
        self.unless_leaving(pace(core, throttle, |it| it.copy_rate, size))
            .await?;
        self.policy()?;
        transfer.check()?;
        let core = Rc::clone(core);
        transfer.put(self.session.keys.part(id, part), chunks, move || {
            core.metrics()
                .count(Counter::RemoteCopiedBytes, size as u64);
            drop(memory);
        });
        Ok(())
    }

    /// Returns the first batches of `offsets`, and the offset after them.
    pub(super) async fn read_chunk(
        &self,
        offsets: Range<Offset>,
    ) -> Result<(Bytes, Offset), Failure> {
        let log = self.replica.log();
        let request = ReadRequest {
            offset: offsets.start,
            size_max: Tiering::of(&self.core).sizes.chunk,
            end_bound: offsets.end,
        };
        let batches = match self.read_unless_hung(request).await? {
            // DeleteRecords has moved the start.
            Err(LogError::OffsetOutOfRange { .. }) => return Err(Failure::Interrupted),
            read => read.inspect_err(|error| self.core.report_unreadable(error))?,
        };
        let bytes = match &batches.chunks[..] {
            [] if batches.next_offset < offsets.end => return Err(Failure::Interrupted),
            // Earlier compaction has removed the last records. This batch moves consumers on.
            [] => {
                let epoch = log.state().epochs.epoch_for_offset(offsets.end - 1);
                let epoch = epoch.unwrap_or(NO_LEADER_EPOCH);
                Bytes::copy_from_slice(&empty_batch(offsets.end - 1, epoch, NO_TIMESTAMP))
            }
            [whole] => whole.clone(),
            chunks => chunks.concat().into(),
        };
        Ok((bytes, batches.next_offset.min(offsets.end)))
    }

    /// Gives up on a hung disk, because an upload holds permits that all log directories share.
    async fn read_unless_hung(
        &self,
        request: ReadRequest,
    ) -> Result<Result<ReadBatches, LogError>, Failure> {
        let (reactor, log) = (self.core.reactor(), self.replica.log());
        let source = log.clone();
        let reading = async move {
            let permit = source.cold_permit(&request).await;
            let read = source.read_cold_with_permit(request, permit).await;
            read.map(|(batches, _)| batches)
        };
        let reading = self.core.working(Work::Uploads, reading);
        if !self.core.has_several_directories() {
            return Ok(reading.await);
        }
        let hung = || {
            let path = log.directory().display();
            Failure::Blocked(format!("reads from {path} do not complete; check its disk"))
        };
        if !log.may_read_cold(HANGS_AFTER) {
            return Err(hung());
        }
        let started = (reactor.now(), reactor.spawn_background(reading));
        unless_it_hangs(reactor, log, started)
            .await
            .ok_or_else(hung)
    }

    /// Returns the producer snapshot at `offset`, or nothing if there is no valid one.
    async fn snapshot_at(&self, offset: Offset) -> Result<Vec<u8>, Failure> {
        let log = self.replica.log();
        match log.producer_snapshot(offset).await {
            Err(error @ LogError::Corrupt { .. }) => {
                logging::warn!(partition = %log.partition(), %error,
                    "uploading a segment without its producer snapshot; a replica that starts \
                     after it will not recognize retries of earlier batches");
                Ok(Vec::new())
            }
            snapshot => Ok(snapshot?.unwrap_or_default()),
        }
    }
}
