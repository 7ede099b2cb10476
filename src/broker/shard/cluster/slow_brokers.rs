//! Tests the replicas of a partition whose commits wait, and reports a slow one in the heartbeats.
//!
//! The broker that has found a slow one keeps testing it for as long as it is degraded.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures_lite::future;
use ringlog_base::protocol::speed_test::SpeedTest;
use ringlog_base::types::{Monotonic, NodeId};
use ringlog_control::controller::SlowBroker;
use ringlog_runtime::io::Notify;

use super::health;
use super::node::ClusterNode;
use super::trial::{Member, SLOW_TIME_MIN, Timing, Timings};
use crate::shard::kernel::core::Core;

/// A slow test is reported at once if it takes this long, and this many times as long as the
/// others. Otherwise the next must be slow too, because one can meet a burst of writes.
const CERTAIN_TIME_MS: u64 = 500;
const CERTAIN_FACTOR: u64 = 32;

const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// A poll that is this late shows that this node has paused, which voids the trial.
const OWN_PAUSE_MIN: Duration = Duration::from_millis(200);

/// The pause after a trial that blames no broker. It is longer after a long trial, so that tests
/// take little of slow disks and links.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(30);
const PAUSE_FACTOR: u32 = 10;

/// The pause before a slow broker is tested again.
const RETEST_PAUSE: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct SlowBrokers {
    /// The latest replicas whose commit has waited, this broker's first.
    suspects: Cell<Option<[Member; 3]>>,
    /// Suspects are ignored until then.
    paused_until: Cell<Monotonic>,
    cases: RefCell<BTreeMap<NodeId, Case>>,
    suspected: Notify,
}

/// A broker that a trial has found slow.
struct Case {
    members: [Member; 3],
    /// `None` if the latest trial has not.
    verdict: Option<SlowBroker>,
    due_at: Monotonic,
}

impl SlowBrokers {
    pub(super) fn suspect(&self, now: Monotonic, members: [Member; 3]) {
        let is_known = |case: &Case| case.verdict.is_some() && case.members == members;
        if now >= self.paused_until.get() && !self.cases.borrow().values().any(is_known) {
            self.suspects.set(Some(members));
            self.suspected.notify_all();
        }
    }

    pub(super) fn verdicts(&self) -> Vec<SlowBroker> {
        let cases = self.cases.borrow();
        cases.values().filter_map(|it| it.verdict).collect()
    }
}

/// Runs one trial at a time, until the node stops.
pub(super) async fn run(core: Rc<Core>, node: Rc<ClusterNode>) {
    let state = &node.health.slow_brokers;
    while !node.is_stopped() {
        let (now, image) = (core.reactor().now(), core.image());
        let next = {
            let mut cases = state.cases.borrow_mut();
            cases.retain(|id, case| {
                core.detects_slow_brokers()
                    && (case.verdict.is_some() || image.degradation(*id).is_some())
            });
            cases.iter().map(|(id, it)| (it.due_at, *id)).min()
        };
        match next {
            Some((due_at, id)) if due_at <= now => retest(&core, &node, id).await,
            _ if state.suspects.get().is_some() => examine_suspects(&core, &node).await,
            Some((due_at, _)) => {
                let suspected = state.suspected.notified();
                core.reactor().timeout(due_at.since(now), suspected).await;
            }
            None => state.suspected.notified().await,
        }
    }
}

async fn examine_suspects(core: &Rc<Core>, node: &ClusterNode) {
    let (state, began) = (&node.health.slow_brokers, core.reactor().now());
    let Some(members) = state.suspects.get() else {
        return;
    };
    examine(core, node, members).await;
    let now = core.reactor().now();
    let pause = (now.since(began) * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX);
    state.paused_until.set(now + pause);
    state.suspects.set(None);
}

async fn retest(core: &Rc<Core>, node: &ClusterNode, id: NodeId) {
    let cases = &node.health.slow_brokers.cases;
    let Some(members) = cases.borrow().get(&id).map(|it| it.members) else {
        return;
    };
    let is_slow = examine(core, node, members).await == Some(id);
    if let Some(case) = cases.borrow_mut().get_mut(&id) {
        let pause = if is_slow { RETEST_PAUSE } else { PAUSE_MIN };
        case.verdict = case.verdict.filter(|_| is_slow);
        case.due_at = core.reactor().now() + pause;
    }
    health::review(core, node);
}

/// Returns the slow broker. It is reported as soon as that is certain, while its test may go on.
async fn examine(core: &Rc<Core>, node: &ClusterNode, members: [Member; 3]) -> Option<NodeId> {
    let (earlier, reported) = (Cell::new(None), Cell::new(None));
    let take = |slow: SlowBroker| {
        let certain_ms = CERTAIN_TIME_MS.max(CERTAIN_FACTOR * slow.others_time_ms);
        let is_certain = slow.time_ms >= certain_ms || earlier.get() == Some(slow.node_id);
        if is_certain && reported.get().is_none() {
            reported.set(Some(slow.node_id));
            let case = Case {
                members,
                verdict: Some(slow),
                due_at: core.reactor().now() + RETEST_PAUSE,
            };
            let cases = &node.health.slow_brokers.cases;
            cases.borrow_mut().insert(slow.node_id, case);
            health::review(core, node);
        }
    };
    let verdict = Trial::default().run(core, &members, take).await;
    if reported.get().is_none() {
        earlier.set(Some(verdict?.node_id));
        Trial::default().run(core, &members, take).await;
    }
    reported.get()
}

/// A running test.
#[derive(Clone, Copy, Default)]
enum Test {
    #[default]
    Unknown,
    Since(Monotonic),
    Took(Duration),
}

#[derive(Default)]
struct Trial {
    disks: [Cell<Test>; 3],
    links: [Cell<Test>; 2],
    opposite_link: Cell<Test>,
}

impl Trial {
    fn timings(&self, now: Monotonic) -> Timings {
        let timing = |test: &Cell<Test>| match test.get() {
            Test::Unknown => Timing::Unknown,
            Test::Since(began) => Timing::Open(now.since(began)),
            Test::Took(time) => Timing::Done(time),
        };
        Timings {
            disks: self.disks.each_ref().map(timing),
            links: self.links.each_ref().map(timing),
            opposite_link: timing(&self.opposite_link),
        }
    }

    /// Passes the verdict of each poll to `take`, and returns the final one.
    async fn run(
        &self,
        core: &Rc<Core>,
        members: &[Member; 3],
        take: impl Fn(SlowBroker),
    ) -> Option<SlowBroker> {
        let reactor = core.reactor();
        let has_ended = Cell::new(false);
        let testing = async {
            self.run_tests(core, members).await;
            has_ended.set(true);
        };
        let judging = async {
            loop {
                let polled_at = reactor.now();
                reactor.sleep(POLL_INTERVAL).await;
                if reactor.now().since(polled_at) >= OWN_PAUSE_MIN {
                    return None;
                }
                let verdict = self.timings(reactor.now()).verdict(members);
                verdict.into_iter().for_each(&take);
                if has_ended.get() {
                    let timings = self.timings(reactor.now());
                    let brokers = members.map(|it| it.0);
                    logging::debug!(?brokers, ?timings, "compared disks and links");
                    return verdict;
                }
            }
        };
        future::zip(testing, judging).await.1
    }

    async fn run_tests(&self, core: &Rc<Core>, members: &[Member; 3]) {
        let reactor = core.reactor();
        let run = async |state: &Cell<Test>, node_id: NodeId, test: SpeedTest| {
            state.set(Test::Since(reactor.now()));
            let time = core.test_speed(node_id, test).await;
            state.set(time.map_or(Test::Unknown, Test::Took));
        };
        let disk = |index: usize| {
            let (node_id, directory) = members[index];
            run(&self.disks[index], node_id, SpeedTest::Disk(directory))
        };
        let link = |index: usize| run(&self.links[index], members[index + 1].0, SpeedTest::Link);
        // It distinguishes this broker's own slow link from a slow network.
        let opposite = async {
            while self.timings(reactor.now()).own_link_time() < SLOW_TIME_MIN {
                let is_open = |it: &Cell<Test>| matches!(it.get(), Test::Since(_));
                if !self.links.iter().any(is_open) {
                    return;
                }
                reactor.sleep(POLL_INTERVAL).await;
            }
            let test = SpeedTest::LinkTo(members[2].0);
            run(&self.opposite_link, members[1].0, test).await;
        };
        let links = future::zip(future::zip(link(0), link(1)), opposite);
        let disks = future::zip(disk(0), future::zip(disk(1), disk(2)));
        future::zip(links, disks).await;
    }
}
