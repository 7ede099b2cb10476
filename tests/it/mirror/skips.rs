//! The source's log start passes the copy.

use super::fixture::{Pair, SETTINGS, column};
use crate::cluster_harness::wait_for;
use crate::program::run_against;
use crate::records::batch;
use crate::topics::{create, delete_records_in, produce, start_offset};
use crate::transactor::{LONG_TIMEOUT_MS, Protocol, Transactor};

fn expire(pair: &Pair, start: i64) {
    assert_eq!(
        delete_records_in(&mut pair.source.connect(), 2, "t", 0, start),
        (0, start)
    );
}

fn pause(pair: &Pair) {
    pair.mirror("pause m").done();
    pair.wait_for_state("paused");
}

/// Returns the committed values once the copy has exactly these offsets.
fn wait_for_copy(pair: &Pair, start: i64, end: i64) -> Vec<String> {
    pair.wait_for_ends(&[end]);
    let view = pair.wait_for_state("copying");
    assert_eq!(column(&view, "open_transaction_count"), [0]);
    let (mut wire, copy) = (pair.destination.connect(), pair.copy_of("t"));
    wait_for("the log start", || {
        (start_offset(&mut wire, &copy, 0) == start).then_some(())
    });
    let arguments = "consume -t t -o beginning -e --read-committed";
    run_against(&pair.destination, arguments)
        .done()
        .lines()
        .map(str::to_owned)
        .collect()
}

#[test]
fn a_first_copy_skips_by_itself_until_it_has_caught_up() {
    let mut pair = Pair::start();
    let mut wire = pair.source.connect();
    let topic = create(&mut wire, "t", 1, &[]);
    for _ in 0..8 {
        produce(&mut wire, &topic, 0, &batch(&["x".repeat(500_000)]));
    }
    produce(&mut wire, &topic, 0, &batch(&["a", "b"]));
    pair.create("t --rate-limit 1").done();
    pair.wait_for("a batch", |it| {
        it["partitions"][0]["end_offset"].as_u64() > Some(0)
    });
    pause(&pair);
    expire(&pair, 9);
    pair.destination.restart(&SETTINGS);
    pair.create("t").done();
    pair.mirror("resume m").done();
    assert_eq!(wait_for_copy(&pair, 9, 10), ["b"]);

    pair.destination.stop();
    produce(&mut wire, &topic, 0, &batch(&["c"]));
    expire(&pair, 11);
    pair.destination.start_again(&SETTINGS);
    pair.wait_for_state("stopped");
}

#[test]
fn a_skip_that_was_allowed_in_advance_leaves_no_transaction_open() {
    let mut pair = Pair::start();
    let mut wire = pair.source.connect();
    let topic = create(&mut wire, "t", 1, &[]);
    let [mut ended, mut committed, mut aborted] = ["a", "b", "c"].map(|id| {
        let mut transactor = Transactor::init(&mut wire, id, Protocol::Old, LONG_TIMEOUT_MS);
        transactor.write(&mut wire, (&topic, 0), "early");
        transactor
    });
    pair.create("t --skip-to-start t").done();
    pair.wait_for_ends(&[3]);
    pair.wait_for_state("copying");
    pause(&pair);
    ended.complete(&mut wire, true);
    produce(&mut wire, &topic, 0, &batch(&["expired"; 2]));
    committed.write(&mut wire, (&topic, 0), "committed");
    aborted.write(&mut wire, (&topic, 0), "aborted");
    committed.complete(&mut wire, true);
    aborted.complete(&mut wire, false);
    // One skipped offset cannot hold three markers.
    expire(&pair, 4);
    pair.mirror("resume m").done();
    pair.wait_for("the wait", |it| {
        it["partitions"]
            .to_string()
            .contains("begins at 6 or later")
    });
    expire(&pair, 6);
    assert_eq!(wait_for_copy(&pair, 6, 10), ["committed"]);
    pair.destination.restart(&SETTINGS);
    assert_eq!(wait_for_copy(&pair, 6, 10), ["committed"]);
}
