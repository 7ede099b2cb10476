//! Topics that are added, excluded, started late and promoted one by one.

use ringlog_protocol::batch::Codec;

use super::control::{commit, committed, mirror_five};
use super::fixture::{Pair, SETTINGS, column};
use crate::cluster_harness::wait_for;
use crate::program::run_against;
use crate::records::{batch, now, timed};
use crate::topics::{create, produce, start_offset};

#[test]
fn topics_are_added_and_excluded() {
    let pair = Pair::start();
    let (topic, mut source) = (mirror_five(&pair), pair.source.connect());
    for name in ["added", "own"] {
        create(&mut source, name, 1, &[]);
    }
    create(&mut pair.destination.connect(), "own", 1, &[]);
    pair.create(".*").failed("`own` already exists here");
    let said = pair.create(".* --exclude own|t").stderr;
    assert!(said.contains("copied while they exist here: t."), "{said}");
    produce(&mut source, &topic, 0, &batch(&["y"]));
    commit(&pair.source, "g", "t", 6);
    wait_for("the offset", || {
        committed(&mut pair.destination.connect(), "g").filter(|it| *it == 6)
    });

    run_against(&pair.destination, "topic delete t").done();
    // A round reaches this topic after `t`.
    create(&mut source, "z", 1, &[]);
    pair.copy_of("z");
    assert_eq!(
        column(&pair.wait_for_state("copying"), "topic"),
        ["added", "z"]
    );
    pair.mirror("promote m --quiet-ms 0").done();
}

#[test]
fn comma_lists_are_rejected_and_other_commas_are_not() {
    let pair = Pair::start();
    let message = |what| format!("for {what} is one regular expression, not a list with commas");
    for (options, what) in [
        ("t,u", "topics"),
        (r".* --exclude .*[\-\.]internal,.*\.replica", "exclusions"),
        (".* --groups app-(a,b)", "groups"),
        (".* --skip-to-start t{1,2},u", "skips"),
    ] {
        pair.create(options).failed(&message(what));
    }
    mirror_five(&pair);
    pair.create("t.* --groups a,b").failed(&message("groups"));
    pair.mirror("split m wave --topics t|u,v")
        .failed(&message("topics"));

    pair.create(r"t{1,2} --groups a[,]b|c\,d|\Qe,f\E").done();
    let groups = ["a,b", "c,d", "e,f", "a"];
    for group in groups {
        commit(&pair.source, group, "t", 5);
    }
    pair.mirror("promote m --quiet-ms 0").done();
    let is_copied = groups.map(|it| committed(&mut pair.destination.connect(), it) == Some(5));
    assert_eq!(is_copied, [true, true, true, false]);
}

#[test]
fn topics_are_promoted_one_by_one() {
    let mut pair = Pair::start();
    let (first, mut source) = (mirror_five(&pair), pair.source.connect());
    let second = create(&mut source, "t2", 1, &[]);
    pair.wait_for_ends(&[5, 0]);
    pair.mirror("split m wave --topics t").done();
    produce(&mut source, &first, 0, &batch(&["y"]));
    commit(&pair.source, "g", "t", 6);
    pair.mirror("promote wave --quiet-ms 0").done();
    pair.mirror("delete wave").done();
    assert_eq!(committed(&mut pair.destination.connect(), "g"), Some(6));
    produce(
        &mut pair.destination.connect(),
        &pair.copy_of("t"),
        0,
        &batch(&["ours"]),
    );

    pair.destination.restart(&SETTINGS);
    pair.create("t.* --groups g").done();
    produce(&mut source, &second, 0, &batch(&["a"]));
    pair.wait_for_ends(&[1]);
    pair.mirror("promote m --quiet-ms 0").done();
}

#[test]
fn only_the_topics_that_a_command_adds_start_late() {
    let pair = Pair::start();
    let fill = |name| {
        let topic = create(&mut pair.source.connect(), name, 1, &[]);
        for time in [now() - 7_200_000, now()] {
            produce(
                &mut pair.source.connect(),
                &topic,
                0,
                &timed(&[time], Codec::None),
            );
        }
        topic
    };
    let [_, latest] = ["a", "b"].map(fill);
    pair.create("a --start-at 1h").done();
    pair.copy_of("a");
    pair.mirror("pause m").done();
    pair.create(".* --start-at latest").done();
    produce(&mut pair.source.connect(), &latest, 0, &batch(&["next"]));
    fill("c");
    pair.mirror("resume m").done();
    pair.wait_for_ends(&[2, 3, 2]);
    let mut wire = pair.destination.connect();
    wait_for("the log starts", || {
        let starts = ["a", "b", "c"].map(|it| start_offset(&mut wire, &pair.copy_of(it), 0));
        (starts == [1, 2, 0]).then_some(())
    });
    commit(&pair.source, "g", "b", 1);
    pair.mirror("promote m --quiet-ms 0")
        .failed("`g` (b-0: 1 at the source, 2 here)");
}
