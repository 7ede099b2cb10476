//! Gauges that are computed on demand instead of being updated at each change.

use std::rc::Rc;

use ringlog_protocol::metrics::{Counter, Gauge, ShardMetrics};

use super::core::{Core, Shard};

/// Sets the gauges that belong to the shard's server part.
pub(in crate::shard) type Probe = Rc<dyn Fn(&ShardMetrics)>;

impl Shard {
    /// Registers the callback that sets the server part's gauges before each snapshot.
    pub fn on_snapshot(&self, probe: Probe) {
        *self.core.probe.borrow_mut() = Some(probe);
    }
}

impl Core {
    /// Updates the gauges to their current values.
    pub(in crate::shard) fn set_gauges(&self) {
        let mut log_size = 0;
        let mut preallocated = 0;
        let mut offsets = 0;
        let mut unwritten = 0;
        let mut unflushed = 0;
        let mut parked_produces = 0;
        let replicas = self.replicas.all();
        for replica in &replicas {
            let log = replica.log();
            log_size += log.size_in_bytes();
            preallocated += log.preallocated_bytes();
            unwritten += log.unwritten_bytes();
            unflushed += log.unflushed_bytes();
            parked_produces += replica.waiting_count();
            let state = log.state();
            offsets += state.log_end_offset - state.log_start_offset;
        }
        let tail_bytes = self.tail_budget.used();
        let metrics = &self.metrics;
        metrics.set_gauge(Gauge::Partitions, gauge(replicas.len()));
        metrics.set_gauge(
            Gauge::OfflinePartitions,
            gauge(self.replicas.offline_count()),
        );
        metrics.set_gauge(Gauge::LogSizeBytes, gauge(log_size));
        metrics.set_gauge(Gauge::PreallocatedBytes, gauge(preallocated));
        metrics.set_gauge(Gauge::LogOffsets, offsets);
        metrics.set_gauge(Gauge::UnwrittenBytes, gauge(unwritten));
        metrics.set_gauge(Gauge::UnflushedBytes, gauge(unflushed));
        metrics.set_gauge(Gauge::TailCacheBytes, gauge(tail_bytes));
        metrics.set_gauge(Gauge::ParkedProduces, gauge(parked_produces));
        self.fetches.set_gauges(metrics);
        self.replication.set_gauges(self.reactor.shard(), metrics);

        self.set_write_gauges();
        self.set_stable_offset_gauges();
        self.features.notify(|it| it.set_gauges(self));
        self.set_clock_gauge();
        super::replicas::blocked_retention::set_gauge(self);
        super::replicas::cleaner::set_gauges(self);
        super::replicas::verification::set_gauges(self);
        super::replicas::producer_budget::set_gauges(self);
        if let Some(load) = self.reactor.load() {
            metrics.set_gauge(Gauge::ReactorTasks, gauge(load.tasks));
            metrics.set_gauge(Gauge::ReactorOperations, gauge(load.operations));
            metrics.set_gauge(Gauge::ReactorTimers, gauge(load.timers));
            metrics.set_gauge(Gauge::IoDriverEpoll, i64::from(self.reactor.uses_epoll()));
        }
        self.read_thread_usage();
        if let Some(probe) = &*self.probe.borrow() {
            probe(metrics);
        }
    }

    /// Updates the counters that the kernel and the reactor keep for this shard's thread.
    pub(in crate::shard) fn read_thread_usage(&self) {
        if let Some(usage) = self.reactor.thread_usage() {
            let cpu_time = u64::try_from(usage.cpu_time.as_nanos()).unwrap_or(u64::MAX);
            let metrics = &self.metrics;
            metrics.raise(Counter::ShardCpuTime, cpu_time);
            let polling_time = self.reactor.polling_time().as_nanos() as u64;
            metrics.raise(Counter::ShardPollingTime, polling_time);
            metrics.raise(Counter::ShardWakeups, usage.wakeups);
            metrics.raise(Counter::HugePageBytes, self.reactor.huge_page_bytes());
        }
    }

    fn set_write_gauges(&self) {
        let mut window_size = 0;
        for (_, directory) in self.opened_directories() {
            directory.scheduling().report_traffic();
            window_size += directory.scheduling().window_size();
        }
        self.metrics
            .set_gauge(Gauge::WriteWindowBytes, gauge(window_size));
    }

    fn set_stable_offset_gauges(&self) {
        let (now, mut age_max, mut lag_max) = (self.reactor.now(), 0, 0);
        for replica in self.replicas.all() {
            let (high_watermark, state) = (replica.high_watermark(), replica.log().state());
            lag_max = lag_max.max(high_watermark - state.last_stable_offset(high_watermark));
            if let Some(since) = state.producers.transactions.open_since() {
                age_max = age_max.max(now.since(since).as_secs());
            }
        }
        let metrics = &self.metrics;
        metrics.set_gauge(Gauge::OldestTransactionAge, gauge(age_max));
        metrics.set_gauge(Gauge::StableOffsetLag, lag_max);
    }
}

pub(in crate::shard) fn gauge<T: TryInto<i64>>(value: T) -> i64 {
    value.try_into().unwrap_or(i64::MAX)
}
