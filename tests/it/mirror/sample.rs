//! A mirror that release 0.4.0 was running. `tests/data/README.md` describes the sample.

use std::fs;
use std::net::Ipv4Addr;
use std::path::Path;

use super::control::{commit, committed};
use super::fixture::{Pair, SETTINGS, find_topic};
use crate::cluster_harness::{reserve_host, wait_for};
use crate::records::batch;
use crate::storage::formats::copy;
use crate::topics::{produce, values};
use crate::transactor::committed_values;

const SAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/format-2-mirror");

/// The source's address in the destination's metadata.
const SOURCE_HOST: Ipv4Addr = Ipv4Addr::new(127, 0, 4, 1);
const SOURCE_PORT: u16 = 19_000;

/// Returns a pair with the sample's files, of which only the source runs.
fn sample_pair() -> Pair {
    let mut pair = Pair::start();
    for (broker, name) in [
        (&mut pair.source, "source"),
        (&mut pair.destination, "destination"),
    ] {
        broker.stop();
        fs::remove_dir_all(broker.directory()).unwrap();
        copy(&Path::new(SAMPLE).join(name), broker.directory());
    }
    pair.source_address = (SOURCE_HOST, SOURCE_PORT).into();
    pair.start_source(&[]);
    pair
}

fn wait_for_offset(pair: &Pair, offset: i64) {
    let wire = &mut pair.destination.connect();
    wait_for("the group's offset", || {
        committed(wire, "g").filter(|it| *it == offset)
    });
}

/// Checks that the mirror catches up, follows new records and offsets, and can be promoted.
fn assert_continues(pair: &Pair) {
    pair.wait_for_ends(&[5]);
    let original = find_topic(pair.source_address, "t");
    produce(&mut pair.source.connect(), &original, 0, &batch(&["f"]));
    commit(&pair.source, "g", "t", 6);
    wait_for_offset(pair, 6);
    pair.mirror("promote m --quiet-ms 0").done();
    let (topic, wire) = (pair.copy_of("t"), &mut pair.destination.connect());
    produce(wire, &topic, 0, &batch(&["g"]));
    assert_eq!(
        committed_values(wire, &topic, 0),
        ["a", "b", "c", "d", "e", "f", "g"]
    );
}

#[test]
fn a_mirror_of_release_0_4_continues() {
    let _reservation = reserve_host(SOURCE_HOST);
    let mut pair = sample_pair();
    // Without this file, the copy looks like a directory that was upgraded in place.
    fs::remove_file(pair.destination.directory().join("ringlog-mirror-origin")).unwrap();
    pair.destination.start_again(&SETTINGS);
    assert_continues(&pair);
}

#[test]
fn a_restored_mirror_of_release_0_4_is_paused_until_it_is_resumed() {
    let _reservation = reserve_host(SOURCE_HOST);
    let mut pair = sample_pair();
    pair.destination.start_again(&SETTINGS);
    assert_eq!(pair.wait_for("a view", |_| true)["phase"], "paused");
    let stored = values(&mut pair.destination.connect(), &pair.copy_of("t"), 0);
    assert_eq!(stored, ["a", "b", "c"]);
    wait_for_offset(&pair, 2);
    pair.mirror("resume m").done();
    assert_continues(&pair);
}
