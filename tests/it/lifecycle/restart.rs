//! Restarts: everything is still there, with whatever number of shards.

use std::path::Path;

use kafka_protocol::messages::MetadataRequest;
use nix::sys::signal::Signal;

use crate::broker::{TestBroker, directory};
use crate::process::{BrokerProcess, start_in_vain};
use crate::records::{batch, sequenced};
use crate::storage::formats::{FORMAT_1, SETTINGS, copy, copy_of};
use crate::topics::{
    FETCH_VERSION, FetchOptions, Topic, code, create, end_offset, fetch_in, new_producer, produce,
    values,
};
use crate::wire::Wire;
use ringlog_protocol::types::ErrorCode;

fn fill(wire: &mut Wire, topic: &Topic, round: usize) {
    for partition in 0..7 {
        produce(
            wire,
            topic,
            partition,
            &batch(&[format!("{partition} {round}")]),
        );
    }
}

fn check(wire: &mut Wire, topic: &Topic, rounds: usize) {
    for partition in 0..7 {
        let expected: Vec<_> = (0..rounds)
            .map(|round| format!("{partition} {round}"))
            .collect();
        assert_eq!(values(wire, topic, partition), expected);
    }
}

#[test]
fn the_number_of_shards_may_change() {
    let mut broker = TestBroker::start(&["shards=1"]);
    let topics = ["a", "b"].map(|name| create(&mut broker.connect(), name, 7, &[]));
    for (round, shards) in ["shards=3", "shards=2", "shards=1"].into_iter().enumerate() {
        for topic in &topics {
            fill(&mut broker.connect(), topic, round);
        }
        broker.restart(&[shards]);
        for topic in &topics {
            check(&mut broker.connect(), topic, round + 1);
        }
    }
}

#[test]
fn the_number_of_shards_may_change_after_kill_9() {
    let directory = directory();
    let mut broker = BrokerProcess::start(directory.path(), &["shards=1"]);
    let topic = create(&mut broker.connect(), "t", 7, &[]);
    for (round, shards) in ["shards=3", "shards=2"].into_iter().enumerate() {
        fill(&mut broker.connect(), &topic, round);
        broker.kill();
        broker = BrokerProcess::start(directory.path(), &[shards]);
        check(&mut broker.connect(), &topic, round + 1);
    }
}

#[test]
fn acknowledged_in_class_k_survives_kill_9_too() {
    let directory = directory();
    let mut broker = BrokerProcess::start(directory.path(), &["log.flush.before.ack=false"]);
    let topic = create(&mut broker.connect(), "t", 7, &[]);
    for round in 0..5 {
        fill(&mut broker.connect(), &topic, round);
    }
    broker.kill();
    let broker = BrokerProcess::start(directory.path(), &[]);
    check(&mut broker.connect(), &topic, 5);
}

/// The files of a partition, by their names' endings.
fn files(directory: &Path, partition: &str, ending: &str) -> usize {
    let entries = std::fs::read_dir(directory.join(partition)).unwrap();
    let names = entries.map(|entry| entry.unwrap().file_name());
    let of_ending = names.filter(|name| name.to_string_lossy().ends_with(ending));
    of_ending.count()
}

#[test]
fn many_segments_come_back_and_go_on() {
    let mut broker = TestBroker::start(&[]);
    let topic = create(
        &mut broker.connect(),
        "t",
        1,
        &[("segment.bytes", "1048576")],
    );
    let value = |index: i64| format!("{index} {}", "x".repeat(100_000));
    for round in 0..3 {
        let mut wire = broker.connect();
        for index in round * 20..(round + 1) * 20 {
            let offset = produce(&mut wire, &topic, 0, &batch(&[value(index)]));
            assert_eq!(offset, index);
        }
        drop(wire);
        broker.restart(&[]);
        let stored = values(&mut broker.connect(), &topic, 0);
        let expected: Vec<_> = (0..(round + 1) * 20).map(value).collect();
        assert!(stored == expected, "round {round}: {} values", stored.len());
    }
    assert!(files(broker.directory(), "t-0", ".log") > 3);
    let indexes = files(broker.directory(), "t-0", ".index");
    assert!(indexes >= files(broker.directory(), "t-0", ".log"));
}

#[test]
fn an_unused_topic_is_there_after_kill_9() {
    let directory = directory();
    let mut broker = BrokerProcess::start(directory.path(), &[]);
    let topic = create(&mut broker.connect(), "t", 3, &[]);
    broker.kill();
    let broker = BrokerProcess::start(directory.path(), &[]);
    let mut wire = broker.connect();
    for partition in 0..3 {
        assert_eq!(end_offset(&mut wire, &topic, partition), 0);
        produce(&mut wire, &topic, partition, &batch(&["x"]));
    }
}

/// Topics whose partitions' directories look like something else that may lie in a log directory.
#[test]
fn a_topic_may_be_called_like_the_brokers_own_files() {
    let names = [
        "ringlog-flush-failed.x",
        "a.b-delete",
        "x-stray",
        "x-future",
        "x.deleted",
        "x.kafka",
        "meta.properties",
        "ringlog-checkpoint",
        "__cluster_metadata-0",
    ];
    let mut broker = TestBroker::start(&[]);
    let topics = names.map(|name| create(&mut broker.connect(), name, 1, &[]));
    for round in 1..=2 {
        for topic in &topics {
            produce(&mut broker.connect(), topic, 0, &batch(&["x"]));
        }
        broker.restart(&[]);
        for topic in &topics {
            let found = values(&mut broker.connect(), topic, 0);
            assert_eq!(found, vec!["x"; round], "{}", topic.name);
        }
    }
}

/// A crash between the record that deletes a topic and the renaming of its directories leaves them.
#[test]
fn directories_that_the_metadata_does_not_know_are_put_aside() {
    for name in ["again".to_owned(), "n".repeat(249)] {
        let mut broker = TestBroker::start(&[]);
        let topic = create(&mut broker.connect(), "kept", 1, &[]);
        produce(&mut broker.connect(), &topic, 0, &batch(&["a"]));
        broker.stop();
        for partition in 0..2 {
            let stray = broker.directory().join(format!("{name}-{partition}"));
            std::fs::create_dir(&stray).unwrap();
            let metadata = "version: 0\ntopic_id: AAAAAAAAAAEAAAAAAAAAAg";
            std::fs::write(stray.join("partition.metadata"), metadata).unwrap();
        }
        std::fs::create_dir(
            broker
                .directory()
                .join(format!("gone-0.{:032x}-delete", 0x123)),
        )
        .unwrap();
        broker.start_again(&[]);
        let again = create(&mut broker.connect(), &name, 2, &[]);
        for partition in 0..2 {
            produce(&mut broker.connect(), &again, partition, &batch(&["b"]));
            assert_eq!(values(&mut broker.connect(), &again, partition), ["b"]);
        }
        assert_eq!(values(&mut broker.connect(), &topic, 0), ["a"]);
        let names: Vec<String> = std::fs::read_dir(broker.directory())
            .unwrap()
            .map(|entry| entry.unwrap().file_name().into_string().unwrap())
            .collect();
        let put_aside = names.iter().filter(|aside| {
            // The end of a long name makes place for what is added.
            aside.starts_with(&name[..name.len().min(200)]) && aside.ends_with("-stray")
        });
        assert_eq!(put_aside.count(), 2, "{names:?}");
        assert!(
            !names.iter().any(|name| name.ends_with("-delete")),
            "{names:?}"
        );
    }
}

/// Nothing is cut below the recovery point, and the other partitions are served.
#[test]
fn corruption_takes_one_partition_offline() {
    let mut broker = TestBroker::start(&[]);
    let topic = create(&mut broker.connect(), "t", 2, &[]);
    for partition in 0..2 {
        produce(
            &mut broker.connect(),
            &topic,
            partition,
            &batch(&["a", "b"]),
        );
    }
    broker.stop();
    let segment = broker.directory().join("t-0/00000000000000000000.log");
    let whole = std::fs::read(&segment).unwrap();
    std::fs::write(&segment, &whole[..whole.len() - 10]).unwrap();
    broker.start_again(&[]);
    let mut wire = broker.connect();
    assert_eq!(values(&mut wire, &topic, 1), ["a", "b"]);
    let rejected = fetch_in(&mut wire, 13, &topic, (0, 0), FetchOptions::default());
    assert_eq!(rejected.error_code, code(ErrorCode::KafkaStorageError));
    assert_eq!(std::fs::read(&segment).unwrap().len(), whole.len() - 10);
}

/// Starts a broker until it serves, and stops it; what it has said.
fn said_at_a_start(directory: &Path, log: &Path) -> String {
    let mut broker = BrokerProcess::start_logged(directory, &[], log);
    broker.signal(Signal::SIGTERM);
    broker.wait();
    std::fs::read_to_string(log).unwrap()
}

/// What a start says of files that are gone or damaged brings back what there is.
#[test]
fn the_advice_of_a_start_keeps_the_records() {
    let above = directory();
    let (data, log) = (above.path().join("data"), above.path().join("log"));
    let mut broker = BrokerProcess::start(&data, &[]);
    let mut wire = broker.connect();
    let topic = create(&mut wire, "t", 3, &[]);
    for partition in 0..3 {
        for value in ["a", "b"] {
            produce(&mut wire, &topic, partition, &batch(&[value]));
        }
    }
    broker.signal(Signal::SIGTERM);
    broker.wait();
    std::fs::remove_file(data.join("t-0/partition.metadata")).unwrap();
    std::fs::rename(data.join("t-1"), above.path().join("t-1")).unwrap();
    let segment = data.join("t-2/00000000000000000000.log");
    let whole = std::fs::read(&segment).unwrap();
    std::fs::write(&segment, &whole[..batch(&["a"]).len() + 20]).unwrap();

    let said = said_at_a_start(&data, &log);
    let line = |partition: &str| {
        let mut lines = said.lines().filter(|line| line.contains(partition));
        let line = lines
            .next()
            .unwrap_or_else(|| panic!("{partition}: {said}"));
        assert_eq!(lines.count(), 0, "{said}");
        line
    };
    let second_line = format!(
        "topic_id: {}",
        ringlog_protocol::types::TopicId(*topic.id.as_bytes())
    );
    assert!(line("partition=t-0").contains(&second_line), "{said}");
    assert!(
        line("partition=t-1").contains("directory is missing"),
        "{said}"
    );
    assert!(
        line("partition=t-2").contains("move ringlog-checkpoint out"),
        "{said}"
    );

    let text = format!("version: 0\n{second_line}");
    std::fs::write(data.join("t-0/partition.metadata"), text).unwrap();
    std::fs::rename(above.path().join("t-1"), data.join("t-1")).unwrap();
    std::fs::remove_file(data.join("t-2/ringlog-checkpoint")).unwrap();
    assert_eq!(said_at_a_start(&data, &log), "");
    let broker = BrokerProcess::start(&data, &[]);
    let mut wire = broker.connect();
    assert_eq!(values(&mut wire, &topic, 0), ["a", "b"]);
    assert_eq!(values(&mut wire, &topic, 1), ["a", "b"]);
    assert_eq!(values(&mut wire, &topic, 2), ["a"]);
}

/// A partition's directory that has another name is not the partition: nothing begins anew in
/// silence, and a copy beside it is in nobody's way.
#[test]
fn a_start_tells_of_a_directory_that_was_renamed_and_its_records_can_be_had_back() {
    let above = directory();
    let (data, log) = (above.path().join("data"), above.path().join("log"));
    let mut broker = BrokerProcess::start(&data, &[]);
    let mut wire = broker.connect();
    let renamed = create(&mut wire, "t", 1, &[]);
    let copied = create(&mut wire, "events", 2, &[]);
    for (topic, partition) in [(&renamed, 0), (&copied, 0), (&copied, 1)] {
        let value = format!("{partition}");
        produce(&mut wire, topic, partition, &batch(&[value]));
    }
    broker.signal(Signal::SIGTERM);
    broker.wait();
    std::fs::rename(data.join("t-0"), data.join("t-old-0")).unwrap();
    copy(&data.join("events-0"), &data.join("events-0-1"));

    let file = std::fs::File::create(&log).unwrap();
    broker = BrokerProcess::start_with(&data, &[], "warn", file.into());
    broker.signal(Signal::SIGTERM);
    broker.wait();
    let said = std::fs::read_to_string(&log).unwrap();
    let has = |words: [&str; 2]| {
        let mut lines = said.lines();
        lines.any(|line| words.iter().all(|word| line.contains(word)))
    };
    assert!(has(["partition=t-0", "directory is missing"]), "{said}");
    assert!(has(["directory=t-old-0", "topic=t"]), "{said}");
    assert!(has(["directory=events-0-1", "topic=events"]), "{said}");
    assert!(said_at_a_start(&data, &log).contains("directory is missing"));

    let names = std::fs::read_dir(&data)
        .unwrap()
        .map(|entry| entry.unwrap());
    let aside = names.map(|entry| entry.path()).find(|path| {
        let name = path.file_name().unwrap().to_str().unwrap();
        name.starts_with("t-old-0") && name.ends_with("-stray")
    });
    std::fs::rename(aside.expect("it was put aside"), data.join("t-0")).unwrap();
    let broker = BrokerProcess::start(&data, &[]);
    let mut wire = broker.connect();
    assert_eq!(values(&mut wire, &renamed, 0), ["0"]);
    assert_eq!(values(&mut wire, &copied, 0), ["0"]);
    assert_eq!(values(&mut wire, &copied, 1), ["1"]);
}

/// A broker that began in the middle of its metadata would not know its topics, and serve.
#[test]
fn metadata_that_begins_in_the_middle_is_rejected() {
    let directory = copy_of(Path::new(FORMAT_1));
    let metadata = directory.path().join("__cluster_metadata-0");
    std::fs::remove_file(metadata.join("ringlog-checkpoint")).unwrap();
    let first = metadata.join("00000000000000000000.log");
    std::fs::rename(first, metadata.join("00000000000000000020.log")).unwrap();
    let failed = start_in_vain(directory.path(), &SETTINGS, || Ok(()));
    failed.check(&["metadata", "before offset 20", "restore"]);
}

/// Flips a bit in the last place where the metadata log has this text.
fn corrupt_metadata(directory: &Path, text: &str) {
    let segment = directory.join("__cluster_metadata-0/00000000000000000000.log");
    let mut bytes = std::fs::read(&segment).unwrap();
    let mut places = bytes.windows(text.len());
    let position = places.rposition(|place| place == text.as_bytes());
    bytes[position.expect("it is there")] ^= 1;
    std::fs::write(&segment, bytes).unwrap();
}

/// The last change of the metadata looks like the torn end of the kill. Its topic is not made anew
/// by the next who uses it, and its records can be had back as docs/operations.md says.
#[test]
fn a_topic_that_damage_has_taken_from_the_metadata_keeps_its_records() {
    let directory = directory();
    let path = |name: &str| directory.path().join(name);
    let mut broker = BrokerProcess::start(directory.path(), &[]);
    let topic = create(&mut broker.connect(), "events", 1, &[]);
    produce(&mut broker.connect(), &topic, 0, &batch(&["a", "b"]));
    broker.kill();
    corrupt_metadata(directory.path(), "events");
    for _ in 0..2 {
        let failed = start_in_vain(directory.path(), &[], || Ok(()));
        failed.check(&["events-0", "__cluster_metadata-0", "events-0-stray"]);
    }
    std::fs::rename(path("events-0"), path("events-0-stray")).unwrap();
    broker = BrokerProcess::start(directory.path(), &[]);
    let again = create(&mut broker.connect(), "events", 1, &[]);
    broker.signal(Signal::SIGTERM);
    broker.wait();
    let id = "partition.metadata";
    std::fs::copy(path("events-0").join(id), path("events-0-stray").join(id)).unwrap();
    std::fs::remove_dir_all(path("events-0")).unwrap();
    std::fs::rename(path("events-0-stray"), path("events-0")).unwrap();
    broker = BrokerProcess::start(directory.path(), &[]);
    let mut wire = broker.connect();
    produce(&mut wire, &again, 0, &batch(&["c"]));
    assert_eq!(values(&mut wire, &again, 0), ["a", "b", "c"]);
}

/// Each change is durable before the next one is written, so that only the last can be torn.
#[test]
fn corruption_that_other_changes_of_the_metadata_follow_is_no_torn_end() {
    let directory = directory();
    let mut broker = BrokerProcess::start(directory.path(), &[]);
    create(&mut broker.connect(), "first", 1, &[]);
    create(&mut broker.connect(), "second", 1, &[]);
    broker.kill();
    corrupt_metadata(directory.path(), "first");
    let failed = start_in_vain(directory.path(), &[], || Ok(()));
    failed.check(&["__cluster_metadata-0", "restore"]);
}

/// The epoch in which clients are told that the only partition is led.
fn reported_epoch(wire: &mut Wire) -> i32 {
    let request = MetadataRequest::default().with_topics(None);
    wire.call(12, &request).topics[0].partitions[0].leader_epoch
}

/// Puts a copy of the metadata log back.
fn restore(old: &Path, metadata: &Path) {
    std::fs::remove_dir_all(metadata).unwrap();
    copy(old, metadata);
}

/// Writes a value in each of several lives of a broker, puts a copy of the metadata log back that
/// was made before, as the broker's own messages advise, and writes on: nothing of that may be
/// lost, neither at once nor by a kill.
fn is_safe_with_old_metadata(write: fn(&mut Wire, &Topic, &str)) {
    let directory = directory();
    let metadata = directory.path().join("__cluster_metadata-0");
    let mut broker = BrokerProcess::start(directory.path(), &[]);
    let topic = create(&mut broker.connect(), "t", 1, &[]);
    broker.kill();
    let old = copy_of(&metadata);
    for value in ["a", "b", "c", "d"] {
        if value == "d" {
            restore(old.path(), &metadata);
            // Earlier releases have none: the logs know.
            std::fs::remove_file(directory.path().join("ringlog-leader-epoch")).unwrap();
        }
        broker = BrokerProcess::start(directory.path(), &[]);
        write(&mut broker.connect(), &topic, value);
        // Its checkpoint knows all that it has given out.
        let end = if value == "d" {
            Signal::SIGKILL
        } else {
            Signal::SIGTERM
        };
        broker.signal(end);
        broker.wait();
    }
    broker = BrokerProcess::start(directory.path(), &[]);
    let mut wire = broker.connect();
    assert_eq!(values(&mut wire, &topic, 0), ["a", "b", "c", "d"]);
    // Who goes by the metadata is served.
    let told = reported_epoch(&mut wire);
    let options = FetchOptions {
        current_leader_epoch: told,
        ..FetchOptions::default()
    };
    let read = fetch_in(&mut wire, FETCH_VERSION, &topic, (0, 0), options);
    assert_eq!(read.error_code, 0, "epoch {told}");
}

#[test]
fn new_producers_are_not_taken_for_those_that_an_old_copy_of_the_metadata_does_not_know() {
    is_safe_with_old_metadata(|wire, topic, value| {
        let records = sequenced(new_producer(wire), 0, &[value]);
        produce(wire, topic, 0, &records);
    });
}

#[test]
fn leader_epochs_do_not_go_back_with_an_old_copy_of_the_metadata() {
    is_safe_with_old_metadata(|wire, topic, value| {
        produce(wire, topic, 0, &batch(&[value]));
    });
}

/// Nobody has written under the id when the broker dies, so that no log knows it.
#[test]
fn an_unused_producer_id_is_not_given_out_again_with_an_old_copy_of_the_metadata() {
    let directory = directory();
    let metadata = directory.path().join("__cluster_metadata-0");
    let mut broker = BrokerProcess::start(directory.path(), &[]);
    let topic = create(&mut broker.connect(), "t", 1, &[]);
    broker.kill();
    let old = copy_of(&metadata);
    broker = BrokerProcess::start(directory.path(), &[]);
    let early = new_producer(&mut broker.connect());
    broker.kill();
    restore(old.path(), &metadata);
    broker = BrokerProcess::start(directory.path(), &[]);
    let mut wire = broker.connect();
    produce(&mut wire, &topic, 0, &sequenced(early, 0, &["early"]));
    let late = new_producer(&mut wire);
    produce(&mut wire, &topic, 0, &sequenced(late, 0, &["late"]));
    assert_eq!(values(&mut wire, &topic, 0), ["early", "late"]);
}

/// Clients take no metadata that is older than what they have seen. The log of a partition that
/// nobody writes to does not know how old that is, and the copy may be put back more than once.
#[test]
fn idle_partitions_are_led_in_later_epochs_than_clients_know_with_an_old_copy_of_the_metadata() {
    let directory = directory();
    let metadata = directory.path().join("__cluster_metadata-0");
    let mut broker = BrokerProcess::start(directory.path(), &[]);
    let topic = create(&mut broker.connect(), "t", 1, &[]);
    let mut known = reported_epoch(&mut broker.connect());
    broker.kill();
    let old = copy_of(&metadata);
    for life in 0..8 {
        if life % 4 == 3 {
            restore(old.path(), &metadata);
        }
        broker = BrokerProcess::start(directory.path(), &[]);
        let mut wire = broker.connect();
        let told = reported_epoch(&mut wire);
        assert!(told > known, "life {life}: {told} after {known}");
        known = told;
        let options = FetchOptions {
            current_leader_epoch: told,
            ..FetchOptions::default()
        };
        let read = fetch_in(&mut wire, FETCH_VERSION, &topic, (0, 0), options);
        assert_eq!(read.error_code, 0, "life {life}");
        broker.kill();
    }
}

#[test]
fn a_checkpoint_of_release_0_4_identifies_retries_from_an_earlier_leader_epoch() {
    let directory = copy_of(Path::new(&format!("{FORMAT_1}-earlier-batches")));
    let broker = BrokerProcess::start(directory.path(), &[]);
    let wire = &mut broker.connect();
    let topic = crate::storage::formats::topic(wire, "t", 1);
    for sequence in 0..10 {
        let retry = sequenced((1_798_545_076_154_000, 0), sequence, &["x"]);
        assert_eq!(produce(wire, &topic, 0, &retry), i64::from(sequence));
    }
    assert_eq!(values(wire, &topic, 0), ["x"; 10]);
}
