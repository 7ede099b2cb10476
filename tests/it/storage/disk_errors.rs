//! A disk that breaks under a broker: a failed write or flush ends the log directory, and the
//! broker with its only one. The errors are the kernel's own.

use std::path::{Path, PathBuf};

use kafka_protocol::messages::CreateTopicsRequest;
use nix::sys::signal::Signal;
use ringlog_protocol::types::ErrorCode;
use ringlog_storage::log::FLUSH_FAILED_PREFIX;

use crate::broker::directory;
use crate::eventually;
use crate::monitoring::metrics::{free_address, page};
use crate::process::{BrokerProcess, start_in_vain};
use crate::records::batch;
use crate::small_disk::{SmallDisk, WornDisk, can_freeze};
use crate::storage::directories::{Two, is_offline, stop};
use crate::topics::{
    ACKS_ALL, Topic, code, create, new_topic, produce, produce_request, values, works,
};
use crate::wire::Wire;

/// Bytes of each of two disks.
const SIZE: u64 = 64 << 20;

/// Records that a broken disk may still take: what the system had prepared.
const RECORDS_MAX: usize = 100;

const RECORD_SIZE: usize = 500_000;

/// A broker on a file system that is about to break, with a record in it.
struct Doomed {
    broker: BrokerProcess,
    data: PathBuf,
    log: PathBuf,
    /// Has the log, which outlives the disk.
    _directory: tempfile::TempDir,
    wire: Wire,
    topic: Topic,
}

impl Doomed {
    fn start(disk: &Path) -> Doomed {
        Doomed::start_with(disk, &[])
    }

    fn start_with(disk: &Path, settings: &[&str]) -> Doomed {
        let (directory, data) = (directory(), disk.join("data"));
        let log = directory.path().join("log");
        let broker = BrokerProcess::start_logged(&data, settings, &log);
        let mut wire = broker.connect();
        let topic = create(&mut wire, "t", 1, &[]);
        assert_eq!(produce(&mut wire, &topic, 0, &batch(&["kept"])), 0);
        Doomed {
            broker,
            data,
            log,
            _directory: directory,
            wire,
            topic,
        }
    }

    /// Sends a record, one that is larger than what is prepared for the next ones.
    fn is_acknowledged(&mut self) -> bool {
        let records = Some(batch(&["x".repeat(RECORD_SIZE)]));
        let request = produce_request(13, ACKS_ALL, &self.topic, 0, records);
        let sent = self.wire.send(13, &request);
        let Some(response) = self.wire.try_receive(sent) else {
            return false;
        };
        let error = response.responses[0].partition_responses[0].error_code;
        assert!(
            [0, code(ErrorCode::KafkaStorageError)].contains(&error),
            "{error}"
        );
        error == 0
    }

    /// Some record is not acknowledged, and the broker ends with one line of what happened and one
    /// of its end.
    fn must_end(&mut self, broken: &Path) {
        let is_lost = (0..RECORDS_MAX).any(|_| !self.is_acknowledged());
        assert!(is_lost, "everything was acknowledged");
        assert_eq!(self.broker.wait().code(), Some(1));
        let said = std::fs::read_to_string(&self.log).unwrap();
        let lines = |what: &str| said.lines().filter(|line| line.contains(what)).count();
        assert_eq!(lines("a write or flush failed"), 1, "{said}");
        assert_eq!(lines("ringlog: the broker ended"), 1, "{said}");
        assert_eq!(lines("holds the metadata log"), 1, "{said}");
        assert!(said.contains(broken.to_str().unwrap()), "{said}");
    }
}

#[test]
fn the_broker_ends_when_its_disk_takes_no_writes_any_more() {
    let Some(disk) = SmallDisk::mount(96 << 20) else {
        return;
    };
    let mut doomed = Doomed::start(&disk.path());
    disk.break_down();
    doomed.must_end(&disk.path().join("data"));
}

#[test]
fn the_broker_ends_when_a_flush_fails_and_does_not_start_again_on_what_the_system_shows() {
    let Some(disk) = WornDisk::mount() else {
        return;
    };
    let mut doomed = Doomed::start(&disk.path());
    disk.wear_out();
    doomed.must_end(&disk.path().join("data"));
    let failed = start_in_vain(&doomed.data, &[], || Ok(()));
    failed.check(&["an earlier flush failed", "reboot the machine"]);
}

/// The system tells of it once, and goes on showing what the killed broker had written.
#[test]
fn a_flush_that_fails_first_after_a_kill_is_known_at_the_next_start() {
    let Some(disk) = WornDisk::mount() else {
        return;
    };
    let mut doomed = Doomed::start(&disk.path());
    // Acknowledged without a flush.
    let topic = create(&mut doomed.wire, "k", 1, &[("flush.before.ack", "false")]);
    let records = batch(&["x".repeat(RECORD_SIZE)]);
    produce(&mut doomed.wire, &topic, 0, &records);
    doomed.broker.kill();
    disk.wear_out();
    start_in_vain(&doomed.data, &[], || Ok(())).check(&[]);
    let failed = start_in_vain(&doomed.data, &[], || Ok(()));
    failed.check(&["an earlier flush failed", "reboot the machine"]);
}

fn journal_key(disk: &Path) -> String {
    format!("shard.journal.dir={}", disk.display())
}

#[test]
fn the_broker_ends_when_its_journals_disk_fails_and_keeps_what_it_acknowledged() {
    let (data, Some(disk)) = (directory(), SmallDisk::mount(4 * SIZE)) else {
        return;
    };
    let key = journal_key(&disk.path());
    let mut doomed = Doomed::start_with(data.path(), &[&key, "shard.journal.route=all"]);
    assert!(doomed.is_acknowledged());
    disk.break_down();
    doomed.must_end(&disk.path());
    disk.lose_memory();
    // If a flush was the first to fail, its marker asks for a reboot. The remount has done as much.
    for entry in std::fs::read_dir(&doomed.data).unwrap().map(Result::unwrap) {
        let name = entry.file_name();
        if name.to_string_lossy().starts_with(FLUSH_FAILED_PREFIX) {
            std::fs::remove_file(entry.path()).unwrap();
        }
    }
    let broker = BrokerProcess::start(&doomed.data, &[&key]);
    let found = values(&mut broker.connect(), &doomed.topic, 0);
    assert!(found[..2] == ["kept".to_owned(), "x".repeat(RECORD_SIZE)]);
}

#[test]
fn a_journals_disk_that_hangs_acknowledges_nothing_until_it_works_again() {
    if !can_freeze() {
        return;
    }
    let (data, Some(disk)) = (directory(), SmallDisk::mount(4 * SIZE)) else {
        return;
    };
    let (key, pages) = (journal_key(&disk.path()), free_address());
    let metrics = format!("metrics.listener={pages}");
    let broker = BrokerProcess::start(data.path(), &[&key, &metrics, "shard.journal.route=all"]);
    let mut wire = broker.connect();
    let topic = create(&mut wire, "t", 1, &[]);
    let journaled_size = || page(pages).sum("ringlog_journal_bytes_total", &[]);
    let mut expected = Vec::new();
    eventually("the partition uses the journal", || {
        let size = journaled_size();
        produce(&mut wire, &topic, 0, &batch(&["before"]));
        expected.push("before");
        (journaled_size() > size).then_some(())
    });
    let frozen = disk.freeze();
    let request = produce_request(13, ACKS_ALL, &topic, 0, Some(batch(&["meanwhile"])));
    let sent = wire.send(13, &request);
    assert_eq!(values(&mut broker.connect(), &topic, 0), expected);
    assert!(!wire.has_response());
    drop(frozen);
    let response = wire.receive(sent);
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    expected.push("meanwhile");
    assert_eq!(values(&mut wire, &topic, 0), expected);
    stop(broker);
}

/// Where ext4 journals data, direct IO ends in the system's memory.
#[test]
fn a_loss_of_power_takes_nothing_that_was_acknowledged_where_data_is_journalled() {
    // What ext4 would write by itself before is not what is asked.
    let Some(disk) = SmallDisk::mount_with(96 << 20, "loop,data=journal,commit=300") else {
        return;
    };
    let data = disk.path().join("data");
    let mut broker = BrokerProcess::start(&data, &[]);
    let mut wire = broker.connect();
    let topic = create(&mut wire, "t", 1, &[]);
    let sent: Vec<String> = (0..50).map(|number| number.to_string()).collect();
    for value in &sent {
        produce(&mut wire, &topic, 0, &batch(&[value]));
    }
    broker.kill();
    disk.lose_memory();
    let broker = BrokerProcess::start(&data, &[]);
    assert_eq!(values(&mut broker.connect(), &topic, 0), sent);
}

#[test]
fn a_second_disk_that_breaks_takes_only_its_partitions_away() {
    let (Some(first), Some(disk)) = (SmallDisk::mount(SIZE), SmallDisk::mount(SIZE)) else {
        return;
    };
    let two = Two::on([&first, &disk]);
    let (pages, setting) = (free_address(), two.setting());
    let log = two.above().join("log");
    let metrics = format!("metrics.listener={pages}");
    let broker = BrokerProcess::start_logged(two.above(), &[&setting, &metrics], &log);
    let mut wire = broker.connect();
    let topic = create(&mut wire, "t", 4, &[]);
    for partition in 0..4 {
        produce(
            &mut wire,
            &topic,
            partition,
            &batch(&[format!("{partition}")]),
        );
    }
    let [kept, lost] = [two.first(), two.second()].map(|path| Two::partitions_in(&path));
    disk.break_down();
    for &partition in &lost {
        is_offline(&mut wire, &topic, partition);
    }
    for &partition in &kept {
        assert_eq!(
            values(&mut wire, &topic, partition),
            [format!("{partition}")]
        );
        assert_eq!(produce(&mut wire, &topic, partition, &batch(&["more"])), 1);
    }
    works(&mut wire, "new");
    let page = page(pages);
    let second = two.second();
    let labels = [("directory", second.to_str().unwrap())];
    assert_eq!(page.sum("ringlog_log_directory_online", &labels), 0.0);
    assert_eq!(page.sum("ringlog_log_directory_online", &[]), 1.0);
    assert!(page.sum("ringlog_disk_errors_total", &[]) >= 1.0);
    // The others stop cleanly.
    stop(broker);
    let said = std::fs::read_to_string(&log).unwrap();
    let failures = said
        .lines()
        .filter(|line| line.contains("a write or flush failed"));
    assert_eq!(failures.count(), 1, "{said}");
}

#[test]
fn a_second_disk_that_is_full_is_read_on() {
    let (Some(first), Some(disk)) = (SmallDisk::mount(SIZE), SmallDisk::mount(SIZE)) else {
        return;
    };
    let two = Two::on([&first, &disk]);
    let mut broker = two.start();
    let mut wire = broker.connect();
    let topic = create(&mut wire, "t", 4, &[]);
    let mut full = Two::partitions_in(&two.second()).into_iter();
    let partition = full.next().expect("they spread");
    let mut acknowledged = Vec::new();
    let error = loop {
        let value = format!("{} {}", acknowledged.len(), "x".repeat(500_000));
        let records = Some(batch(&[&value]));
        let request = produce_request(13, ACKS_ALL, &topic, partition, records);
        let response = wire.call(13, &request);
        match response.responses[0].partition_responses[0].error_code {
            0 => acknowledged.push(value),
            error => break error,
        }
        assert!(acknowledged.len() < 200, "so much on 64 MiB");
    };
    assert_eq!(error, code(ErrorCode::KafkaStorageError));
    assert!(values(&mut wire, &topic, partition) == acknowledged);
    // Topics are made, where there is room.
    works(&mut wire, "new");
    broker.signal(Signal::SIGTERM);
    assert_eq!(broker.wait().code(), Some(0));
}

#[test]
fn a_disk_that_hangs_holds_up_only_those_who_write() {
    if !can_freeze() {
        return;
    }
    let Some(disk) = SmallDisk::mount(SIZE) else {
        return;
    };
    let mut broker = BrokerProcess::start(&disk.path().join("data"), &[]);
    let mut wire = broker.connect();
    let topic = create(&mut wire, "t", 1, &[]);
    assert_eq!(produce(&mut wire, &topic, 0, &batch(&["before"])), 0);
    let frozen = disk.freeze();
    // More than one segment, so that files are made, too.
    let meanwhile = ["1", "2", "3"].map(|value| value.repeat(RECORD_SIZE));
    let sent = meanwhile.each_ref().map(|value| {
        let request = produce_request(13, ACKS_ALL, &topic, 0, Some(batch(&[value])));
        wire.send(13, &request)
    });
    let mut creating = broker.connect();
    let request = CreateTopicsRequest::default()
        .with_topics(vec![new_topic("new", 1, &[])])
        .with_timeout_ms(30_000);
    let created = creating.send(7, &request);
    let mut other = broker.connect();
    assert_eq!(values(&mut other, &topic, 0), ["before"]);
    assert!(!wire.has_response() && !creating.has_response());
    drop(frozen);
    for sent in sent {
        let response = wire.receive(sent);
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    }
    assert_eq!(creating.receive(created).topics[0].error_code, 0);
    assert!(values(&mut other, &topic, 0)[1..] == meanwhile);
    broker.signal(Signal::SIGTERM);
    assert_eq!(broker.wait().code(), Some(0));
}

/// On one shard, whose threads for blocking calls are fewer than the partitions that hang.
#[test]
fn disks_that_hang_hold_up_nobody_on_another() {
    if !can_freeze() {
        return;
    }
    let disks = [(); 3].map(|()| SmallDisk::mount(2 * SIZE));
    let [Some(first), Some(second), Some(third)] = &disks else {
        return;
    };
    let two = Two::on([first, second]);
    let in_third = third.path().join("data");
    let three = format!("{},{}", two.setting(), in_third.display());
    // For all that hangs.
    let memory = "shard.request.memory.bytes=67108864";
    let mut broker = BrokerProcess::start(two.above(), &[&three, "shards=1", memory]);
    let mut wire = broker.connect();
    let topic = create(&mut wire, "t", 24, &[]);
    let frozen = [second.freeze(), third.freeze()];
    // More than a segment each, so that files are made.
    let value = "x".repeat(RECORD_SIZE);
    let hang = |partition: i32| {
        let mut wire = broker.connect();
        let sent = [(); 3].map(|()| {
            let records = Some(batch(&[&value]));
            wire.send(
                13,
                &produce_request(13, ACKS_ALL, &topic, partition, records),
            )
        });
        (wire, sent)
    };
    let on_frozen = [two.second(), in_third].map(|path| Two::partitions_in(&path));
    assert!(on_frozen.iter().all(|on| on.len() > 4), "they spread");
    let hanging: Vec<_> = on_frozen.into_iter().flatten().map(hang).collect();
    let other = Two::partitions_in(&two.first()).pop_first().unwrap();
    for offset in 0..20 {
        assert_eq!(produce(&mut wire, &topic, other, &batch(&[&value])), offset);
    }
    drop(frozen);
    for (mut wire, sent) in hanging {
        for sent in sent {
            let response = wire.receive(sent);
            assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
        }
    }
    broker.signal(Signal::SIGTERM);
    assert_eq!(broker.wait().code(), Some(0));
}
