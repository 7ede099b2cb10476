//! Opens a log directory and starts its tasks, and stops them.

use std::rc::Rc;

use ringlog_io::Reactor;

use crate::log::directory_io::{DirectoryIo, IoOptions};
use crate::log::flusher::Flusher;
use crate::log::space::space_monitor::DirectorySpace;
use crate::log::write::orders;
use crate::log::{DirectoryOptions, Journals, LogDirectory, LogError, SpaceBudget};

impl LogDirectory {
    /// Examines the disk and creates the flush file. The directory must exist, and the caller must
    /// hold its lock.
    pub async fn open(
        reactor: &Reactor,
        options: DirectoryOptions,
    ) -> Result<LogDirectory, LogError> {
        let (budget, journals) = (SpaceBudget::unmanaged(), Journals::default());
        let directory = LogDirectory::open_shared(reactor, options, budget, journals).await?;
        directory.journaling().dissolve().await?;
        Ok(directory)
    }

    /// Opens a directory whose free space and journals all shards manage together.
    pub async fn open_shared(
        reactor: &Reactor,
        options: DirectoryOptions,
        budget: SpaceBudget,
        journals: Journals,
    ) -> Result<LogDirectory, LogError> {
        let io_options = IoOptions {
            path: options.path.clone(),
            metrics: options.metrics.clone(),
            fault: options.fault.clone(),
            broken_rule: options.broken_rule,
            coverage: options.coverage.clone(),
            on_failure: Rc::clone(&options.on_failure),
        };
        let io = DirectoryIo::open(reactor, io_options).await?;
        let space = Rc::new(DirectorySpace::new(io, budget));
        let stated_limits = journals.measures_disks.then_some(journals.stated_limits);
        let flusher = Flusher::open(&space, &options.shared_disk, stated_limits).await?;
        let directory = LogDirectory::new(space, Rc::new(flusher), options, journals);
        directory.offset_files().load_high_watermarks().await;
        directory.quarantines().find().await;
        reactor.spawn(orders::run(directory.clone())).detach();
        let own = directory.clone();
        reactor
            .spawn(async move { own.checkpoints().run().await })
            .detach();
        let own = directory.clone();
        reactor
            .spawn(async move { own.removals().run().await })
            .detach();
        Ok(directory)
    }

    /// Stops all logs concurrently, and then the directory's tasks. Afterwards the caller may write
    /// the marker of a clean shutdown.
    pub async fn stop(&self) -> Result<(), LogError> {
        let reactor = self.reactor();
        let stopping: Vec<_> = self
            .open_logs()
            .all()
            .into_iter()
            .map(|log| reactor.spawn(async move { log.stop().await }))
            .collect();
        let mut result = self.check_works();
        for task in stopping {
            result = result.and(match task.await {
                // It is being deleted, which the next startup completes.
                Err(LogError::Closed) => Ok(()),
                stopped => stopped,
            });
        }
        self.mark_stopped();
        self.end_tasks();
        self.journaling().settled().await;
        self.failure_recorded().await;
        result
    }
}
