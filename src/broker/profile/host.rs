//! Makes a cause more specific with what the watchdog saw at the same time.

use std::ops::Range;
use std::time::Duration;

use ringlog_io::HostTick;
use ringlog_protocol::metrics::Work;
use ringlog_protocol::types::Monotonic;

use super::blame::Part;
use super::cause::Cause;
use super::slowest::Reporter;

/// Fewer bytes per second do not load a disk.
const BACKLOG_RATE_MIN: f64 = 2e6;

/// A process that writes at these multiples of a limit is held to it. Above them, the limit must be
/// another device's.
const LIMITED_SHARES: Range<f64> = 0.7..2.0;

/// Writes count when they are submitted, which can be this long before a request waits for them.
const SUBMISSION_LEAD: Duration = Duration::from_secs(1);

fn overlapping<'a>(ticks: &'a [HostTick], span: &Range<Monotonic>) -> &'a [HostTick] {
    let later = &ticks[ticks.partition_point(|it| it.span.end < span.start)..];
    &later[..later.partition_point(|it| it.span.start <= span.end)]
}

impl Reporter<'_> {
    pub(super) fn refined(&self, part: &Part) -> Part {
        let (mut part, ticks) = (part.clone(), overlapping(&self.host, &part.span));
        let length = part.span.end.since(part.span.start);
        let time = length.min(Duration::from_micros(part.us));
        let explains =
            |of: fn(&HostTick) -> Duration| ticks.iter().map(of).sum::<Duration>() * 2 > time;
        match part.cause {
            Cause::CpuHog | Cause::StalledCore if explains(|it| it.throttled) => {
                part.cause = Cause::CpuQuota
            }
            Cause::StalledCore if explains(|it| it.late) => part.cause = Cause::PausedProcess,
            Cause::StalledCore => {
                if let Some(log_dir) = self.blocking_log_dir(ticks, &part) {
                    (part.cause, part.log_dir) = (Cause::BlockedFileSystem, Some(log_dir));
                }
            }
            Cause::BusyCore if part.work.is_none() => self.name_occupant(&mut part),
            Cause::SlowFlush | Cause::SlowWrite if is_at_write_limit(&self.host, &part.span) => {
                (part.cause, part.load) = (Cause::WriteQuota, None);
            }
            Cause::SlowFlush | Cause::SlowWrite
                if part
                    .load
                    .is_some_and(|it| it.work == Work::Fetches && it.is_mostly_reads) =>
            {
                part.cause = Cause::BacklogRead;
            }
            // The process's reads cannot be attributed to a disk.
            Cause::SlowFlush | Cause::SlowWrite
                if part.load.is_none()
                    && self.disks.len() == 1
                    && !part.has_background_reads
                    && is_reading(ticks, length) =>
            {
                (part.cause, part.work) = (Cause::BacklogRead, Some(Work::Fetches));
            }
            _ => {}
        }
        // The work that was running when the host held the broker back did not cause that.
        if matches!(
            part.cause,
            Cause::CpuQuota | Cause::PausedProcess | Cause::BlockedFileSystem | Cause::WriteQuota
        ) {
            part.work = None;
        }
        part
    }

    /// Returns the log directory to which the shard was storing for most of its stall.
    fn blocking_log_dir(&self, ticks: &[HostTick], part: &Part) -> Option<u16> {
        let time = part
            .span
            .end
            .since(part.span.start)
            .min(Duration::from_micros(part.us));
        let (&index, _) = self.disks.iter().find(|(_, disk)| {
            let blocked = ticks.iter().filter(|tick| {
                let mut stores = tick.storing.iter();
                part.span.contains(&tick.span.end)
                    && stores.any(|it| it.0 == part.shard && it.1.starts_with(&disk.log_dir))
            });
            blocked.map(length_of).sum::<Duration>() * 2 > time
        })?;
        u16::try_from(index).ok()
    }
}

fn length_of(tick: &HostTick) -> Duration {
    tick.span.end.since(tick.span.start)
}

fn is_at_write_limit(all: &[HostTick], wait: &Range<Monotonic>) -> bool {
    let span = wait.start.before(SUBMISSION_LEAD)..wait.end;
    let ticks = overlapping(all, &span);
    let Some(limit) = ticks.iter().filter_map(|it| it.write_limit).min() else {
        return false;
    };
    let written_size: u64 = ticks.iter().map(|it| it.written_size).sum();
    let time = span
        .end
        .since(span.start)
        .max(ticks.iter().map(length_of).sum());
    LIMITED_SHARES.contains(&(written_size as f64 / time.as_secs_f64() / limit as f64))
}

/// Returns whether reads were most of a load on the disk.
fn is_reading(ticks: &[HostTick], length: Duration) -> bool {
    let read_size: u64 = ticks.iter().map(|it| it.read_size).sum();
    let written_size: u64 = ticks.iter().map(|it| it.written_size).sum();
    let time = length.max(ticks.iter().map(length_of).sum());
    read_size > 2 * written_size && read_size as f64 >= BACKLOG_RATE_MIN * time.as_secs_f64()
}
