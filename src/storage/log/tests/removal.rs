//! The files of deleted segments.

use ringlog_io::sim::DiskFault;
use ringlog_protocol::metrics::Counter;

use super::*;
use crate::log::removal::Target;

const DELAY: Duration = Duration::from_secs(1);

/// Fills a segment that is large enough to be shrunk in steps, and begins the next.
async fn with_sealed_segment(reactor: &Reactor, directory: &LogDirectory) -> Log {
    let config = LogConfig {
        segment_size_max: 4 << 20,
        file_delete_delay: DELAY,
        ..small_segments()
    };
    let log = try_open(directory, config).await.unwrap();
    for _ in 0..5 {
        append_sized(reactor, &log, 1_000_000);
    }
    log.flush_all().await.unwrap();
    reactor.sleep(DELAY).await;
    log
}

async fn drop_first(log: &Log) {
    log.raise_log_start(4).await.unwrap();
    assert_eq!(log.drop_old_segments(Offset::MAX).await.unwrap(), 1);
}

#[test]
fn no_file_outlives_its_delay() {
    for is_full in [false, true] {
        run(&simulation(1), |reactor| async move {
            let directory = open_directory(&reactor).await;
            let log = with_sealed_segment(&reactor, &directory).await;
            drop_first(&log).await;
            assert_eq!(files(&reactor, ".log.deleted").await.len(), 1);
            if is_full {
                fill(&directory);
            }
            reactor.sleep(2 * DELAY).await;
            assert_eq!(files(&reactor, ".deleted").await, [""; 0]);
        });
    }
}

#[test]
fn a_file_that_a_crash_left_is_removed() {
    let sim = simulation(2);
    run(&sim, |reactor| async move {
        let directory = open_directory(&reactor).await;
        drop_first(&with_sealed_segment(&reactor, &directory).await).await;
    });
    run(&sim, |reactor| async move {
        assert_eq!(files(&reactor, ".log.deleted").await.len(), 1);
        let _opened = open(&reactor, small_segments()).await;
        reactor.sleep(DELAY).await;
        assert_eq!(files(&reactor, ".deleted").await, [""; 0]);
    });
}

#[test]
fn a_file_stays_while_it_is_read() {
    for (broken_rule, kept_count) in [(None, 1), (Some(BrokenRule::RecyclesWhileRead), 0)] {
        run(&simulation(3), |reactor| async move {
            let directory = open_broken_directory(&reactor, broken_rule).await;
            let log = with_sealed_segment(&reactor, &directory).await;
            let segment = Rc::clone(&log.inner.core.borrow().segments[&0]);
            let lease = segment.lease();
            drop_first(&log).await;
            reactor.sleep(2 * DELAY).await;
            assert_eq!(files(&reactor, ".log.deleted").await.len(), kept_count);
            drop(lease);
            reactor.sleep(DELAY).await;
            assert_eq!(files(&reactor, ".deleted").await, [""; 0]);
        });
    }
}

/// One task removes all of a directory's files, so the others would stay too.
#[test]
fn a_deleted_log_is_removed_when_its_last_read_ends() {
    run(&simulation(6), |reactor| async move {
        let directory = open_directory(&reactor).await;
        let log = with_sealed_segment(&reactor, &directory).await;
        let lease = log.inner.core.borrow().segments[&0].lease();
        log.delete().await.unwrap();
        let deleted_count = async || {
            let entries = directory.disk().list_dir(directory.path()).await.unwrap();
            let deleted = entries.iter().filter(|it| it.name.ends_with("-delete"));
            deleted.count()
        };
        reactor
            .sleep(directory.removals().delete_delay() + DELAY)
            .await;
        assert_eq!(deleted_count().await, 1);
        drop(lease);
        reactor.sleep(DELAY).await;
        assert_eq!(deleted_count().await, 0);
    });
}

/// A backup may consist of hard links, as from `cp -al`.
#[test]
fn a_file_with_another_name_is_not_shrunk() {
    let sim = Rc::new(simulation(4));
    let world = Rc::clone(&sim);
    run(&sim, |reactor| async move {
        let directory = open_directory(&reactor).await;
        let log = with_sealed_segment(&reactor, &directory).await;
        let (path, copy) = (
            segment_path(&log.inner.path, 0, extension::LOG),
            Path::new("/copy"),
        );
        world.link_file(MachineId::FIRST, &path, copy).unwrap();
        let copied = world.file_contents(MachineId::FIRST, copy);
        drop_first(&log).await;
        reactor.sleep(2 * DELAY).await;
        assert_eq!(files(&reactor, ".deleted").await, [""; 0]);
        assert!(world.file_contents(MachineId::FIRST, copy) == copied);
    });
}

/// Deletes `count` files of 8 MiB, `interval` apart, on a disk that frees 1 MiB in 10 ms at best.
/// Returns how many are left after the last, and the bytes that were freed in larger steps.
fn remove_files(count: u32, interval: Duration, step_size_max: u64) -> (usize, u64) {
    const SIZE: u64 = 8 << 20;
    let sim = simulation(5);
    sim.delay_disk(MachineId::FIRST, DiskFault::Name, Duration::from_millis(5));
    sim.run(MachineId::FIRST, |reactor| async move {
        let directory = open_directory(&reactor).await;
        let log = try_open(&directory, small_segments()).await.unwrap();
        directory.removals().limit_steps(step_size_max);
        let paths = (0..count).map(|it| log.inner.path.join(format!("{it}.deleted")));
        for path in paths.clone() {
            let opened = directory
                .disk()
                .open(&path, directory.locked_for_writing(true));
            opened.await.unwrap().set_size(SIZE).await.unwrap();
        }
        for path in paths {
            let files = Target::Files(vec![(path, SIZE)]);
            directory
                .removals()
                .remove_later(Duration::ZERO, files, Vec::new());
            if !interval.is_zero() {
                reactor.sleep(interval).await;
            }
        }
        let left_count = files(&reactor, ".deleted").await.len();
        reactor.sleep(10 * DELAY).await;
        assert_eq!(files(&reactor, ".deleted").await, [""; 0]);
        let snapshot = directory.metrics().snapshot();
        (left_count, snapshot.counter(Counter::HurriedRemovalBytes))
    })
}

#[test]
fn removal_keeps_up_with_the_writes_unless_its_steps_are_limited() {
    let interval = Duration::from_millis(20);
    assert!(remove_files(30, interval, 64 << 20).0 <= 5);
    let (left_count, hurried_size) = remove_files(30, interval, 1 << 20);
    assert!(left_count > 15 && hurried_size == 0, "{left_count}");
}

#[test]
fn steps_stay_small_while_removal_keeps_up() {
    assert_eq!(remove_files(5, DELAY, 64 << 20), (0, 0));
    assert_eq!(remove_files(10, Duration::ZERO, 64 << 20).1, 0);
}
