//! Decides when a [trial](super::trial) runs, and which brokers the heartbeats report as slow.
//!
//! It does no I/O: the [`examiner`](super::examiner) runs the trials. The broker that has found a
//! slow one keeps testing it for as long as it is degraded.
//!
//! **Invariant:** one trial runs at a time, and a report lasts only until a trial contradicts it.

use std::collections::BTreeMap;
use std::time::Duration;

use ringlog_controller::SlowBroker;
use ringlog_protocol::types::{Monotonic, NodeId};

use super::trial::Member;

/// A slow test is reported at once if it takes this long, and this many times as long as the
/// others. Otherwise the next must be slow too, because one can meet a burst of writes.
const CERTAIN_TIME_MS: u64 = 500;
const CERTAIN_FACTOR: u64 = 32;

/// The pause after an examination of suspects. It is longer after a long one, so that tests take
/// little of slow disks and links.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);
const PAUSE_FACTOR: u32 = 10;

/// The pause before a slow broker is tested again.
const RETEST_PAUSE: Duration = Duration::from_secs(5);

/// What the examiner does next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Step {
    RunTrial([Member; 3]),
    /// Wait for this time, or for a new suspicion.
    WaitUntil(Monotonic),
    /// Wait for a new suspicion.
    Wait,
}

/// Lives on shard 0.
#[derive(Default)]
pub(super) struct SlowBrokers {
    suspicion: Suspicion,
    examination: Option<Examination>,
    cases: BTreeMap<NodeId, Case>,
}

#[derive(Clone, Copy, Default)]
enum Suspicion {
    #[default]
    None,
    /// A commit has waited for these replicas, this broker's first.
    Raised([Member; 3]),
    IgnoredUntil(Monotonic),
}

/// One or two trials of the same members.
#[derive(Clone, Copy)]
struct Examination {
    members: [Member; 3],
    purpose: Purpose,
    stage: Stage,
}

#[derive(Clone, Copy)]
enum Purpose {
    Suspicion { began: Monotonic },
    Retest(NodeId),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    First,
    /// The first trial has found this broker slow, but not beyond doubt.
    Confirming(NodeId),
    /// The heartbeats report this broker, while the trial may go on.
    Reported(NodeId),
}

/// A broker that a trial has found slow.
struct Case {
    members: [Member; 3],
    state: CaseState,
    due_at: Monotonic,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum CaseState {
    Slow(SlowBroker),
    /// Its latest trial has not found it slow.
    Recovering,
}

impl Case {
    fn verdict(&self) -> Option<SlowBroker> {
        match self.state {
            CaseState::Slow(slow) => Some(slow),
            CaseState::Recovering => None,
        }
    }
}

impl SlowBrokers {
    /// Takes the replicas of a commit that has waited. Returns whether they will be examined.
    pub(super) fn suspect(&mut self, now: Monotonic, members: [Member; 3]) -> bool {
        let is_known = |case: &Case| case.verdict().is_some() && case.members == members;
        let is_paused = matches!(self.suspicion, Suspicion::IgnoredUntil(end) if now < end);
        if is_paused || self.cases.values().any(is_known) {
            return false;
        }
        self.suspicion = Suspicion::Raised(members);
        true
    }

    pub(super) fn verdicts(&self) -> Vec<SlowBroker> {
        self.cases.values().filter_map(Case::verdict).collect()
    }

    /// Forgets the brokers that have recovered and are not degraded.
    pub(super) fn close_cases(&mut self, is_degraded: impl Fn(NodeId) -> bool) {
        self.cases
            .retain(|id, case| case.state != CaseState::Recovering || is_degraded(*id));
    }

    /// Returns the next step. After [`Step::RunTrial`], [`SlowBrokers::end_trial`] must follow.
    pub(super) fn next_step(&mut self, now: Monotonic) -> Step {
        if let Some(examination) = self.examination {
            return Step::RunTrial(examination.members);
        }
        let first_case = self.cases.iter().min_by_key(|(_, case)| case.due_at);
        let (members, purpose) = match (first_case, self.suspicion) {
            (Some((id, case)), _) if case.due_at <= now => (case.members, Purpose::Retest(*id)),
            (_, Suspicion::Raised(members)) => (members, Purpose::Suspicion { began: now }),
            (Some((_, case)), _) => return Step::WaitUntil(case.due_at),
            (None, _) => return Step::Wait,
        };
        self.examination = Some(Examination {
            members,
            purpose,
            stage: Stage::First,
        });
        Step::RunTrial(members)
    }

    /// Takes an interim verdict of the running trial. Returns whether it is reported from now on.
    pub(super) fn observe(&mut self, now: Monotonic, slow: SlowBroker) -> bool {
        let examination = self.examination.as_mut().expect("a trial is running");
        let certain_ms = CERTAIN_TIME_MS.max(CERTAIN_FACTOR * slow.others_time_ms);
        let is_certain = match examination.stage {
            Stage::Reported(_) => return false,
            Stage::Confirming(id) if id == slow.node_id => true,
            Stage::First | Stage::Confirming(_) => slow.time_ms >= certain_ms,
        };
        if is_certain {
            examination.stage = Stage::Reported(slow.node_id);
            let case = Case {
                members: examination.members,
                state: CaseState::Slow(slow),
                due_at: now + RETEST_PAUSE,
            };
            self.cases.insert(slow.node_id, case);
        }
        is_certain
    }

    /// Takes the final verdict of the running trial, which has been observed too.
    pub(super) fn end_trial(&mut self, now: Monotonic, verdict: Option<SlowBroker>) {
        let examination = self.examination.take().expect("a trial is running");
        if let (Stage::First, Some(slow)) = (examination.stage, verdict) {
            self.examination = Some(Examination {
                stage: Stage::Confirming(slow.node_id),
                ..examination
            });
            return;
        }
        match examination.purpose {
            Purpose::Suspicion { began } => {
                let pause = (now.since(began) * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX);
                self.suspicion = Suspicion::IgnoredUntil(now + pause);
            }
            Purpose::Retest(id) => {
                let Some(case) = self.cases.get_mut(&id) else {
                    return;
                };
                if examination.stage == Stage::Reported(id) {
                    case.due_at = now + RETEST_PAUSE;
                } else {
                    case.state = CaseState::Recovering;
                    case.due_at = now + PAUSE_MIN;
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use ringlog_protocol::types::DirectoryId;

    use super::*;

    const MEMBERS: [Member; 3] = [
        (1, DirectoryId::UNASSIGNED),
        (2, DirectoryId::UNASSIGNED),
        (3, DirectoryId::UNASSIGNED),
    ];

    fn at(seconds: u64) -> Monotonic {
        Monotonic(0) + Duration::from_secs(seconds)
    }

    /// Runs a trial that is due, in which a broker may need some milliseconds.
    #[track_caller]
    fn run_trial(state: &mut SlowBrokers, now: Monotonic, found: Option<(NodeId, u64)>) {
        assert_eq!(state.next_step(now), Step::RunTrial(MEMBERS));
        let verdict = found.map(|(node_id, time_ms)| SlowBroker {
            node_id,
            directory: None,
            time_ms,
            others_time_ms: 1,
        });
        if let Some(slow) = verdict {
            state.observe(now, slow);
        }
        state.end_trial(now, verdict);
    }

    fn reported(state: &SlowBrokers) -> Vec<NodeId> {
        state.verdicts().iter().map(|it| it.node_id).collect()
    }

    #[test]
    fn a_doubtful_verdict_needs_a_second_one_about_the_same_broker() {
        for (trials, expected) in [
            (&[None][..], &[][..]),
            (&[Some((3, 500))], &[3]),
            (&[Some((3, 499)), None], &[]),
            (&[Some((3, 499)), Some((3, 250))], &[3]),
            (&[Some((3, 499)), Some((2, 499))], &[]),
            (&[Some((3, 499)), Some((2, 500))], &[2]),
        ] {
            let mut state = SlowBrokers::default();
            assert!(state.suspect(at(0), MEMBERS));
            for found in trials {
                assert!(reported(&state).is_empty());
                run_trial(&mut state, at(0), *found);
            }
            assert_eq!(reported(&state), expected, "{trials:?}");
            assert_ne!(state.next_step(at(0)), Step::RunTrial(MEMBERS));
        }
    }

    #[test]
    fn suspicions_are_ignored_for_ten_times_as_long_as_the_last_examination() {
        let mut state = SlowBrokers::default();
        state.suspect(at(0), MEMBERS);
        state.next_step(at(0));
        state.end_trial(at(2), None);
        assert!(!state.suspect(at(21), MEMBERS));
        assert_eq!(state.next_step(at(21)), Step::Wait);
        assert!(state.suspect(at(22), MEMBERS));
    }

    #[test]
    fn a_broker_is_tested_until_it_has_recovered_and_is_no_longer_degraded() {
        let mut state = SlowBrokers::default();
        state.suspect(at(0), MEMBERS);
        run_trial(&mut state, at(0), Some((3, 900)));
        assert!(!state.suspect(at(4), MEMBERS));
        state.close_cases(|_| false);
        assert_eq!(state.next_step(at(4)), Step::WaitUntil(at(5)));
        run_trial(&mut state, at(5), Some((3, 900)));
        assert_eq!(reported(&state), [3]);

        run_trial(&mut state, at(10), None);
        assert!(reported(&state).is_empty());
        state.close_cases(|id| id == 3);
        assert_eq!(state.next_step(at(10)), Step::WaitUntil(at(11)));
        state.close_cases(|_| false);
        assert_eq!(state.next_step(at(11)), Step::Wait);
    }
}
