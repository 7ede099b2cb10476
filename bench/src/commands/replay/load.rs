//! Runs the connections, and measures the interval after the warm-up.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::{Duration, Instant};
use std::{fs, panic, thread};

use anyhow::{Context, Result, ensure};

use super::connection::{Connection, Control};
use super::report::{Cpu, Measured};
use super::requests::{Acknowledged, Prepared};
use crate::base::interrupt::Interrupt;
use crate::clients::THREAD_NAME;
use crate::environment::host::{CpuMeter, CpuTimes, StealClock};
use crate::environment::target::Target;
use crate::measurement::latency_log::LatencyLog;
use crate::measurement::rate::RateReport;
use crate::options::replay::ReplayArgs;
use crate::output::report::CpuReport;

/// A thread's CPU time since the last sample is lost when the thread ends.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);
/// The unit of `/proc/stat`.
const TICK_MS: f64 = 10.0;

/// The time of all processors, in ticks. Steal time is in neither field.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct MachineTicks {
    pub(super) busy: f64,
    pub(super) idle: f64,
}

impl MachineTicks {
    pub(super) fn parse(stat: &str) -> Option<MachineTicks> {
        let words = stat.split_whitespace().skip(1);
        let ticks = Vec::from_iter(words.map_while(|it| it.parse::<f64>().ok()));
        let [user, nice, system, idle, io_wait, irq, soft_irq] = *ticks.first_chunk::<7>()?;
        Some(MachineTicks {
            busy: user + nice + system + irq + soft_irq,
            idle: idle + io_wait,
        })
    }
}

/// The clocks at one end of the measured interval.
struct Reading {
    at: Instant,
    cpu: CpuTimes,
    steal: StealClock,
    machine: Option<MachineTicks>,
}

/// The thread that measures.
struct Watch<'a> {
    control: &'a Control,
    interrupt: &'a Interrupt,
    meter: CpuMeter,
    /// Disconnects when the last connection has ended.
    running: Receiver<()>,
}

impl Watch<'_> {
    /// Starts or ends the measured interval.
    fn set_measuring(&mut self, is_measuring: bool) -> Reading {
        self.control.is_measuring.store(is_measuring, Relaxed);
        let stat = fs::read_to_string("/proc/stat");
        Reading {
            at: Instant::now(),
            cpu: self.meter.sample(),
            steal: StealClock::now(),
            machine: stat.ok().and_then(|it| MachineTicks::parse(&it)),
        }
    }

    /// Waits for `duration`. Returns false if the load ended or was interrupted first.
    fn wait(&mut self, duration: Duration) -> bool {
        let deadline = Instant::now() + duration;
        while let Some(left) = deadline.checked_duration_since(Instant::now()) {
            let waited = self.running.recv_timeout(left.min(SAMPLE_INTERVAL));
            if waited == Err(RecvTimeoutError::Disconnected) || self.interrupt.is_set() {
                return false;
            }
            self.meter.sample();
        }
        true
    }

    /// Waits for `duration`, and then for the first acknowledgement if there was none.
    fn measure(&mut self, duration: Duration) -> Reading {
        let mut is_running = self.wait(duration);
        while is_running && self.control.measured_records.load(Relaxed) == 0 {
            is_running = self.wait(SAMPLE_INTERVAL);
        }
        self.set_measuring(false)
    }
}

pub(super) struct Load<'a> {
    pub(super) args: &'a ReplayArgs,
    pub(super) target: &'a Target,
    pub(super) interrupt: &'a Interrupt,
    pub(super) bytes_max: u64,
}

impl Load<'_> {
    /// Returns the figures, and all acknowledged records by partition.
    pub(super) fn run(&self, prepared: &Prepared) -> Result<(Measured, Vec<Acknowledged>)> {
        let load = &self.args.load;
        let mut connections = Vec::new();
        for leader in prepared.by_leader.keys() {
            for index in 0..load.connections {
                connections.push(Connection::open(prepared, leader, index, load)?);
            }
        }
        let control = Control {
            bytes_max: self.bytes_max,
            ..Control::default()
        };
        let [start, end] = self.drive(&mut connections, &control)?;
        let mut latencies = LatencyLog::new();
        let mut totals = vec![Acknowledged::default(); load.partitions];
        for connection in &connections {
            latencies.merge(&connection.latencies);
            for (total, own) in totals.iter_mut().zip(&connection.acknowledged) {
                total.record_count += own.record_count;
                total.end_offset = total.end_offset.max(own.end_offset);
            }
        }
        let is_full = control.sent_bytes.load(Relaxed) >= self.bytes_max;
        let ended_by = (self.interrupt.is_set().then(|| "an interrupt".to_owned()))
            .or_else(|| is_full.then(|| format!("--max-bytes {}", self.bytes_max)));
        let records = control.measured_records.load(Relaxed);
        ensure!(
            records > 0,
            "nothing was measured, because {} ended the run during the warm-up",
            ended_by.unwrap_or_default()
        );
        let bytes = records * load.record_size as u64;
        let measured = Measured {
            rate: RateReport::new(records, bytes, (end.at - start.at).as_secs_f64(), &[]),
            batch_us: latencies.summary(),
            cpu: self.cpu(&start, &end, bytes),
            ended_by,
        };
        Ok((measured, totals))
    }

    /// Runs each connection on a thread. Returns the start and the end of the measured interval.
    fn drive(&self, connections: &mut [Connection<'_>], control: &Control) -> Result<[Reading; 2]> {
        let (sender, running) = mpsc::channel();
        let mut watch = Watch {
            control,
            interrupt: self.interrupt,
            meter: CpuMeter::new(self.target.cpu()),
            running,
        };
        let warmup = Duration::from_secs_f64(self.args.warmup_seconds);
        let mut start = watch.set_measuring(warmup.is_zero());
        thread::scope(|scope| {
            let mut threads = Vec::new();
            for connection in connections {
                let sender = sender.clone();
                let builder = thread::Builder::new().name(THREAD_NAME.to_owned());
                let spawned = builder.spawn_scoped(scope, move || {
                    let _running = sender;
                    connection.run(control)
                });
                control.is_stopping.fetch_or(spawned.is_err(), Relaxed);
                threads.push(spawned.context("cannot start a thread; lower --connections")?);
            }
            drop(sender);
            if !warmup.is_zero() && watch.wait(warmup) {
                start = watch.set_measuring(true);
            }
            let end = watch.measure(Duration::from_secs_f64(self.args.seconds));
            control.is_stopping.store(true, Relaxed);
            for thread in threads {
                thread
                    .join()
                    .unwrap_or_else(|it| panic::resume_unwind(it))?;
            }
            Ok([start, end])
        })
    }

    fn cpu(&self, start: &Reading, end: &Reading, bytes: u64) -> Cpu {
        let elapsed_s = (end.at - start.at).as_secs_f64();
        let steal_percent = end.steal.percent_since(start.steal);
        let ticks = start.machine.zip(end.machine);
        let used = ticks
            .filter(|_| self.target.is_local())
            .map(|(start, end)| MachineTicks {
                busy: end.busy - start.busy,
                idle: end.idle - start.idle,
            });
        Cpu {
            processes: CpuReport::new(end.cpu.since(start.cpu), bytes, elapsed_s, steal_percent),
            machine_ms_per_mb: used.map(|it| it.busy * TICK_MS / (bytes as f64 / 1e6)),
            idle_percent: used.map(|it| 100.0 * it.idle / (it.busy + it.idle).max(1.0)),
        }
    }
}
