//! A process with a journal, started in the steps that a broker takes.

use ringlog_log_state::MetaProperties;
use ringlog_protocol::batch::{BatchIter, CrcCheck};
use ringlog_protocol::types::DirectoryId;

use super::super::*;

pub(super) const OPTIONS: JournalOptions = JournalOptions {
    ring_size: 1 << 20,
    ring_size_max: 0,
    is_cached: true,
};

/// The `shard.journal.dir` of the tests that set it.
pub(super) const FOLDER_PARENT: &str = "/journals";

pub(super) fn config(is_power_safe: bool) -> LogConfig {
    LogConfig {
        flush_before_ack: is_power_safe,
        ..LogConfig::default()
    }
}

/// Opens the directory and reads its old journals.
pub(in crate::log) async fn load(reactor: &Reactor, journals: &Journals) -> LogDirectory {
    load_with(reactor, journals, |_| ()).await
}

pub(super) async fn load_with(
    reactor: &Reactor,
    journals: &Journals,
    change: impl FnOnce(&mut DirectoryOptions),
) -> LogDirectory {
    let (disk, path) = (reactor.disk(), Path::new(DIRECTORY));
    disk.create_dir_all(path).await.unwrap();
    if let Some(parent) = &journals.parent {
        disk.create_dir_all(parent).await.unwrap();
    }
    disk.sync_dir(Path::new("/")).await.unwrap();
    let properties = path.join("meta.properties");
    if disk.read_file(&properties, 4096).await.is_err() {
        let identity = MetaProperties {
            cluster_id: "c".to_owned(),
            node_id: 1,
            directory_id: DirectoryId([9; 16]),
        };
        let text = identity.encode().into_bytes();
        disk.write_file(&properties, text).await.unwrap();
    }
    let mut options = DirectoryOptions::new(path.to_owned(), TailBudget::new(0));
    change(&mut options);
    let budget = SpaceBudget::unmanaged();
    let opened = LogDirectory::open_shared(reactor, options, budget, journals.clone());
    let directory = opened.await.unwrap();
    let is_first = reactor.shard().index() == 0;
    if is_first && journals.parent.is_some() {
        directory.journaling().folder().locate().await.unwrap();
    }
    directory.journaling().old().load().await.unwrap();
    directory.journaling().allow().await;
    directory
}

/// Opens a power-safe log `p` and a kill-safe log `k`, and waits until they use the journal.
pub(in crate::log) async fn start(
    reactor: &Reactor,
    options: JournalOptions,
) -> (LogDirectory, [Log; 2]) {
    start_with(reactor, options, Journals::default()).await
}

pub(super) fn with_route(route: FixedRoute) -> Journals {
    let mut journals = Journals::default();
    journals.fixed_route = Some(route);
    journals
}

pub(super) async fn start_with(
    reactor: &Reactor,
    options: JournalOptions,
    journals: Journals,
) -> (LogDirectory, [Log; 2]) {
    let directory = load(reactor, &journals).await;
    let power_safe = open_log(&directory, "p", config(true)).await;
    let kill_safe = open_log(&directory, "k", config(false)).await;
    journals.logs_opened();
    directory.journaling().start(options).await;
    while directory.journal().is_none() {
        reactor.sleep(Duration::from_millis(1)).await;
    }
    let logs = [power_safe, kill_safe];
    link(reactor, &logs).await;
    (directory, logs)
}

/// Waits until the journal takes the batches of `logs`.
pub(super) async fn link(reactor: &Reactor, logs: &[Log]) {
    for log in logs {
        while !log.inner.link_to(log.inner.directory.journal().unwrap()) {
            reactor.sleep(Duration::from_millis(1)).await;
        }
    }
}

/// Waits until an `acks=all` request for everything in `log` would be acknowledged.
pub(in crate::log) async fn acknowledged(log: &Log) {
    let (inner, end) = (&log.inner, log.state().log_end_offset);
    let waiting = inner.wait_until(|ends| {
        if inner.flushes_before_ack() {
            ends.power_safe.end >= end
        } else {
            ends.kill_safe.end >= end
        }
    });
    waiting.await.unwrap();
}

/// Returns the timestamp of every batch.
pub(super) async fn timestamps(log: &Log) -> Vec<Timestamp> {
    let (mut found, end_bound) = (Vec::new(), log.state().log_end_offset);
    while (found.len() as Offset) < end_bound {
        let request = ReadRequest {
            offset: found.len() as Offset,
            size_max: 1 << 20,
            end_bound,
        };
        let bytes = log.read_cold(request).await.unwrap().chunks.concat();
        assert!(!bytes.is_empty(), "offset {} is missing", request.offset);
        found.extend(BatchIter::new(&bytes, CrcCheck::Verify).map(|it| it.max_timestamp));
    }
    found
}
