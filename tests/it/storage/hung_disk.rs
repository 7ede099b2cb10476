//! A disk with many busy partitions stops, and the other disk of the same shard keeps working.

use ringlog_protocol::types::ErrorCode;

use crate::cluster_harness::wait_for;
use crate::process::BrokerProcess;
use crate::records::batch;
use crate::small_disk::{SmallDisk, can_freeze};
use crate::storage::directories::{Two, stop};
use crate::topics::{ACKS_ALL, PRODUCE_VERSION, code, create, produce, produce_request, values};

const DISK_SIZE: u64 = 256 << 20;

/// Half of them are on each disk, which is more than the shard has workers.
const PARTITION_COUNT: i32 = 200;

/// Every partition writes its own file, and every fetch reads the disk.
const SETTINGS: [&str; 6] = [
    "shards=1",
    "shard.journal.bytes=0",
    "shard.tail.cache.bytes=0",
    "fetch.path=direct",
    "shard.request.memory.bytes=4194304",
    "socket.request.max.bytes=1048576",
];

#[derive(PartialEq)]
enum Fault {
    FrozenFileSystem,
    HungDevice,
}

/// Sends a record to each partition of the stuck disk, and uses the healthy disk meanwhile.
fn assert_isolated(fault: Fault, record_size: usize, more: &[&str]) {
    if !can_freeze() {
        return;
    }
    let [Some(first), Some(second)] = &[DISK_SIZE; 2].map(SmallDisk::mount) else {
        return;
    };
    let nested = (fault == Fault::HungDevice).then(|| second.nested(DISK_SIZE));
    let two = Two::on([first, nested.as_ref().unwrap_or(second)]);
    let directories = two.setting();
    let settings = [&SETTINGS[..], &[directories.as_str()], more].concat();
    let broker = BrokerProcess::start(two.above(), &settings);
    let mut wire = broker.connect();
    let topic = create(&mut wire, "t", PARTITION_COUNT, &[]);
    let [healthy, stuck] = [two.first(), two.second()].map(|it| Two::partitions_in(&it));
    assert!(stuck.len() > 64 && healthy.len() > 64);
    let value = "x".repeat(record_size);
    let records = batch(&[&value]);
    let send = |&partition: &i32| {
        let (mut wire, records) = (broker.connect(), Some(records.clone()));
        let request = produce_request(PRODUCE_VERSION, ACKS_ALL, &topic, partition, records);
        let sent = wire.send(PRODUCE_VERSION, &request);
        move || wire.receive(sent).responses[0].partition_responses[0].error_code
    };
    for &partition in &stuck {
        produce(&mut wire, &topic, partition, &records);
    }

    let frozen = second.freeze();
    let waiting: Vec<_> = stuck.iter().map(send).collect();
    let working: Vec<_> = healthy.iter().map(send).collect();
    for (&partition, error) in healthy.iter().zip(working) {
        if error() != 0 {
            // On a busy machine, this disk can pause for a second too.
            wait_for("the healthy disk", || {
                (send(&partition)() == 0).then_some(())
            });
        }
        assert!(values(&mut wire, &topic, partition) == [value.as_str()]);
    }
    drop(frozen);

    for (&partition, error) in stuck.iter().zip(waiting) {
        let error = error();
        assert!(
            [0, code(ErrorCode::NotEnoughReplicas)].contains(&error),
            "{error}"
        );
        let expected = vec![value.as_str(); 1 + usize::from(error == 0)];
        assert!(values(&mut wire, &topic, partition) == expected);
    }
    stop(broker);
}

#[test]
fn a_frozen_file_system_takes_only_its_share_of_the_workers() {
    assert_isolated(Fault::FrozenFileSystem, 10_000, &[]);
}

#[test]
fn one_worker_is_enough_for_the_healthy_disk() {
    assert_isolated(
        Fault::FrozenFileSystem,
        10_000,
        &["shard.kernel.workers.max=2"],
    );
}

#[test]
fn a_hung_device_does_not_keep_the_request_memory() {
    assert_isolated(Fault::HungDevice, 70_000, &[]);
}
