//! Commits of the source that a producer repeats after the promotion.

use ringlog_protocol::types::KafkaErrorCode;

use super::control::AUTHORIZER;
use super::fixture::{Pair, SETTINGS};
use crate::program::run_against;
use crate::topics::{Topic, create};
use crate::transactor::{LONG_TIMEOUT_MS, PROTOCOLS, Protocol, Transactor, describe};

/// Flink fails on this error, whereas it only logs INVALID_TXN_STATE and PRODUCER_FENCED.
const UNKNOWN: i16 = KafkaErrorCode::INVALID_PRODUCER_ID_MAPPING.code();

/// Opens a transaction at the source, in partition 0 of one topic and partition 1 of a second.
fn open(pair: &Pair, id: &str, protocol: Protocol, topics: &[&Topic]) -> Transactor {
    let wire = &mut pair.source.connect();
    let mut transactor = Transactor::init(wire, id, protocol, LONG_TIMEOUT_MS);
    for partition in topics.iter().copied().zip(0..) {
        transactor.write(wire, partition, id);
    }
    transactor
}

/// Ends a transaction at the source, and returns the identity that it had.
fn ended(pair: &Pair, transactor: Transactor, is_commit: bool) -> Transactor {
    transactor
        .clone()
        .complete(&mut pair.source.connect(), is_commit);
    transactor
}

fn repeat(pair: &Pair, transactor: &Transactor, is_commit: bool) -> i16 {
    let wire = &mut pair.destination.connect();
    describe(wire, &transactor.id);
    transactor.clone().end(wire, is_commit)
}

#[test]
fn only_the_id_producer_and_epoch_that_committed_can_commit_again() {
    for protocol in PROTOCOLS {
        let mut pair = Pair::start();
        let topic = create(&mut pair.source.connect(), "t", 1, &[]);
        let begin = |id| open(&pair, id, protocol, &[&topic]);
        let earlier = ended(&pair, begin("job"), false);
        let saved = ended(&pair, begin("job"), true);
        let others = [
            earlier,
            ended(&pair, begin("aborted"), false),
            begin("open"),
            Transactor {
                epoch: saved.epoch + 1,
                ..saved.clone()
            },
            Transactor {
                producer_id: saved.producer_id + 1,
                ..saved.clone()
            },
            Transactor {
                id: "other".into(),
                ..saved.clone()
            },
        ];
        pair.create("t").done();
        let said = pair.mirror("promote m --quiet-ms 0").stderr;
        assert!(said.contains("transactional ID `open`"), "{said}");
        assert_eq!(repeat(&pair, &saved, true), 0);

        pair.mirror("delete m").done();
        pair.destination.restart(&SETTINGS);
        Transactor::init(
            &mut pair.destination.connect(),
            "job",
            protocol,
            LONG_TIMEOUT_MS,
        );
        assert_eq!(repeat(&pair, &saved, true), 0);
        assert_eq!(repeat(&pair, &saved, false), UNKNOWN);
        for other in others {
            assert_eq!(repeat(&pair, &other, true), UNKNOWN, "{other:?}");
        }
    }
}

#[test]
fn a_commit_is_repeatable_once_all_its_topics_are_copied() {
    let pair = Pair::start();
    let [a, b] = ["a", "b"].map(|it| create(&mut pair.source.connect(), it, 2, &[]));
    let saved = ended(&pair, open(&pair, "job", Protocol::New, &[&a, &b]), true);
    pair.create("a").done();
    let said = pair.mirror("promote m --quiet-ms 0").stderr;
    assert!(
        said.contains("`job` cannot be repeated here: its marker in b-1"),
        "{said}"
    );
    assert_eq!(repeat(&pair, &saved, true), UNKNOWN);
    pair.mirror("delete m").done();
    pair.create("b").done();
    pair.mirror("promote m --quiet-ms 0").done();
    assert_eq!(repeat(&pair, &saved, true), 0);
}

#[test]
fn a_commit_fails_if_an_earlier_promotion_has_aborted_a_part_of_it() {
    let pair = Pair::start();
    let [a, b] = ["a", "b"].map(|it| create(&mut pair.source.connect(), it, 2, &[]));
    let whole = ended(&pair, open(&pair, "whole", Protocol::Old, &[&a, &b]), true);
    let torn = open(&pair, "torn", Protocol::Old, &[&a, &b]);
    pair.create("a|b").done();
    pair.wait_for_ends(&[3, 0, 0, 3]);
    pair.wait_for_state("copying");
    pair.mirror("split m wave --topics a").done();
    pair.mirror("promote wave --quiet-ms 0").done();
    // Both clusters now have a marker at the same offset of `a`.
    let torn = ended(&pair, torn, true);
    pair.mirror("promote m --quiet-ms 0").done();
    assert_eq!(repeat(&pair, &torn, true), UNKNOWN);
    assert_eq!(repeat(&pair, &whole, true), 0);
}

#[test]
fn a_commit_whose_marker_was_not_copied_fails() {
    for is_forced in [false, true] {
        let pair = Pair::start();
        let topic = create(&mut pair.source.connect(), "t", 1, &[]);
        let saved = open(&pair, "job", Protocol::Old, &[&topic]);
        if is_forced {
            pair.create("t").done();
            pair.wait_for_ends(&[1]);
            pair.mirror("pause m").done();
            ended(&pair, saved.clone(), true);
            pair.mirror("promote m --force --yes").done();
        } else {
            ended(&pair, saved.clone(), true);
            pair.create("t --start-at latest").done();
            pair.mirror("promote m --quiet-ms 0").done();
        }
        assert_eq!(repeat(&pair, &saved, true), UNKNOWN);
    }
}

#[test]
fn promote_names_a_producer_whose_transactional_id_is_hidden() {
    let pair = Pair::start_with(&AUTHORIZER, &[]);
    let topic = create(&mut pair.source.connect(), "t", 1, &[]);
    let saved = ended(&pair, open(&pair, "job", Protocol::Old, &[&topic]), true);
    run_against(
        &pair.source,
        "acl add --allow User:job --operation all --transactional-id job",
    )
    .done();
    pair.create("t").done();
    let said = pair.mirror("promote m --quiet-ms 0").stderr;
    let (before, _) = said.split_once("The promotion has started").expect(&said);
    assert!(
        before.contains(&format!("ID of producer {} in t-0", saved.producer_id)),
        "{said}"
    );
    assert_eq!(repeat(&pair, &saved, true), UNKNOWN);
}
