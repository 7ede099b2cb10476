//! Shows that the checker accepts correct histories and rejects anomalies and broken brokers.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use ringlog_broker::shard::{Broken, BrokenGuarantee};
use ringlog_io::Reactor;
use ringlog_protocol::types::Offset;

use super::history::{History, Identity, TransactionNumber, Verdict};
use super::link::Link;
use super::plan::Policy;
use super::session::Session;
use super::workload::create_topic;
use super::world::{Partition, World};
use crate::directed::assert_detects;
use crate::lives::script::Script;
use crate::lives::{Driver, Workload};
use crate::{Invariant, SeedOptions};

const FIRST: Partition = ("kept", 0);
const SECOND: Partition = ("kept", 1);
const OFFSET_KEY: (usize, usize) = (0, 0);

fn epoch(epoch: i16) -> Identity {
    Identity {
        id: 0,
        producer_id: 7,
        epoch,
    }
}

/// Transaction 0 is open, with record 0 in `FIRST` and record 1 in `SECOND`, both at offset 5, and
/// with an offset.
fn open() -> History {
    let mut history = History::default();
    history.initialized(1, epoch(0)).unwrap();
    let number = history.begin(epoch(0));
    for partition in [FIRST, SECOND] {
        let id = history.send(Some(number), partition, 0);
        history.placed(id, 5, Policy::Keep).unwrap();
    }
    history.send_offset(number, OFFSET_KEY.0);
    history.offset_acknowledged(number, OFFSET_KEY);
    history
}

fn in_doubt() -> History {
    let mut history = open();
    history.request_commit(0);
    history
}

fn commit(history: &mut History, number: usize) -> Verdict {
    history.request_commit(number);
    history.committed(number, || "EndTxn succeeded".to_owned())
}

fn committed() -> History {
    let mut history = open();
    commit(&mut history, 0).unwrap();
    history
}

fn aborted() -> History {
    let mut history = open();
    history.aborted(0, String::new).unwrap();
    history
}

fn read(history: &mut History, partition: Partition, visible: &[(Offset, usize)]) -> Verdict {
    let visible = visible.iter().copied().collect();
    history.read((partition, Policy::Keep), 0..10, &visible)
}

#[track_caller]
fn assert_rejected(verdict: Verdict, expected: &str) {
    let violation = verdict.unwrap_err();
    assert!(violation.text.contains(expected), "{violation}");
}

#[test]
fn a_commit_makes_everything_visible_once() {
    let mut history = committed();
    assert_eq!(read(&mut history, FIRST, &[(5, 0)]), Ok(()));
    assert_eq!(history.offset_fetched(OFFSET_KEY, 0, 1), Ok(()));
    assert_rejected(read(&mut history, SECOND, &[]), "is not visible");
    assert_rejected(history.offset_fetched(OFFSET_KEY, -1, 1), "is committed");
    assert_rejected(read(&mut history, FIRST, &[(5, 0), (6, 0)]), "duplicated");
    assert_rejected(read(&mut history, FIRST, &[(5, 1)]), "nobody sent");
    assert_rejected(history.offset_fetched(OFFSET_KEY, 3, 1), "nobody sent");
}

#[test]
fn aborted_and_unstable_reads_are_caught() {
    assert_eq!(read(&mut aborted(), FIRST, &[]), Ok(()));
    assert_eq!(aborted().offset_fetched(OFFSET_KEY, -1, 1), Ok(()));
    assert_rejected(read(&mut aborted(), FIRST, &[(5, 0)]), "is aborted");
    assert_rejected(aborted().offset_fetched(OFFSET_KEY, 0, 0), "is aborted");
    assert_rejected(read(&mut open(), FIRST, &[(5, 0)]), "still open");
    assert_rejected(open().offset_fetched(OFFSET_KEY, 0, 0), "still open");
}

#[test]
fn an_unknown_outcome_is_all_or_nothing() {
    let mut history = in_doubt();
    assert_eq!(read(&mut history, FIRST, &[(5, 0)]), Ok(()));
    assert_rejected(read(&mut history, SECOND, &[]), "is committed");
    let mut history = in_doubt();
    assert_eq!(read(&mut history, FIRST, &[]), Ok(()));
    assert_rejected(read(&mut history, SECOND, &[(5, 1)]), "is aborted");
    assert_rejected(history.offset_fetched(OFFSET_KEY, 0, 1), "is aborted");
}

#[test]
fn stable_offsets_wait_for_open_transactions() {
    let mut history = open();
    history.stable_up_to(FIRST, 5).unwrap();
    history.offset_fetched(OFFSET_KEY, -1, 0).unwrap();
    assert_eq!(commit(&mut history, 0), Ok(()));
    let mut history = open();
    history.stable_up_to(FIRST, 6).unwrap();
    assert_rejected(commit(&mut history, 0), "passed it while open");
    let mut history = open();
    history.offset_fetched(OFFSET_KEY, -1, 1).unwrap();
    assert_rejected(commit(&mut history, 0), "OffsetFetch returned -1");
}

#[test]
fn a_fenced_epoch_cannot_commit() {
    let mut history = open();
    history.initialized(2, epoch(2)).unwrap();
    assert_rejected(commit(&mut history, 0), "fenced");
    let zombie = history.begin(epoch(0));
    assert_rejected(commit(&mut history, zombie), "fenced");
    assert_rejected(history.initialized(3, epoch(2)), "same epoch");
    // This commit may have come first.
    let mut history = in_doubt();
    history.initialized(2, epoch(2)).unwrap();
    assert_eq!(commit(&mut history, 0), Ok(()));
}

#[test]
fn only_committed_records_replace_others_in_compaction() {
    let compacted = |is_commit: bool| {
        let mut history = committed();
        let number = history.begin(epoch(1));
        let id = history.send(Some(number), FIRST, 0);
        history.placed(id, 7, Policy::Compaction).unwrap();
        if is_commit {
            commit(&mut history, number).unwrap()
        } else {
            history.aborted(number, String::new).unwrap()
        }
        history.read((FIRST, Policy::Compaction), 0..7, &BTreeMap::new())
    };
    assert_eq!(compacted(true), Ok(()));
    assert_rejected(compacted(false), "is not visible");
}

/// Creates the topics, and begins a transaction in the old protocol.
async fn begin(reactor: &Reactor, world: &Rc<World>) -> (Session, TransactionNumber) {
    for topic in world.plan.all_topics() {
        create_topic(Link::new(reactor, world), topic).await;
    }
    let mut session = Session::new(Link::new(reactor, world), 0);
    (session.is_v2, session.timeout_ms) = (false, 10_000);
    // The first attempts may find the coordinator still loading.
    while session.initialize().await.is_err() {}
    let number = world.history.borrow_mut().begin(session.identity);
    session.add_partition(FIRST).await.unwrap();
    (session, number)
}

/// Without verification, the write opens a transaction that nothing ends.
#[test]
fn a_late_write_without_verification_is_caught() {
    assert_detects("no verification", "last stable offset", |seed, broken| {
        let mut script = Script::with_transactions(seed, broken.is_none());
        let world = script.transactions();
        script.run(async move |cast| {
            let (mut session, number) = begin(&cast.reactor, &world).await;
            let batch = session.batch(number, FIRST);
            world.observe(|history| history.aborted(number, String::new));
            session.end(false).await.unwrap();
            cast.reactor.sleep(Duration::from_secs(1)).await;
            let _ = session.produce(&[batch]).await;
        });
        script.finish()
    });
}

#[test]
fn skipped_batches_are_caught() {
    assert_detects(
        BrokenGuarantee::SkipsBatches,
        "is not visible",
        |seed, broken| {
            let mut script = Script::with_transactions(seed, true);
            script.break_guarantee(broken);
            let world = script.transactions();
            script.run(async move |cast| {
                let (mut session, number) = begin(&cast.reactor, &world).await;
                for _ in 0..50 {
                    let batch = session.batch(number, FIRST);
                    session.produce(&[batch]).await.unwrap();
                }
                world.history.borrow_mut().request_commit(number);
                session.end(true).await.unwrap();
                world.observe(|history| history.committed(number, String::new));
            });
            script.finish()
        },
    );
}

/// Requires a seed that violates one of the `expected` invariants before any other.
fn assert_caught(broken: Broken, verifies_partitions: bool, expected: &[Invariant]) {
    let found = (0..40).find_map(|seed| {
        let options = SeedOptions {
            broken,
            ..SeedOptions::new(seed)
        };
        let workload = Workload::Transactions {
            verifies_partitions,
        };
        let mut driver = Driver::with_workload(&options, workload);
        driver.run(200);
        Some((seed, driver.outcome().violation?))
    });
    let (seed, violation) = found.expect("no seed noticed the broken rule");
    assert!(
        expected.contains(&violation.invariant),
        "seed {seed}: {violation}"
    );
}

#[test]
#[ignore = "searches seeds"]
fn search_finds_late_writes_without_verification() {
    // The write hangs, or the producer's next transaction commits it.
    assert_caught(
        Broken::default(),
        false,
        &[Invariant::Liveness, Invariant::Sent],
    );
}

#[test]
#[ignore = "searches seeds"]
fn search_finds_skipped_batches() {
    let broken = Broken {
        guarantee: Some(BrokenGuarantee::SkipsBatches),
        ..Broken::default()
    };
    assert_caught(broken, true, &[Invariant::Kept, Invariant::Sent]);
}
