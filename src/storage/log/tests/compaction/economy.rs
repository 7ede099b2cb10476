//! What a pass does not write: unchanged segments, and further passes for lack of memory.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;

use ringlog_config::CleanerConfig;
use ringlog_protocol::metrics::Counter;

use super::fixture::*;

/// The keys of one segment, which is then more than half full and has several slices.
const KEY_COUNT: u32 = 40;

fn counter(directory: &LogDirectory, counter: Counter) -> u64 {
    directory.metrics().snapshot().counter(counter)
}

/// Appends a batch of about 1 KB for each key, and seals the segment.
async fn put_segment(log: &Log, keys: impl Iterator<Item = u32>) {
    for key in keys {
        let value = Some(log.state().log_end_offset as u32);
        let mut builder = BatchBuilder::new(BatchOptions::default(), 0);
        let bytes = value.map(|it| it.to_be_bytes().repeat(250));
        let now = log.inner.reactor.wall_clock();
        builder.append(now, Some(&key.to_le_bytes()), bytes.as_deref(), &[]);
        put_bytes(log, &builder.close());
    }
    seal(log).await;
}

/// Writes three segments. Only the middle one has an obsolete record, at the index `obsolete`.
async fn put_three_segments(log: &Log, obsolete: u32) {
    put_segment(log, 0..KEY_COUNT).await;
    put_segment(log, KEY_COUNT..2 * KEY_COUNT).await;
    let keys = (2 * KEY_COUNT + 1..3 * KEY_COUNT).chain([KEY_COUNT + obsolete]);
    put_segment(log, keys).await;
}

#[test]
fn only_a_segment_that_changes_is_rewritten() {
    for obsolete in [0, 15, 16, KEY_COUNT - 1] {
        let sim = formatted(obsolete.into());
        let expected = sim.run(MachineId::FIRST, |reactor| async move {
            let (directory, log) = open(&reactor, config()).await;
            put_three_segments(&log, obsolete).await;
            let expected = latest(&records(&log).await);
            let report = clean(&log).await.unwrap();
            assert_eq!(report.removed_count, 1);
            let written = counter(&directory, Counter::CleanerWrittenBytes);
            assert!(
                written > 0 && written < report.size_after * 2 / 5,
                "{written}"
            );
            assert_eq!(records(&log).await, expected);
            expected
        });
        sim.power_cut(MachineId::FIRST);
        run(&sim, |reactor| async move {
            let (directory, log) = open(&reactor, config()).await;
            assert_eq!((log.dirty_size(), clean(&log).await), (0, None));
            log.verify(FAST).await.unwrap();
            assert_eq!(records(&log).await, expected);
            assert_eq!(corruption_count(&directory), 0);
        });
    }
}

#[test]
fn a_power_loss_at_any_time_leaves_a_kept_segment_clean_or_dirty() {
    let mut manifest_counts = BTreeSet::new();
    for step_count in (0..).step_by(5) {
        let sim = formatted(step_count);
        let (expected, is_done) = (Rc::new(RefCell::new(None)), Rc::new(Cell::new(false)));
        sim.start(MachineId::FIRST, 1, |reactor| {
            let (expected, is_done) = (Rc::clone(&expected), Rc::clone(&is_done));
            async move {
                let (_directory, log) = open(&reactor, config()).await;
                put_three_segments(&log, 20).await;
                expected.replace(Some(latest(&records(&log).await)));
                is_done.set(clean(&log).await.is_some());
                std::future::pending::<()>().await;
            }
        });
        sim.run_until(|_| expected.borrow().is_some());
        sim.run_steps(step_count);
        sim.power_cut(MachineId::FIRST);
        let expected = expected.take().unwrap();
        manifest_counts.insert(sim.run(MachineId::FIRST, |reactor| async move {
            let (directory, log) = open(&reactor, config()).await;
            let count = files(&reactor, ".manifest").await.len();
            assert_eq!(files(&reactor, ".cleaned").await, [""; 0]);
            log.verify(FAST).await.unwrap();
            clean(&log).await;
            assert_eq!(records(&log).await, expected, "step {step_count}");
            assert_eq!(corruption_count(&directory), 0);
            count
        }));
        if is_done.get() {
            break;
        }
    }
    assert_eq!(manifest_counts, BTreeSet::from([0, 1, 2, 3]));
}

#[test]
fn retention_can_overtake_a_pass_that_keeps_segments() {
    for delay_us in (0..6000).step_by(150) {
        run(&formatted(delay_us), |reactor| async move {
            let (directory, log) = open(&reactor, config()).await;
            put_three_segments(&log, 0).await;
            let cleaned = log.clone();
            let pass = reactor.spawn(async move { clean_with(&cleaned, EAGER, CLEANER).await });
            reactor.sleep(Duration::from_micros(delay_us)).await;
            log.raise_log_start(KEY_COUNT.into()).await.unwrap();
            assert_eq!(log.drop_old_segments(Offset::MAX).await.unwrap(), 1);
            assert!(matches!(pass.await, Ok(_) | Err(LogError::Closed)));
            clean(&log).await;
            reactor.sleep(Duration::from_secs(1)).await;
            assert_eq!(files(&reactor, ".manifest").await.len(), 2);
            assert_eq!(files(&reactor, ".cleaned").await, [""; 0]);
            assert!(!directory.has_failed() && corruption_count(&directory) == 0);
        });
    }
}

/// One map of this size holds the keys of one log, but not those of two.
const SHARED: CleanerConfig = CleanerConfig {
    key_map_size: 4000,
    ..CLEANER
};

async fn open_with_keys(directory: &LogDirectory, topic: &str) -> Log {
    let log = open_log(directory, topic, config()).await;
    put_three_segments(&log, 0).await;
    log
}

async fn clean_sharing(log: Log, resources: CleanerResources) -> CleanReport {
    let request = CleanRequest {
        config: EAGER,
        stable_end: log.durable_end(),
        now: Some(log.inner.reactor.wall_clock()),
        keeps_tombstones: false,
        resources: &resources,
        settings: &|| Some(SHARED),
    };
    log.clean(&request).await.unwrap().unwrap()
}

#[test]
fn concurrent_passes_take_turns_with_the_key_map() {
    run(&formatted(1), |reactor| async move {
        let (directory, resources) = (open_directory(&reactor).await, CleanerResources::new(4));
        let mut logs = Vec::new();
        for topic in ["a", "b", "c", "d"] {
            logs.push(open_with_keys(&directory, topic).await);
        }
        let begin = |log| reactor.spawn(clean_sharing(log, resources.clone()));
        for pass in Vec::from_iter(logs.into_iter().map(begin)) {
            let report = pass.await;
            assert_eq!((report.is_partial, report.removed_count), (false, 1));
        }
    });
}

#[test]
fn a_pass_that_hangs_with_the_key_map_stops_no_other() {
    run(&formatted(2), |reactor| async move {
        let (directory, resources) = (open_directory(&reactor).await, CleanerResources::new(2));
        let hung = open_with_keys(&directory, "a").await;
        let other = open_with_keys(&directory, "b").await;
        let slow = CleanerConfig {
            bytes_per_second: Some(1e-3),
            ..SHARED
        };
        let has_mapped = || counter(&directory, Counter::CleanerReadBytes) > 150_000;
        let request = CleanRequest {
            config: EAGER,
            stable_end: hung.durable_end(),
            now: None,
            keeps_tombstones: false,
            resources: &resources,
            settings: &|| Some(if has_mapped() { slow } else { SHARED }),
        };
        let others = async {
            reactor.sleep(Duration::from_secs(1)).await;
            clean_sharing(other, resources.clone()).await
        };
        let hanging = async { panic!("{:?}", hung.clean(&request).await) };
        let report = futures_lite::future::or(hanging, others).await;
        assert!(report.is_partial && report.clean_end > 0, "{report:?}");
    });
}
