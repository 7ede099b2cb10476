//! Files that are of no use: empty ones that a dead process has opened late and that are no
//! segments, and the snapshots of earlier stops.

use super::*;

/// Four segments of three records.
const RECORDS: i64 = 12;

/// Between the second segment and the third.
const STRAY: &str = "00000000000000000004.log";

/// Starts on what is there, with a stray file in the middle: everything is read, and the file gone.
fn is_whole_with_a_stray(sim: &Simulation) {
    let path = Path::new(DIRECTORY).join("t-0").join(STRAY);
    sim.put_file(MachineId::FIRST, &path, &[]).unwrap();
    run(sim, |reactor| async move {
        let (directory, log) = open(&reactor, small_segments()).await;
        assert_eq!(log.state().log_end_offset, RECORDS);
        for offset in 0..RECORDS {
            let found = read(&log, offset).await.unwrap();
            assert_eq!(found.next_offset, offset + 1);
        }
        assert_eq!(files(&reactor, STRAY).await, [""; 0]);
        directory.stop().await.unwrap();
    });
}

#[test]
fn a_stray_file_does_not_part_a_stopped_log() {
    let sim = simulation(1);
    run(&sim, |reactor| async move {
        let (directory, log) = open(&reactor, small_segments()).await;
        append(&reactor, &log, RECORDS as usize).await;
        directory.stop().await.unwrap();
    });
    is_whole_with_a_stray(&sim);
}

#[test]
fn a_stray_file_does_not_end_a_log_that_is_recovered() {
    let sim = simulation(1);
    run(&sim, |reactor| async move {
        let (_directory, log) = open(&reactor, small_segments()).await;
        append(&reactor, &log, RECORDS as usize).await;
    });
    is_whole_with_a_stray(&sim);
}

/// What is of a segment's start a truncation needs, and Kafka's tools the newest.
#[test]
fn stops_leave_no_more_than_one_snapshot() {
    let sim = simulation(2);
    for _ in 0..6 {
        run(&sim, |reactor| async move {
            let (directory, log) = open(&reactor, small_segments()).await;
            append(&reactor, &log, 1).await;
            directory.stop().await.unwrap();
        });
    }
    run(&sim, |reactor| async move {
        let _opened = open(&reactor, small_segments()).await;
        reactor.sleep(Duration::from_secs(1)).await;
        let kept = [3, 6].map(|offset| format!("{offset:020}.snapshot"));
        assert_eq!(files(&reactor, ".snapshot").await, kept);
    });
}
