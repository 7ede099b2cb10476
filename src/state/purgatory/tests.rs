//! Tests of the purgatory.

use std::collections::BTreeSet;

use proptest::prelude::*;
use ringlog_protocol::types::Monotonic;

use super::*;

const MS: u64 = 1_000_000;

mod timing_wheel {
    use super::*;

    #[derive(Clone, Debug)]
    enum Op {
        /// Nanoseconds from now.
        Insert(u64),
        /// One of the timers that were ever started.
        Cancel(usize),
        Advance(u64),
        /// To the time that the wheel asks for.
        AdvanceToNext,
    }

    fn nanoseconds() -> impl Strategy<Value = u64> {
        prop_oneof![
            0..3 * MS,
            0..70 * MS,
            0..5000 * MS,
            (0..60_000_000u64).prop_map(|ms| ms * MS),
            Just(u64::MAX),
        ]
    }

    fn op() -> impl Strategy<Value = Op> {
        prop_oneof![
            4 => nanoseconds().prop_map(Op::Insert),
            1 => any::<usize>().prop_map(Op::Cancel),
            2 => (0..70_000 * MS).prop_map(Op::Advance),
            1 => (0..3 * MS).prop_map(Op::Advance),
            2 => Just(Op::AdvanceToNext),
        ]
    }

    /// A reference for the wheel, which scans every timer each time.
    struct Model {
        wheel: TimingWheel<usize>,
        timers: Vec<(TimerId, Monotonic)>,
        pending: BTreeSet<usize>,
        now: Monotonic,
    }

    impl Model {
        fn advance(&mut self, now: Monotonic) {
            self.now = self.now.max(now);
            let mut due = Vec::new();
            self.wheel.advance(now, &mut due);
            let ticks: Vec<u64> = due
                .iter()
                .map(|&n| self.timers[n].1.0.div_ceil(MS))
                .collect();
            assert!(ticks.is_sorted(), "out of order: {ticks:?}");
            for number in due {
                assert!(self.pending.remove(&number), "{number} fired twice");
                assert!(self.timers[number].1 <= self.now, "{number} fired early");
            }
            for &number in &self.pending {
                let late = self.timers[number].1.0.div_ceil(MS) <= self.now.0 / MS;
                assert!(!late, "{number} did not fire");
            }
        }

        fn check(&self) {
            assert_eq!(self.wheel.len(), self.pending.len());
            let first = self
                .pending
                .iter()
                .map(|&number| self.timers[number].1)
                .min();
            match (self.wheel.next_deadline(), first) {
                (None, None) => {}
                (Some(next), Some(first)) => {
                    assert!(next.0 <= first.0.div_ceil(MS).saturating_mul(MS).max(self.now.0));
                }
                (next, first) => panic!("{next:?} for {first:?}"),
            }
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(500))]
        #[test]
        fn fires_what_a_plain_list_would(
            start in 0..1u64 << 40,
            ops in proptest::collection::vec(op(), 1..120),
        ) {
            let now = Monotonic(start);
            let wheel = TimingWheel::new(now);
            let mut model = Model { wheel, timers: Vec::new(), pending: BTreeSet::new(), now };
            for op in ops {
                match op {
                    Op::Insert(after) => {
                        let deadline = Monotonic(model.now.0.saturating_add(after));
                        let number = model.timers.len();
                        let timer = model.wheel.insert(deadline, number);
                        model.timers.push((timer, deadline));
                        model.pending.insert(number);
                    }
                    Op::Cancel(number) if !model.timers.is_empty() => {
                        let number = number % model.timers.len();
                        let was_pending = model.pending.remove(&number);
                        let cancelled = model.wheel.cancel(model.timers[number].0);
                        prop_assert_eq!(cancelled, was_pending.then_some(number));
                    }
                    Op::Cancel(_) => {}
                    Op::Advance(by) => model.advance(Monotonic(model.now.0.saturating_add(by))),
                    Op::AdvanceToNext => {
                        if let Some(next) = model.wheel.next_deadline() {
                            model.advance(next);
                        }
                    }
                }
                model.check();
            }
        }
    }

    #[test]
    fn following_its_deadlines_reaches_a_timer_in_few_steps() {
        for after_ms in [0, 1, 63, 64, 4095, 4096, 30_000, 86_400_000] {
            let start = Monotonic(7_777_777 * MS);
            let mut wheel = TimingWheel::new(start);
            let deadline = Monotonic(start.0 + after_ms * MS);
            wheel.insert(deadline, ());
            let mut due = Vec::new();
            for _ in 0..8 {
                let Some(next) = wheel.next_deadline() else {
                    break;
                };
                assert!(next <= deadline);
                wheel.advance(next, &mut due);
            }
            assert_eq!(due.len(), 1, "a timer {after_ms} ms ahead");
        }
    }

    #[test]
    fn never_early_and_a_deadline_in_the_past_fires_next() {
        let mut wheel = TimingWheel::new(Monotonic(10 * MS));
        wheel.insert(Monotonic(12 * MS + 1), "later");
        wheel.insert(Monotonic(3), "past");
        let mut due = Vec::new();
        wheel.advance(Monotonic(10 * MS), &mut due);
        assert_eq!(due, ["past"]);
        wheel.advance(Monotonic(12 * MS + MS - 1), &mut due);
        assert_eq!(due, ["past"]);
        wheel.advance(Monotonic(13 * MS), &mut due);
        assert_eq!(due, ["past", "later"]);
    }
}

#[test]
fn produces_complete_in_the_order_of_their_offsets_and_equals_in_the_order_of_arrival() {
    let mut waiting = DelayedProduce::default();
    let later = Monotonic(100);
    for (required, name) in [
        (10, "a"),
        (20, "b"),
        (10, "retry of a"),
        (30, "c"),
        (5, "first"),
    ] {
        waiting.push(required, later, name);
    }
    let between = |after, through| Vec::from_iter(waiting.between(after, through).map(|it| *it.0));
    assert_eq!(between(0, 9), ["first"]);
    assert_eq!(between(5, 20), ["a", "retry of a", "b"]);
    assert!(between(10, 10).is_empty() && between(30, 40).is_empty());
    assert_eq!(waiting.pop_through(4), None);
    let mut done = Vec::new();
    while let Some(name) = waiting.pop_through(20) {
        done.push(name);
    }
    assert_eq!(done, ["first", "a", "retry of a", "b"]);
    assert_eq!(waiting.len(), 1);
}

#[test]
fn produces_expire_by_their_own_deadline() {
    let mut waiting = DelayedProduce::default();
    for (required, deadline) in [(1, 30), (2, 10), (3, 20)] {
        waiting.push(required, Monotonic(deadline), deadline);
    }
    assert_eq!(waiting.earliest_deadline(), Some(Monotonic(10)));
    assert_eq!(waiting.expire(Monotonic(9)), Vec::<u64>::new());
    assert_eq!(waiting.expire(Monotonic(20)), [10, 20]);
    assert_eq!(waiting.earliest_deadline(), Some(Monotonic(30)));
    assert_eq!(waiting.drain().collect::<Vec<_>>(), [30]);
    assert!(waiting.is_empty());
}
