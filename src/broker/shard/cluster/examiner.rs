//! Runs the trials that [`SlowBrokers`] asks for.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use futures_lite::future;
use ringlog_controller::SlowBroker;
use ringlog_io::Notify;
use ringlog_protocol::speed_test::SpeedTest;
use ringlog_protocol::types::{Monotonic, NodeId};

use super::health;
use super::node::ClusterNode;
use super::slow_brokers::{SlowBrokers, Step};
use super::trial::{Member, SLOW_TIME_MIN, Timing, Timings};
use crate::shard::kernel::core::Core;

const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// A poll that is this late shows that this node has paused, which voids the trial.
const OWN_PAUSE_MIN: Duration = Duration::from_millis(200);

#[derive(Default)]
pub(super) struct Examiner {
    state: RefCell<SlowBrokers>,
    suspected: Notify,
}

impl Examiner {
    pub(super) fn suspect(&self, now: Monotonic, members: [Member; 3]) {
        let is_accepted = self.state.borrow_mut().suspect(now, members);
        if is_accepted {
            self.suspected.notify_all();
        }
    }

    pub(super) fn verdicts(&self) -> Vec<SlowBroker> {
        self.state.borrow().verdicts()
    }

    fn next_step(&self, core: &Core) -> Step {
        let mut state = self.state.borrow_mut();
        if !core.detects_slow_brokers() {
            *state = SlowBrokers::default();
        }
        let image = core.image();
        state.close_cases(|id| image.degradation(id).is_some());
        state.next_step(core.reactor().now())
    }
}

/// Runs one trial at a time, until the node stops.
pub(super) async fn run(core: Rc<Core>, node: Rc<ClusterNode>) {
    let examiner = &node.health.examiner;
    let reactor = core.reactor();
    while !node.is_stopped() {
        match examiner.next_step(&core) {
            Step::RunTrial(members) => run_trial(&core, &node, members).await,
            Step::WaitUntil(due_at) => {
                let suspected = examiner.suspected.notified();
                reactor
                    .timeout(due_at.since(reactor.now()), suspected)
                    .await;
            }
            Step::Wait => examiner.suspected.notified().await,
        }
    }
}

/// Reports a slow broker as soon as that is certain, while its test may go on.
async fn run_trial(core: &Rc<Core>, node: &ClusterNode, members: [Member; 3]) {
    let state = &node.health.examiner.state;
    let reactor = core.reactor();
    let observe = |slow: SlowBroker| {
        let is_reported = state.borrow_mut().observe(reactor.now(), slow);
        if is_reported {
            health::review(core, node);
        }
    };
    let verdict = Trial::default().run(core, &members, observe).await;
    state.borrow_mut().end_trial(reactor.now(), verdict);
    health::review(core, node);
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
    fn timings(&self, core: &Core, members: &[Member; 3]) -> Timings {
        let now = core.reactor().now();
        let timing = |test: &Cell<Test>| match test.get() {
            Test::Unknown => Timing::Unknown,
            Test::Since(began) => Timing::Open(now.since(began)),
            Test::Took(time) => Timing::Done(time),
        };
        Timings {
            disks: self.disks.each_ref().map(timing),
            links: self.links.each_ref().map(timing),
            distance_times: [1, 2].map(|index| core.distance_time(members[index].0)),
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
                let verdict = self.timings(core, members).verdict(members);
                verdict.into_iter().for_each(&take);
                if has_ended.get() {
                    let timings = self.timings(core, members);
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
            while self.timings(core, members).own_link_time() < SLOW_TIME_MIN {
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
