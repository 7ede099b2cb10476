//! Times the operations of a disk, for the metrics and the flight recorder.

use std::collections::BTreeSet;
use std::io::Result;

use ringlog_protocol::metrics::{Counter, Distribution, Event, EventKind, Gauge, Work};

use super::{Disk, IoClass};

/// A read, a write or a flush.
#[derive(Clone, Copy)]
pub(super) struct Operation {
    class: IoClass,
    size: usize,
    /// Where its time is recorded.
    time: Distribution,
    work: Option<Work>,
}

impl Disk {
    /// Names the devices of this disk in its events.
    #[doc(hidden)]
    pub fn identified_by(self, devices: &BTreeSet<u64>) -> Disk {
        let first = devices.first().copied().unwrap_or(0);
        Disk {
            device: (first ^ (first >> 32)) as u32,
            ..self
        }
    }

    /// Describes an operation. Call it in the task that asks for it, which knows its work.
    #[inline]
    pub(super) fn operation(&self, class: IoClass, size: usize, time: Distribution) -> Operation {
        let usual = match (class, time) {
            (IoClass::Commit, _) => Some(Work::Records),
            (IoClass::Background, Distribution::DiskReadTime) => Some(Work::Fetches),
            (IoClass::Background, _) => None,
        };
        Operation {
            class,
            size,
            time,
            work: self.metrics.events().current_work().or(usual),
        }
    }

    pub(super) fn flush_operation(&self) -> Operation {
        self.operation(IoClass::Commit, 0, Distribution::DiskFlushTime)
    }

    /// Counts an operation while it is at the disk, and records how long that is.
    pub(super) async fn measure<T>(
        &self,
        operation: Operation,
        running: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let Operation { size, time, .. } = operation;
        let (depth, amount) = match operation.class {
            IoClass::Commit => (Gauge::CommitDepth, 1),
            IoClass::Background => (Gauge::BackgroundDepthBytes, size as i64),
        };
        if time == Distribution::DiskFlushTime {
            self.metrics.count_one(Counter::DiskFlushes);
        }
        let submitted = self.reactor.now();
        self.metrics.adjust_gauge(depth, amount);
        let result = running.await;
        self.metrics.adjust_gauge(depth, -amount);
        let now = self.reactor.now();
        let (kind, last_at) = match (time, size) {
            (Distribution::DiskReadTime, _) => (EventKind::Read, &self.last_read_at),
            (_, 0) => (EventKind::Flush, &self.last_changed_at),
            _ => (EventKind::Write, &self.last_changed_at),
        };
        last_at.set(now);
        self.metrics.record_time(time, now.since(submitted));
        self.metrics.events().record(Event {
            size: u32::try_from(size).unwrap_or(u32::MAX),
            device: self.device,
            ..Event::new(kind, operation.work, submitted..now)
        });
        if result.is_err() {
            self.metrics.count_one(Counter::DiskErrors);
        } else if size > 0 {
            self.meter.record(time, size, now.since(submitted));
        }
        result
    }
}
