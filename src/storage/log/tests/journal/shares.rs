//! The share of a limited disk's bandwidth that becomes batches, in simulated time.

use std::cell::{Cell, RefCell};
use std::ops::Range;

use ringlog_io::sim::{DiskFault, DiskLimits, Drive};

use super::super::*;
use super::fixture::{FOLDER_PARENT, OPTIONS, acknowledged, config, load_with, with_route};
use crate::log::shared_disk::SAMPLE_TIME;

const GP3: DiskLimits = DiskLimits {
    latency: Duration::from_millis(1),
    operations_per_second: 3000,
    bytes_per_second: 125_000_000,
    flush_time: Duration::ZERO,
    burst: Duration::from_millis(10),
};

const NVME: DiskLimits = DiskLimits {
    latency: Duration::from_micros(50),
    operations_per_second: 20_000,
    bytes_per_second: 100_000_000,
    ..GP3
};

/// Both are slowed to 100 MB/s, so that a simulated second stays short.
const SATA: Drive = Drive {
    limits: DiskLimits {
        latency: Duration::from_micros(250),
        operations_per_second: 16_000,
        bytes_per_second: 100_000_000,
        flush_time: Duration::from_millis(10),
        burst: Duration::ZERO,
    },
    seek_time: Duration::ZERO,
    flush_stalls: true,
};

const RAID: Drive = Drive {
    limits: DiskLimits {
        latency: Duration::from_millis(1),
        flush_time: Duration::ZERO,
        ..SATA.limits
    },
    seek_time: Duration::from_millis(10),
    flush_stalls: false,
};

const RING_SIZE: u64 = 32 << 20;

/// The milliseconds that are measured where the rings grow. That and their first lap are slower.
const GROWN_SPAN: Range<u64> = 8500..11_000;

const SHARD_COUNT: usize = 2;
const REQUEST_SIZE_MAX: usize = 1 << 20;
const IN_FLIGHT_COUNT: usize = 5;

/// A producer needs this long to send a request again.
const TURNAROUND: Duration = Duration::from_millis(2);

#[derive(Clone, Copy)]
struct Load {
    log_count: usize,
    producer_count: usize,
    value_size: usize,
    is_power_safe: bool,
}

const KEYED: Load = Load {
    log_count: 100,
    producer_count: 1,
    value_size: 15_500,
    is_power_safe: true,
};

const KEYED_8: Load = Load {
    producer_count: 8,
    ..KEYED
};

const WIDE: Load = Load {
    log_count: 1000,
    producer_count: 4,
    ..KEYED
};

/// Producers on all shards of a running process.
struct Rig {
    sim: Rc<Simulation>,
    reactor: Reactor,
    directories: Vec<LogDirectory>,
}

impl Rig {
    async fn open(&self, index: usize, is_power_safe: bool) -> Log {
        let options = OpenLog {
            partition: TopicPartition::new("t", index as i32),
            ..open_options(config(is_power_safe))
        };
        let opened = Log::open(&self.directories[index % SHARD_COUNT], options);
        opened.await.unwrap().0
    }

    fn limit(&self, path: &str, limits: DiskLimits) {
        self.sim
            .limit_disk(MachineId::FIRST, Path::new(path), limits);
    }

    /// Starts producers whose requests have a batch for each of the next logs in turn.
    async fn produce(&self, load: Load) {
        let mut logs = Vec::new();
        for index in 0..load.log_count {
            logs.push(self.open(index, load.is_power_safe).await);
        }
        let mut builder = BatchBuilder::new(BatchOptions::default(), 0);
        builder.append(1, None, Some(&vec![7; load.value_size]), &[]);
        let width = load.log_count.min(REQUEST_SIZE_MAX / load.value_size);
        let shared = Rc::new((logs, builder.close(), Cell::new(0)));
        for _ in 0..load.producer_count * IN_FLIGHT_COUNT {
            let (shared, reactor) = (Rc::clone(&shared), self.reactor.clone());
            let producing = async move {
                let (logs, batch, next) = &*shared;
                loop {
                    reactor.sleep(TURNAROUND).await;
                    let first = next.replace(next.get() + width);
                    let chosen = (first..first + width).map(|it| &logs[it % logs.len()]);
                    let ends = chosen.map(|log| (log, append_bytes(log, batch.clone(), 0, 1) + 1));
                    for (log, end) in Vec::from_iter(ends) {
                        let waiting = log.inner.wait_until(|it| {
                            end <= [it.kill_safe, it.power_safe][usize::from(load.is_power_safe)]
                                .end
                        });
                        waiting.await.unwrap();
                    }
                }
            };
            self.reactor.spawn(producing).detach();
        }
    }

    fn acknowledged_size(&self) -> u64 {
        let logs = self.directories.iter().flat_map(|it| it.open_logs().all());
        logs.map(|it| it.inner.write_state().acknowledged()).sum()
    }

    /// Returns the acknowledged percentage of a disk's bandwidth in a span of milliseconds.
    async fn percent(&self, limits: DiskLimits, span: Range<u64>) -> u64 {
        let millis = span.end - span.start;
        self.reactor.sleep(Duration::from_millis(span.start)).await;
        let before = self.acknowledged_size();
        self.reactor.sleep(Duration::from_millis(millis)).await;
        (self.acknowledged_size() - before) * 100_000 / millis / limits.bytes_per_second
    }
}

fn on_disk<T: 'static>(
    drive: impl Into<Drive> + Copy,
    mut journals: Journals,
    body: impl AsyncFnOnce(Rig) -> T + 'static,
) -> T {
    journals.measures_disks = true;
    let sim = Rc::new(Simulation::new(SimOptions::with_seed(1)));
    sim.mount(MachineId::FIRST, Path::new(FOLDER_PARENT));
    for path in [DIRECTORY, FOLDER_PARENT] {
        sim.use_drive(MachineId::FIRST, Path::new(path), drive.into());
    }
    let reactors = RefCell::new(Vec::new());
    sim.start(MachineId::FIRST, SHARD_COUNT, |reactor| {
        reactors.borrow_mut().push(reactor);
        std::future::pending::<()>()
    });
    let (reactors, outcome) = (reactors.take(), Rc::new(RefCell::new(None)));
    let (reactor, world, told) = (reactors[0].clone(), Rc::clone(&sim), Rc::clone(&outcome));
    let process = async move {
        let (disk, mut directories) = (SharedDisk::default(), Vec::new());
        for reactor in &reactors {
            let share = |options: &mut DirectoryOptions| options.shared_disk = disk.clone();
            directories.push(load_with(reactor, &journals, share).await);
        }
        journals.logs_opened();
        for directory in &directories {
            let options = JournalOptions {
                ring_size: RING_SIZE,
                ring_size_max: 256 << 20,
                ..OPTIONS
            };
            directory.journaling().start(options).await;
        }
        let rig = Rig {
            sim: world,
            reactor: reactors[0].clone(),
            directories,
        };
        told.replace(Some(body(rig).await));
    };
    reactor.spawn(process).detach();
    sim.run_until(|_| outcome.borrow().is_some());
    sim.power_cut(MachineId::FIRST);
    outcome.take().expect("the body has ended")
}

fn check(drive: impl Into<Drive> + Copy, load: Load, percent_min: u64) {
    // Many logs have long rounds, and their checkpoints come every 5 s.
    let span = if load.log_count > 100 {
        5000..9000
    } else {
        2700..3700
    };
    let limits = drive.into().limits;
    let percent = on_disk(drive, Journals::default(), async move |rig| {
        rig.produce(load).await;
        rig.percent(limits, span).await
    });
    assert!(percent >= percent_min, "{percent} %");
}

#[test]
fn sixteen_logs_with_default_batches_fill_a_cloud_volume() {
    let load = Load {
        log_count: 16,
        ..KEYED
    };
    check(GP3, load, 88);
}

#[test]
fn a_keyed_load_fills_a_cloud_volume_and_follows_its_limits() {
    let halved = DiskLimits {
        operations_per_second: GP3.operations_per_second / 2,
        bytes_per_second: GP3.bytes_per_second / 2,
        ..GP3
    };
    let percents = on_disk(halved, Journals::default(), async move |rig| {
        rig.produce(KEYED).await;
        // A round is 8 % of a second, so shorter spans would be too coarse.
        let mut percents = vec![rig.percent(halved, 2000..5000).await];
        for limits in [GP3, halved] {
            rig.limit(DIRECTORY, limits);
            percents.push(rig.percent(limits, 500..3500).await);
        }
        percents
    });
    assert!(percents.iter().all(|it| *it >= 85), "{percents:?}");
}

/// Returns the percentage of a cloud volume that had other limits while it was measured.
fn percent_after_start_with(limits: DiskLimits, load: Load, span: Range<u64>) -> u64 {
    on_disk(limits, Journals::default(), async move |rig| {
        rig.limit(DIRECTORY, GP3);
        rig.produce(load).await;
        rig.percent(GP3, span).await
    })
}

#[test]
fn a_neighbours_queue_at_startup_does_not_last() {
    for queue_ms in [16, 64] {
        let beside_neighbour = DiskLimits {
            latency: Duration::from_millis(queue_ms),
            flush_time: Duration::from_millis(queue_ms),
            operations_per_second: GP3.operations_per_second / 30,
            ..GP3
        };
        let percent = percent_after_start_with(beside_neighbour, KEYED, 2000..3000);
        assert!(percent >= 85, "{queue_ms} ms: {percent} %");
    }
}

#[test]
fn limits_that_were_higher_or_lower_at_startup_do_not_last() {
    let with_credits = DiskLimits {
        bytes_per_second: 8 * GP3.bytes_per_second,
        ..GP3
    };
    let throttled = DiskLimits {
        operations_per_second: GP3.operations_per_second / 8,
        ..GP3
    };
    for limits in [with_credits, throttled] {
        let percent = percent_after_start_with(limits, KEYED, 7000..8000);
        assert!(percent >= 85, "{limits:?}: {percent} %");
    }
}

#[test]
fn a_failed_flush_of_a_later_measurement_fails_the_directory() {
    let beside_neighbour = DiskLimits {
        latency: Duration::from_millis(64),
        ..GP3
    };
    on_disk(beside_neighbour, Journals::default(), async |rig| {
        rig.limit(DIRECTORY, GP3);
        rig.sim
            .fail_disk(MachineId::FIRST, DiskFault::Flush, 1, |it| {
                it.ends_with(".ringlog-measure")
            });
        let log = rig.open(0, true).await;
        let directory = &rig.directories[0];
        for _ in (0..4).take_while(|_| !directory.has_failed()) {
            append_sized(&rig.reactor, &log, 1_000_000);
            let _ = log.flush_all().await;
            rig.reactor.sleep(SAMPLE_TIME).await;
        }
        assert!(directory.has_failed());
    });
}

#[test]
fn the_syncs_of_a_round_share_the_flushes_that_stall_a_drive() {
    check(SATA, KEYED_8, 65);
}

#[test]
fn a_drive_that_seeks_gets_large_writes() {
    let percent = on_disk(RAID, Journals::default(), async |rig| {
        rig.produce(KEYED_8).await;
        // A round takes over a second.
        rig.percent(RAID.limits, 2000..14_000).await
    });
    assert!(percent >= 20, "{percent} %");
}

#[test]
fn kill_safe_logs_rarely_flush_a_drive_that_stalls() {
    let load = Load {
        is_power_safe: false,
        ..KEYED_8
    };
    let percent = on_disk(SATA, Journals::default(), async move |rig| {
        rig.produce(load).await;
        // This has a round of checkpoints.
        rig.percent(SATA.limits, 3000..8000).await
    });
    assert!(percent >= 88, "{percent} %");
}

const SLOW_WRITE_TIME: Duration = Duration::from_millis(300);

/// Returns the median wait for a batch of `size` bytes every 5 ms, once writes have become slow.
fn median_wait_on_slow_disk(size: usize, fast_count: usize) -> Duration {
    const SLOW_COUNT: usize = 1400;
    let mut waits = on_disk(GP3, Journals::default(), async move |rig| {
        let (mut logs, waits) = (Vec::new(), Rc::new(RefCell::new(Vec::new())));
        for index in 0..6 {
            logs.push(rig.open(index, true).await);
        }
        for (index, log) in (0..fast_count + SLOW_COUNT).zip(logs.iter().cycle()) {
            if index == fast_count {
                let latency = SLOW_WRITE_TIME;
                rig.limit(DIRECTORY, DiskLimits { latency, ..GP3 });
            }
            let (log, reactor, waits) = (log.clone(), rig.reactor.clone(), Rc::clone(&waits));
            let producing = async move {
                let began = reactor.now();
                append_sized(&reactor, &log, size);
                acknowledged(&log).await;
                let wait = reactor.now().since(began);
                (waits.borrow_mut()).extend((index >= fast_count).then_some(wait));
            };
            rig.reactor.spawn(producing).detach();
            rig.reactor.sleep(Duration::from_millis(5)).await;
        }
        rig.reactor.sleep(10 * SLOW_WRITE_TIME).await;
        waits.take()
    });
    waits.sort_unstable();
    assert_eq!(waits.len(), SLOW_COUNT, "{size} {fast_count}");
    waits[SLOW_COUNT / 2]
}

/// The rings are in their first lap. Where a round meets the change, the shards' rounds time out.
#[test]
fn a_disk_whose_writes_become_slow_delays_a_batch_by_few_of_them() {
    for fast_count in [100, 301, 600, 777] {
        for size in [3_000, 10_000, 20_000] {
            let wait = median_wait_on_slow_disk(size, fast_count);
            assert!(wait <= 2 * SLOW_WRITE_TIME, "{size} {fast_count}: {wait:?}");
        }
    }
}

#[test]
fn a_fixed_route_has_no_rounds_and_writes_a_keyed_load_twice() {
    let percent = on_disk(GP3, with_route(FixedRoute::Medium), async |rig| {
        rig.produce(KEYED).await;
        rig.percent(GP3, 800..1800).await
    });
    assert!((40..55).contains(&percent), "{percent} %");
}

/// Returns the busy logs' percentage of the bandwidth, and a quiet log's waits in milliseconds.
fn quiet_beside_eight_producers(journals: Journals, is_power_safe: bool) -> (u64, Vec<u128>) {
    on_disk(GP3, journals, async move |rig| {
        let quiet = rig.open(KEYED_8.log_count, is_power_safe).await;
        let load = Load {
            is_power_safe,
            ..KEYED_8
        };
        rig.produce(load).await;
        // The first batch links the log to the journal.
        append_sized(&rig.reactor, &quiet, 1000);
        rig.reactor.sleep(Duration::from_millis(1500)).await;
        let asking = async {
            let mut waits = Vec::new();
            for index in 0..40 {
                let began = rig.reactor.now();
                // A producer that has waited once sends a larger batch.
                let size = if index % 20 == 10 { 30_000 } else { 1000 };
                append_sized(&rig.reactor, &quiet, size);
                acknowledged(&quiet).await;
                waits.push(rig.reactor.now().since(began).as_millis());
                rig.reactor.sleep(Duration::from_millis(10)).await;
            }
            waits
        };
        futures_lite::future::zip(rig.percent(GP3, 0..1500), asking).await
    })
}

#[test]
fn a_quiet_log_passes_the_rounds_of_eight_producers() {
    let (percent, waits) = quiet_beside_eight_producers(Journals::default(), true);
    assert!(percent >= 90, "{percent} %");
    assert!(waits.iter().all(|it| *it <= 40), "{waits:?}");
}

#[test]
fn a_quiet_kill_safe_log_does_not_wait_for_eight_paced_producers() {
    let (percent, waits) = quiet_beside_eight_producers(Journals::default(), false);
    assert!(percent >= 90, "{percent} %");
    assert!(waits.iter().all(|it| *it == 0), "{waits:?}");
}

#[test]
fn eight_producers_leave_no_queue_on_a_journal_disk() {
    let mut journals = Journals::default();
    journals.parent = Some(FOLDER_PARENT.into());
    let (percent, waits) = quiet_beside_eight_producers(journals, true);
    assert!(percent >= 90, "{percent} %");
    assert!(waits.iter().all(|it| *it <= 20), "{waits:?}");
}

#[test]
fn a_thousand_logs_use_both_limits_of_a_cloud_volume() {
    check(GP3, WIDE, 60);
}

#[test]
fn a_thousand_logs_are_written_once_where_operations_are_plenty() {
    check(NVME, WIDE, 75);
}

#[test]
fn a_thousand_logs_fill_a_cloud_volume_with_the_journal_on_another() {
    let mut journals = Journals::default();
    journals.parent = Some(FOLDER_PARENT.into());
    let percent = on_disk(GP3, journals, async |rig| {
        rig.produce(WIDE).await;
        // The rate dips at the checkpoints, so a whole interval of them is measured.
        let start = GROWN_SPAN.start;
        rig.percent(GP3, start..start + 5000).await
    });
    assert!(percent >= 85, "{percent} %");
}

#[test]
fn the_rings_grow_until_a_thousand_kill_safe_logs_gather_large_writes() {
    let load = Load {
        is_power_safe: false,
        ..WIDE
    };
    let (ring_sizes, percents) = on_disk(GP3, Journals::default(), async move |rig| {
        rig.produce(load).await;
        let start = Duration::from_millis(GROWN_SPAN.start);
        rig.reactor.sleep(start).await;
        let mut percents = Vec::new();
        for _ in GROWN_SPAN.step_by(500) {
            percents.push(rig.percent(GP3, 0..500).await);
        }
        let journals = rig.directories.iter().map(|it| it.journal().unwrap());
        (Vec::from_iter(journals.map(|it| it.ring_size())), percents)
    });
    assert!(
        ring_sizes.iter().all(|it| *it > RING_SIZE),
        "{ring_sizes:?}"
    );
    let mean = percents.iter().sum::<u64>() / percents.len() as u64;
    assert!(mean >= 85, "{percents:?}");
    // Unpaced, the producers would fill the rings and then wait until all logs are written.
    assert!(percents.iter().all(|it| *it >= 50), "{percents:?}");
}
