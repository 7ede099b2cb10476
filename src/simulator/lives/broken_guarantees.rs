//! A script for each [`BrokenGuarantee`], and the invariant whose check must then fail.

use ringlog_storage::log::BrokenJournal;

use self::Step::{CorruptLastBatch, End, Send, Wait};
use super::script::Script;
use super::*;
use crate::Violation;
use crate::clients::script::{Request, Write};
use crate::directed::assert_detects;

#[derive(Clone, Copy)]
enum Step {
    Send(Request),
    End(Ending),
    /// A second passes.
    Wait,
    CorruptLastBatch,
}

const fn write(write: Write) -> Step {
    Send(Request::Write(write))
}

const WRITE_FEW: Step = write(Write::Batches(10));

/// Enough that a flag which acts on one request in 64 is missed once in millions of seeds.
const WRITE_MANY: Step = write(Write::Batches(1_000));

/// Returns the steps between the creation of the topic and the last inspection.
fn script(guarantee: BrokenGuarantee) -> (Vec<Step>, Invariant) {
    use BrokenGuarantee as Flag;
    let (delete_records, delete_topic) = (Send(Request::DeleteRecords), Send(Request::DeleteTopic));
    let (list_offsets, fetch) = (Send(Request::ListOffsets(30)), Send(Request::Fetch));
    match guarantee {
        Flag::LosesTheEnd => (vec![WRITE_FEW], Invariant::Kept),
        Flag::RepeatsDuplicates | Flag::MovesDuplicates => {
            (vec![write(Write::Retry)], Invariant::OriginalOffset)
        }
        Flag::AcceptsGaps => (vec![write(Write::Gap)], Invariant::InOrder),
        Flag::MiscountsOffsets => (vec![WRITE_MANY], Invariant::Unchanged),
        Flag::NamesNoOffset => (vec![WRITE_MANY], Invariant::Answers),
        Flag::RefusesAtRandom => (vec![WRITE_MANY], Invariant::NotRefused),
        Flag::TellsOldEnds => (vec![WRITE_FEW, list_offsets], Invariant::HighWatermark),
        Flag::FetchesOldEnds => (
            vec![write(Write::Batches(30)), fetch],
            Invariant::HighWatermark,
        ),
        Flag::KeepsDeletedRecords => (vec![WRITE_FEW, delete_records], Invariant::LogStart),
        Flag::KeepsDeletedTopics => (vec![delete_topic], Invariant::Topics),
        Flag::ForgetsSettings => (vec![Send(Request::ChangeSetting)], Invariant::Settings),
        Flag::ServesUnknownIds => (
            vec![
                delete_topic,
                Send(Request::CreateTopic),
                write(Write::DeletedId),
            ],
            Invariant::DeletedIds,
        ),
        Flag::SkipsBatches => (vec![WRITE_FEW], Invariant::Contiguous),
        Flag::RepeatsBatches => (vec![write(Write::Unacknowledged)], Invariant::Once),
        Flag::FlipsBits => (vec![write(Write::Batches(250)), fetch], Invariant::Sent),
        Flag::NeverReadsCold => (vec![WRITE_FEW], Invariant::Liveness),
        Flag::EndsByItself => (vec![WRITE_FEW, delete_records, Wait], Invariant::Process),
        Flag::HidesCuts => (
            vec![WRITE_FEW, End(Ending::Kill), CorruptLastBatch],
            Invariant::NotCutSilently,
        ),
        Flag::HidesDamage => (
            vec![WRITE_FEW, End(Ending::Stop), CorruptLastBatch],
            Invariant::DamageReported,
        ),
    }
}

fn run(mut script: Script, steps: &[Step]) -> Option<Violation> {
    script.send(Request::CreateTopic);
    for &step in steps {
        match step {
            Send(request) => script.send(request),
            End(ending) => script.end(ending),
            Wait => script.run(async |cast| cast.reactor.sleep(Duration::from_secs(1)).await),
            CorruptLastBatch => script.corrupt_last_batch(),
        }
    }
    script.finish()
}

#[test]
fn each_broken_guarantee_violates_its_invariant() {
    for guarantee in BrokenGuarantee::ALL {
        let (steps, invariant) = script(guarantee);
        assert_detects(guarantee, invariant.name(), |seed, broken| {
            // A journal would repair the corrupt segments.
            let mut script = Script::new(seed, &["shard.journal.bytes=0".to_owned()]);
            script.break_guarantee(broken);
            run(script, &steps)
        });
    }
}

/// A check that no flag can fail may have stopped working.
#[test]
fn every_invariant_has_a_break_flag() {
    let violated = BrokenGuarantee::ALL.map(|it| script(it).1);
    let unchecked = Invariant::ALL.iter().find(|it| !violated.contains(it));
    assert_eq!(unchecked, None);
}

#[test]
fn a_journal_that_loses_records_is_caught_after_a_power_cut() {
    let steps = [WRITE_FEW, Wait, WRITE_FEW, End(Ending::PowerCut)];
    for flag in [BrokenJournal::SkipsFlush, BrokenJournal::ReplaysNothing] {
        assert_detects(flag, Invariant::Kept.name(), |seed, broken| {
            let mut script = Script::new(seed, &[]);
            script.driver.broken.journal = broken;
            run(script, &steps)
        });
    }
}
