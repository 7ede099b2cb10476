//! Transactions over the wire, in both protocols.

use kafka_protocol::ResponseError as E;
use kafka_protocol::messages::OffsetFetchRequest;

use crate::broker::{TestBroker, directory};
use crate::cluster::replication::{MIN_ISR_2, NO_TIMEOUTS};
use crate::cluster_harness::{TestCluster, wait_for};
use crate::groups::coordinator::{committed, group};
use crate::process::BrokerProcess;
use crate::records::batch;
use crate::topics::{Topic, create, end_offset, produce};
use crate::transactor::{
    LONG_TIMEOUT_MS, PROTOCOLS, Protocol, Transactor, committed_values, coordinator_of, describe,
    wait_for_state,
};
use crate::wire::Wire;

pub(crate) const FEW_PARTITIONS: [&str; 2] = [
    "transaction.state.log.num.partitions=3",
    "offsets.topic.num.partitions=1",
];
const NOTHING: [&str; 0] = [];

/// Starts a broker with the two-partition topic `t` and a coordinator for group `g`.
pub(crate) fn start(more: &[&str]) -> (TestBroker, Wire, Topic) {
    let broker = TestBroker::start(&[&FEW_PARTITIONS, more].concat());
    let mut wire = broker.connect();
    let topic = create(&mut wire, "t", 2, &[]);
    assert_eq!(committed(&mut wire, "g"), None);
    (broker, wire, topic)
}

/// Writes `value` to both partitions and sends `offset` for group `g`.
fn fill(wire: &mut Wire, producer: &mut Transactor, topic: &Topic, value: &str, offset: i64) {
    producer.write(wire, (topic, 0), value);
    producer.write(wire, (topic, 1), value);
    if producer.protocol == Protocol::Old {
        assert_eq!(producer.add_group(wire), 0);
    }
    assert_eq!(producer.commit_offset(wire, offset), 0);
}

fn assert_visible(wire: &mut Wire, topic: &Topic, values: &[&str], offset: Option<i64>) {
    assert_eq!(committed_values(wire, topic, 0), values);
    assert_eq!(committed_values(wire, topic, 1), values);
    assert_eq!(committed(wire, "g"), offset);
}

/// Returns the error code of the first offset of `g` in a fetch of stable offsets.
fn stable_offset_error(wire: &mut Wire) -> i16 {
    let request = OffsetFetchRequest::default().with_group_id(group("g"));
    let request = request.with_topics(None).with_require_stable(true);
    wire.call(7, &request).topics[0].partitions[0].error_code
}

#[test]
fn records_and_offsets_appear_on_commit_and_never_on_abort() {
    for protocol in PROTOCOLS {
        let (_broker, mut wire, topic) = start(&[]);
        let wire = &mut wire;
        let mut producer = Transactor::init(wire, "x", protocol, LONG_TIMEOUT_MS);
        fill(wire, &mut producer, &topic, "first", 1);
        assert_visible(wire, &topic, &[], None);
        producer.complete(wire, true);
        assert_visible(wire, &topic, &["first"], Some(1));

        fill(wire, &mut producer, &topic, "aborted", 2);
        assert_eq!(stable_offset_error(wire), E::UnstableOffsetCommit.code());
        producer.complete(wire, false);
        assert_eq!(stable_offset_error(wire), 0);
        assert_visible(wire, &topic, &["first"], Some(1));

        fill(wire, &mut producer, &topic, "last", 3);
        producer.complete(wire, true);
        assert_visible(wire, &topic, &["first", "last"], Some(3));
    }
}

#[test]
fn a_successor_aborts_the_open_transaction_and_fences_its_producer() {
    for protocol in PROTOCOLS {
        let (_broker, mut wire, topic) = start(&[]);
        let wire = &mut wire;
        let mut zombie = Transactor::init(wire, "x", protocol, LONG_TIMEOUT_MS);
        fill(wire, &mut zombie, &topic, "zombie", 1);
        let mut successor = Transactor::init(wire, "x", protocol, LONG_TIMEOUT_MS);
        assert_eq!(successor.producer_id, zombie.producer_id);
        fill(wire, &mut successor, &topic, "successor", 2);
        let old_epoch = E::InvalidProducerEpoch.code();
        assert_eq!(zombie.produce(wire, (&topic, 0), "late"), old_epoch);
        assert_eq!(zombie.commit_offset(wire, 9), old_epoch);
        assert_eq!(zombie.end(wire, false), E::ProducerFenced.code());
        successor.complete(wire, true);
        assert_visible(wire, &topic, &["successor"], Some(2));
    }
}

#[test]
fn a_transaction_that_times_out_is_aborted() {
    for protocol in PROTOCOLS {
        let (mut broker, mut wire, topic) =
            start(&["transaction.abort.timed.out.transaction.cleanup.interval.ms=3600000"]);
        let mut producer = Transactor::init(&mut wire, "x", protocol, 1);
        fill(&mut wire, &mut producer, &topic, "slow", 1);
        produce(&mut wire, &topic, 0, &batch(&["plain"]));
        assert_eq!(committed_values(&mut wire, &topic, 0), NOTHING);

        broker.restart(&["transaction.abort.timed.out.transaction.cleanup.interval.ms=10"]);
        let wire = &mut broker.connect();
        wait_for_state(wire, "x", "CompleteAbort");
        assert_eq!(committed_values(wire, &topic, 0), ["plain"]);
        assert_eq!(committed(wire, "g"), None);
        let expected = match protocol {
            Protocol::Old => E::ProducerFenced,
            Protocol::New => E::InvalidProducerEpoch,
        };
        assert_eq!(producer.end(wire, true), expected.code());
    }
}

#[test]
fn an_idle_id_expires_for_good_and_an_open_transaction_does_not() {
    let (mut broker, mut wire, topic) = start(&[]);
    let mut open = Transactor::init(&mut wire, "open", Protocol::New, LONG_TIMEOUT_MS);
    open.write(&mut wire, (&topic, 0), "kept");
    let mut idle = Transactor::init(&mut wire, "idle", Protocol::New, LONG_TIMEOUT_MS);
    broker.restart(&[
        "transactional.id.expiration.ms=1",
        "transaction.remove.expired.transaction.cleanup.interval.ms=10",
    ]);
    let wire = &mut broker.connect();
    let not_found = E::TransactionalIdNotFound.code();
    wait_for("the expiry", || {
        (describe(wire, "idle").error_code == not_found).then_some(())
    });
    let unknown = E::InvalidProducerIdMapping.code();
    assert_eq!(idle.produce(wire, (&topic, 1), "late"), unknown);

    broker.restart(&[]);
    let wire = &mut broker.connect();
    assert_eq!(describe(wire, "idle").error_code, not_found);
    wait_for_state(wire, "open", "Ongoing");
    open.complete(wire, true);
    assert_eq!(committed_values(wire, &topic, 0), ["kept"]);
    let renewed = Transactor::init(wire, "idle", Protocol::New, LONG_TIMEOUT_MS);
    assert_ne!(renewed.producer_id, idle.producer_id);
}

#[test]
fn a_transaction_survives_a_kill_before_and_after_its_commit() {
    for protocol in PROTOCOLS {
        let data = directory();
        let mut broker = BrokerProcess::start(data.path(), &FEW_PARTITIONS);
        let wire = &mut broker.connect();
        let topic = create(wire, "t", 2, &[]);
        assert_eq!(committed(wire, "g"), None);
        let mut producer = Transactor::init(wire, "x", protocol, LONG_TIMEOUT_MS);
        fill(wire, &mut producer, &topic, "before", 1);
        let before = describe(wire, "x");
        broker.kill();

        let mut broker = BrokerProcess::start(data.path(), &FEW_PARTITIONS);
        let wire = &mut broker.connect();
        assert_eq!(describe(wire, "x"), before);
        assert_visible(wire, &topic, &[], None);
        fill(wire, &mut producer, &topic, "after", 2);
        let mut retry = producer.clone();
        assert_eq!(producer.end(wire, true), 0);
        broker.kill();

        let broker = BrokerProcess::start(data.path(), &FEW_PARTITIONS);
        let wire = &mut broker.connect();
        wait_for_state(wire, "x", "CompleteCommit");
        assert_visible(wire, &topic, &["before", "after"], Some(2));
        assert_eq!(retry.end(wire, true), 0);
        assert_eq!(retry.epoch, producer.epoch);
    }
}

/// The coordinator's view, the end offsets and the committed offset.
fn snapshot(wire: &mut Wire, topic: &Topic) -> String {
    let ends = [0, 1].map(|partition| end_offset(wire, topic, partition));
    format!(
        "{:?} {ends:?} {:?}",
        describe(wire, "x"),
        committed(wire, "g")
    )
}

/// Sends every request of a producer, and returns the codes of the coordinator's APIs and those of
/// Produce and TxnOffsetCommit.
fn attempt_all(wire: &mut Wire, mut producer: Transactor, topic: &Topic) -> ([i16; 4], [i16; 3]) {
    let at_coordinator = [
        producer.add(wire, topic, 1),
        producer.add_group(wire),
        producer.end(wire, true),
        producer.end(wire, false),
    ];
    let at_leaders = [
        producer.produce(wire, (topic, 0), "wrong"),
        producer.produce(wire, (topic, 1), "wrong"),
        producer.commit_offset(wire, 9),
    ];
    (at_coordinator, at_leaders)
}

#[test]
fn a_wrong_producer_id_or_epoch_changes_nothing() {
    for protocol in PROTOCOLS {
        let (_broker, mut wire, topic) = start(&[]);
        let wire = &mut wire;
        Transactor::init(wire, "x", protocol, LONG_TIMEOUT_MS);
        let mut producer = Transactor::init(wire, "x", protocol, LONG_TIMEOUT_MS);
        producer.write(wire, (&topic, 0), "first");
        let before = snapshot(wire, &topic);
        let fenced = (
            [E::ProducerFenced.code(); 4],
            [E::InvalidProducerEpoch.code(); 3],
        );
        let unknown = E::InvalidProducerIdMapping.code();
        for (id_change, epoch_change, expected) in [
            (0, -1, fenced),
            (0, 1, fenced),
            (1, 0, ([unknown; 4], [unknown; 3])),
        ] {
            let mut wrong = producer.clone();
            wrong.producer_id += id_change;
            wrong.epoch += epoch_change;
            wrong.sequences = [0; 2];
            assert_eq!(attempt_all(wire, wrong, &topic), expected, "{protocol:?}");
            assert_eq!(snapshot(wire, &topic), before);
        }
        producer.write(wire, (&topic, 0), "second");
        producer.complete(wire, true);
        assert_eq!(committed_values(wire, &topic, 0), ["first", "second"]);
        assert_eq!(committed(wire, "g"), None);
    }
}

#[test]
fn a_request_in_the_wrong_state_changes_nothing() {
    for protocol in PROTOCOLS {
        let (_broker, mut wire, topic) = start(&[]);
        let wire = &mut wire;
        let mut producer = Transactor::init(wire, "x", protocol, LONG_TIMEOUT_MS);
        let before = snapshot(wire, &topic);
        assert_eq!(producer.end(wire, true), E::InvalidTxnState.code());
        assert_eq!(snapshot(wire, &topic), before);

        fill(wire, &mut producer, &topic, "aborted", 1);
        let mut late = producer.clone();
        producer.complete(wire, false);
        let before = snapshot(wire, &topic);
        let rejected = match protocol {
            Protocol::Old => E::TransactionAbortable.code(),
            Protocol::New => E::InvalidProducerEpoch.code(),
        };
        assert_eq!(late.produce(wire, (&topic, 0), "late"), rejected);
        assert_eq!(late.commit_offset(wire, 9), rejected);
        assert_eq!(late.end(wire, true), E::InvalidTxnState.code());
        assert_eq!(late.end(wire, false), 0);
        assert_eq!(snapshot(wire, &topic), before);
        produce(wire, &topic, 0, &batch(&["plain"]));
        assert_eq!(committed_values(wire, &topic, 0), ["plain"]);
    }
}

/// Adds a record to each partition, retrying while leaders and the coordinator move.
fn write_everywhere(cluster: &TestCluster, producer: &mut Transactor, topic: &Topic, value: &str) {
    for partition in 0..2 {
        wait_for("the record", || {
            let wire = &mut cluster.leader(topic, partition);
            let error = E::try_from_code(producer.produce(wire, (topic, partition), value));
            let is_pending = |it: E| it.is_retriable() || it == E::ConcurrentTransactions;
            assert!(error.is_none_or(is_pending), "{error:?}");
            error.is_none().then_some(())
        });
    }
}

#[test]
fn a_transaction_commits_after_its_coordinator_is_killed() {
    let settings = [
        &NO_TIMEOUTS[..],
        &["transaction.state.log.num.partitions=3"],
    ]
    .concat();
    let mut cluster = TestCluster::start(3, &settings);
    let topic = cluster.create_topic("t", &[&[1, 2, 3], &[2, 3, 1]], &[MIN_ISR_2]);
    let first = wait_for("a coordinator", || {
        coordinator_of(&mut cluster.connect(1), "x")
    });
    let wire = &mut cluster.connect(first);
    let mut producer = Transactor::init(wire, "x", Protocol::New, LONG_TIMEOUT_MS);
    write_everywhere(&cluster, &mut producer, &topic, "aborted");
    producer.complete(wire, false);
    write_everywhere(&cluster, &mut producer, &topic, "before");
    let before = describe(wire, "x");
    cluster.kill(first);

    let survivor = &mut cluster.connect(first % 3 + 1);
    let second = wait_for("a failover", || {
        coordinator_of(survivor, "x").filter(|it| *it != first)
    });
    let wire = &mut cluster.connect(second);
    assert_eq!(describe(wire, "x"), before);
    write_everywhere(&cluster, &mut producer, &topic, "after");
    assert_eq!(
        committed_values(&mut cluster.leader(&topic, 0), &topic, 0),
        NOTHING
    );
    producer.complete(wire, true);
    for partition in 0..2 {
        let leader = &mut cluster.leader(&topic, partition);
        assert_eq!(
            committed_values(leader, &topic, partition),
            ["before", "after"]
        );
    }
}
