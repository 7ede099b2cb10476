//! Responses from disk fill the reader's limits, with and without TLS.

use std::fs::OpenOptions;
use std::os::unix::fs::FileExt;

use kafka_protocol::messages::fetch_response::PartitionData;
use ringlog_protocol::metrics::Counter;

use super::zero_copy::{FROM_DISK, evict, fill, first_segment};
use crate::broker::TestBroker;
use crate::eventually;
use crate::security::tls::Secured;
use crate::topics::{
    FETCH_VERSION, FetchOptions, Topic, create, fetch_in, fetch_request, partitions_of, records_of,
};
use crate::wire::Wire;

const MIB: usize = 1 << 20;
const BATCH_SIZE: usize = 100_000;
const CORRUPT_MESSAGE: i16 = 2;
const ONE_SEGMENT: &[(&str, &str)] = &[("segment.bytes", "104857600")];
const DIRECT: &str = "fetch.path=direct";

fn settings<'a>(more: &[&'a str]) -> Vec<&'a str> {
    [
        &FROM_DISK[..],
        &["shards=1", "log.flush.before.ack=false"],
        more,
    ]
    .concat()
}

fn limit(size: usize) -> FetchOptions {
    FetchOptions {
        partition_max_bytes: size as i32,
        ..FetchOptions::default()
    }
}

fn size_of(data: &PartitionData) -> usize {
    data.records.as_ref().map_or(0, |it| it.len())
}

/// Reads all of partition 0, which must be `written`.
fn consume(wire: &mut Wire, topic: &Topic, written: &[String], size_max: usize) {
    let mut offset = 0;
    while offset < written.len() {
        let data = fetch_in(
            wire,
            FETCH_VERSION,
            topic,
            (0, offset as i64),
            limit(size_max),
        );
        assert!((1..=size_max).contains(&size_of(&data)));
        for record in records_of(&data) {
            assert!(record.value == written[offset], "offset {offset}");
            offset += 1;
        }
    }
}

/// A slow disk may shorten the first responses.
fn await_full_response(wire: &mut Wire, topic: &Topic, size_max: usize) {
    eventually("a response is full", || {
        let data = fetch_in(wire, FETCH_VERSION, topic, (0, 0), limit(size_max));
        (size_of(&data) > size_max - MIB).then_some(())
    });
}

fn disk_read_size(broker: &TestBroker) -> u64 {
    broker.snapshot().counter(Counter::DiskReadBytes)
}

#[test]
fn one_partition_fills_a_large_limit_and_is_read_once() {
    for path in ["fetch.path=auto", DIRECT] {
        let (plain, secured) = (
            TestBroker::start(&settings(&[path])),
            Secured::start(&settings(&[path])),
        );
        for (broker, mut wire) in [
            (&plain, plain.connect()),
            (&secured.broker, secured.wire(None)),
        ] {
            let topic = create(&mut wire, "t", 1, ONE_SEGMENT);
            let (written, stored) = fill(&mut wire, &topic, 0, &[BATCH_SIZE; 200]);
            let before = disk_read_size(broker);
            consume(&mut wire, &topic, &written, 4 * MIB);
            let read_size = disk_read_size(broker) - before;
            assert!(
                read_size < stored * 5 / 4,
                "{path}: {read_size} of {stored}"
            );
            await_full_response(&mut wire, &topic, 8 * MIB);
        }
    }
}

#[test]
fn direct_reads_serve_all_partitions_in_one_response() {
    let broker = TestBroker::start(&settings(&[DIRECT]));
    let mut wire = broker.connect();
    let topic = create(&mut wire, "t", 12, ONE_SEGMENT);
    let mut positions = Vec::new();
    for partition in 0..12 {
        // The last MiB may be only in the journal.
        fill(&mut wire, &topic, partition, &[BATCH_SIZE; 24]);
        positions.push((partition, 0));
    }
    let request = fetch_request(FETCH_VERSION, &topic, &positions, limit(MIB));
    eventually("the connection has shown that it takes so much", || {
        let partitions = partitions_of(wire.call(FETCH_VERSION, &request));
        let counts = Vec::from_iter(partitions.iter().map(|it| records_of(it).len()));
        (counts == [10; 12]).then_some(())
    });
}

#[test]
fn tls_consumers_share_one_read_of_the_disk() {
    let secured = Secured::start(&settings(&[]));
    let mut wire = secured.wire(None);
    let topic = create(&mut wire, "t", 1, ONE_SEGMENT);
    let (written, stored) = fill(&mut wire, &topic, 0, &[BATCH_SIZE; 60]);
    let before = disk_read_size(&secured.broker);
    for _ in 0..8 {
        consume(&mut secured.wire(None), &topic, &written, MIB);
    }
    let read_size = disk_read_size(&secured.broker) - before;
    assert!(read_size < 2 * stored, "{read_size} of {stored}");
    let snapshot = secured.broker.snapshot();
    assert!(snapshot.counter(Counter::FetchedBytesCopied) > 6 * stored);
}

/// Changes a byte of the first segment of a partition, on the disk and not in the page cache.
fn corrupt(broker: &TestBroker, partition: i32, position: usize) {
    let path = first_segment(broker, partition);
    let file = OpenOptions::new().write(true).open(&path).unwrap();
    file.write_all_at(b"!", position as u64).unwrap();
    file.sync_all().unwrap();
    evict(&path);
}

#[test]
fn pages_that_are_evicted_during_a_response_are_verified_again() {
    for (is_tls, is_corrupt) in [(true, false), (true, true), (false, true)] {
        let (plain, secured) = (
            TestBroker::start(&settings(&[])),
            Secured::start(&settings(&[])),
        );
        let (broker, mut wire) = if is_tls {
            (&secured.broker, secured.wire(None))
        } else {
            (&plain, plain.connect())
        };
        let is_in_memory = |line: &String| line.to_lowercase().contains("tmpfs");
        if broker.info().disk.iter().any(is_in_memory) {
            return;
        }
        let topic = create(&mut wire, "t", 1, ONE_SEGMENT);
        let (written, _) = fill(&mut wire, &topic, 0, &[BATCH_SIZE; 300]);
        await_full_response(&mut wire, &topic, 28 * MIB);
        let request = fetch_request(FETCH_VERSION, &topic, &[(0, 0)], limit(28 * MIB));
        // A busy machine may shorten any response, which then ends before the corruption.
        let (mut slow, sent) = eventually("a full response begins", || {
            // A new connection has small socket buffers, so the response stalls early.
            let mut slow = if is_tls {
                secured.wire(None)
            } else {
                plain.connect()
            };
            let sent = slow.send(FETCH_VERSION, &request);
            (slow.peek_size().unwrap() > 27 * MIB).then_some((slow, sent))
        });
        if is_corrupt {
            corrupt(broker, 0, 26 * MIB);
        } else {
            evict(&first_segment(broker, 0));
        }
        // The broker trusts a check of the pages for 100 ms.
        let evicted_at = std::time::Instant::now();
        eventually("that time has passed", || {
            (evicted_at.elapsed().as_millis() > 100).then_some(())
        });
        let Some(response) = slow.try_receive(sent) else {
            assert!(is_corrupt, "the connection was closed");
            continue;
        };
        assert!(!is_corrupt, "a corrupt batch was sent");
        let records = records_of(&partitions_of(response)[0]);
        assert!(records.len() > 270, "{} records", records.len());
        for (offset, (record, value)) in records.iter().zip(&written).enumerate() {
            assert!(record.value == *value, "offset {offset}");
        }
        assert!(broker.snapshot().counter(Counter::FetchedBytesDirect) > MIB as u64);
    }
}

#[test]
fn a_response_ends_before_a_corrupt_batch_which_is_then_reported() {
    let broker = TestBroker::start(&settings(&[DIRECT]));
    let mut wire = broker.connect();
    let topic = create(&mut wire, "t", 1, ONE_SEGMENT);
    fill(&mut wire, &topic, 0, &[BATCH_SIZE; 60]);
    corrupt(&broker, 0, 30 * BATCH_SIZE + BATCH_SIZE / 2);
    let mut offset = 0;
    while offset < 30 {
        let data = fetch_in(
            &mut wire,
            FETCH_VERSION,
            &topic,
            (0, offset),
            limit(8 * MIB),
        );
        assert!(size_of(&data) > 0);
        offset += records_of(&data).len() as i64;
    }
    let data = fetch_in(
        &mut wire,
        FETCH_VERSION,
        &topic,
        (0, offset),
        limit(8 * MIB),
    );
    assert_eq!((offset, data.error_code), (30, CORRUPT_MESSAGE));
}
