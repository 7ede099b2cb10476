//! Loads a coordinator from its partition's log.

use std::borrow::Cow;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use ringlog_io::Reactor;
use ringlog_protocol::batch::{
    BatchError, BatchIter, BatchView, Codec, CrcCheck, Decompressor, RecordIter,
};
use ringlog_protocol::types::Offset;
use ringlog_state::coordinator::{Loader, Replay, Runtime, StateMachine};
use ringlog_storage::log::{LogError, ReadRequest};

use super::host::{Host, now};
use crate::shard::kernel::core::Core;
use crate::shard::kernel::hanging_disk::DirectoryPermits;

/// How often a failed read is repeated, and the pause before each attempt.
const READ_RETRIES_MAX: usize = 10;
const READ_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// A load lets other tasks run after this many records, or bytes of their values.
const RECORDS_PER_YIELD: u64 = 1024;
const BYTES_PER_YIELD: usize = 128 << 10;

/// The most that a batch may expand to, and the most that is decompressed on the shard's thread.
const RECORDS_SIZE_MAX: usize = 128 << 20;
const INLINE_SIZE_MAX: usize = 256 << 10;

/// The partitions of one topic that a shard loads from a log directory at the same time.
const LOADS_MAX: usize = 4;

#[derive(Clone)]
pub(in crate::shard) struct LoadOptions {
    /// Limits the loads, and so the read buffers, of one shard.
    permits: DirectoryPermits,
    read_size: usize,
    commit_timeout: Duration,
}

impl LoadOptions {
    pub(in crate::shard) fn new(read_size: usize, commit_timeout: Duration) -> LoadOptions {
        LoadOptions {
            permits: DirectoryPermits::new(LOADS_MAX),
            read_size,
            commit_timeout,
        }
    }
}

#[derive(Debug, thiserror::Error)]
enum LoadError {
    #[error(transparent)]
    Log(#[from] LogError),
    #[error("the batch at offset {0} is corrupt: {1}")]
    Batch(Offset, BatchError),
    #[error("no batch can be read at offset {0}")]
    Missing(Offset),
}

/// Activates the host, or unloads it if its log cannot be read: a coordinator with part of its
/// state would give consumers old offsets.
pub(in crate::shard) async fn load<L: Loader<Machine: 'static>>(
    core: Rc<Core>,
    host: Rc<Host<L::Machine>>,
    loader: L,
    options: LoadOptions,
) {
    let mut replay = Replay::new(loader);
    let began = core.reactor().now();
    let end = host.replica.log().state().log_end_offset;
    if core.is_cluster() {
        wait_until_committed(&host, end).await;
    }
    let outcome = read_log(&core, &host, &mut replay, end, &options).await;
    while outcome.is_ok() && !host.is_unloaded() && replay.loader.prepare() {
        core.reactor().yield_now().await;
    }
    let log = host.replica.log();
    let partition = log.partition();
    if host.is_unloaded() || log.is_closed() {
        return host.unload(&core);
    }
    if let Err(error) = outcome {
        logging::error!(%partition, %error,
            "failed to load the coordinator; it is unavailable until the partition is \
             repaired and the broker restarted");
        return host.unload(&core);
    }
    if let Some((offset, reason)) = replay.first_skipped {
        let count = replay.skipped_count;
        logging::warn!(%partition, count, offset, %reason, "the coordinator skipped records");
    }
    let (records, time) = (replay.record_count, core.reactor().now().since(began));
    logging::debug!(%partition, records, ?time, "loaded the coordinator");
    let runtime = Runtime::new(
        replay.loader,
        now(&core),
        core.image(),
        options.commit_timeout,
    );
    host.activate(&core, runtime);
}

/// A new leader's log may end with records that are not committed yet. Responses must not depend on
/// them, because the next leader may not have them.
async fn wait_until_committed<M: StateMachine + 'static>(host: &Host<M>, end: Offset) {
    loop {
        let changed = host.replica.changed.notified();
        if host.is_unloaded() || host.replica.high_watermark() >= end {
            return;
        }
        changed.await;
    }
}

async fn read_log<L: Loader<Machine: 'static>>(
    core: &Core,
    host: &Host<L::Machine>,
    replay: &mut Replay<L>,
    end_bound: Offset,
    options: &LoadOptions,
) -> Result<(), LoadError> {
    let log = host.replica.log();
    let (mut next_offset, mut retries) = (0, 0);
    let mut permit = None;
    loop {
        let offset = log.state().log_start_offset.max(next_offset);
        if offset >= end_bound || host.is_unloaded() {
            return Ok(());
        }
        if permit.is_none() {
            permit = Some(options.permits.of(log).acquire(1).await);
        }
        let request = ReadRequest {
            offset,
            size_max: options.read_size,
            end_bound,
        };
        match log.read_cold(request).await {
            Ok(read) if read.next_offset <= offset => return Err(LoadError::Missing(offset)),
            Ok(read) => {
                replay_batches(core.reactor(), replay, offset, read.chunks).await?;
                next_offset = read.next_offset;
            }
            Err(error @ (LogError::Corrupt { .. } | LogError::Closed)) => {
                core.report_unreadable(&error);
                return Err(error.into());
            }
            Err(error) if retries == READ_RETRIES_MAX => return Err(error.into()),
            Err(_) => {
                (retries, permit) = (retries + 1, None);
                core.reactor().sleep(READ_RETRY_INTERVAL).await;
            }
        }
    }
}

async fn replay_batches<L: Loader>(
    reactor: &Reactor,
    replay: &mut Replay<L>,
    offset: Offset,
    chunks: Vec<Bytes>,
) -> Result<(), LoadError> {
    let bytes = match <[Bytes; 1]>::try_from(chunks) {
        Ok([one]) => one,
        Err(chunks) => chunks.concat().into(),
    };
    let mut batches = BatchIter::new(&bytes, CrcCheck::Verify);
    let mut decompressor = Decompressor::new();
    let mut turn_size = 0;
    for batch in (&mut batches).filter(|it| it.header().record_count > 0) {
        let header = batch.header();
        let corrupt = |error| LoadError::Batch(header.base_offset, error);
        let records = decompress(reactor, &mut decompressor, &batch)
            .await
            .map_err(corrupt)?;
        for record in RecordIter::new(header, &records) {
            let record = record.map_err(corrupt)?;
            replay.record(header, &record).map_err(corrupt)?;
            turn_size += record.value.map_or(0, <[u8]>::len);
            if replay.record_count.is_multiple_of(RECORDS_PER_YIELD) || turn_size >= BYTES_PER_YIELD
            {
                turn_size = 0;
                reactor.yield_now().await;
            }
        }
    }
    if batches.position() == bytes.len() {
        Ok(())
    } else {
        Err(LoadError::Missing(offset))
    }
}

/// Returns a batch's records without blocking the shard for long. Kafka may have compressed them.
async fn decompress<'a>(
    reactor: &Reactor,
    decompressor: &mut Decompressor,
    batch: &BatchView<'a>,
) -> Result<Cow<'a, [u8]>, BatchError> {
    if batch.codec()? != Codec::None {
        reactor.yield_now().await;
    }
    match decompressor.records(batch, INLINE_SIZE_MAX) {
        Err(BatchError::DecompressedTooLarge(_)) => {}
        records => return records,
    }
    let bytes = batch.bytes().to_vec();
    let work = move || {
        let records = Decompressor::new().records(&BatchView::parse(&bytes)?, RECORDS_SIZE_MAX);
        records.map(Cow::into_owned)
    };
    reactor.beside(work).await.map(Cow::Owned)
}

#[cfg(test)]
mod tests {
    use futures_lite::future::poll_once;
    use ringlog_config::BrokerConfig;
    use ringlog_io::sim::{MachineId, SimOptions, Simulation};
    use ringlog_protocol::batch::{BatchBuilder, BatchOptions, Compression};
    use ringlog_state::coordinator::MemoryBudget;
    use ringlog_state::coordinator::groups::GroupLoader;

    use super::*;

    #[test]
    fn one_large_compressed_batch_is_loaded_in_many_turns() {
        let options = BatchOptions {
            compression: Compression::from(Codec::Lz4),
            ..BatchOptions::default()
        };
        let mut builder = BatchBuilder::new(options, 0);
        for _ in 0..8 * RECORDS_PER_YIELD {
            builder.append(0, None, Some(&[0; 64]), &[]);
        }
        let sim = Simulation::new(SimOptions::with_seed(1));
        sim.run(MachineId::FIRST, |reactor| async move {
            let settings = BrokerConfig::default().group_settings().into();
            let mut replay = Replay::new(GroupLoader::new(
                settings,
                MemoryBudget::new(1 << 20),
                [1, 2],
            ));
            let mut loading = Box::pin(replay_batches(
                &reactor,
                &mut replay,
                0,
                vec![builder.close()],
            ));
            let mut turn_count = 0;
            while poll_once(&mut loading).await.is_none() {
                turn_count += 1;
                reactor.sleep(Duration::from_secs(1)).await;
            }
            drop(loading);
            assert!(turn_count >= 8, "{turn_count}");
            assert_eq!(replay.record_count, 8 * RECORDS_PER_YIELD);
        });
    }
}
