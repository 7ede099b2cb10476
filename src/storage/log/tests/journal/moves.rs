//! Logs that change shards as a group (rules 15 and 16).

use std::cell::{Cell, RefCell};

use ringlog_log_state::journal_link::JournalLink;

use super::super::*;
use super::behaviour::disk_operations;
use super::fixture::{OPTIONS, acknowledged, config, load, timestamps};

const LOG_COUNT: usize = 12;

#[derive(Default)]
struct Observed {
    /// Of each log.
    acknowledged_count: Cell<usize>,
    link_flushes: Cell<u64>,
}

async fn open_all(directory: &LogDirectory) -> Vec<Log> {
    let mut logs = Vec::new();
    for index in 0..LOG_COUNT {
        let options = OpenLog {
            partition: TopicPartition::new("t", index as i32),
            ..open_options(config(true))
        };
        logs.push(Log::open(directory, options).await.unwrap().0);
    }
    logs
}

async fn wait_until(reactor: &Reactor, is_done: impl Fn() -> bool) {
    let deadline = reactor.now() + Duration::from_secs(1);
    while !is_done() {
        assert!(reactor.now() < deadline);
        reactor.sleep(Duration::from_micros(200)).await;
    }
}

async fn append_to_all(reactor: &Reactor, logs: &[Log], observed: &Observed) {
    for log in logs {
        append_sized(reactor, log, 100);
    }
    for log in logs {
        acknowledged(log).await;
    }
    observed.acknowledged_count.update(|it| it + 1);
}

fn link_of(log: &Log) -> JournalLink {
    log.inner.checkpoint.link.durable.get()
}

/// Acts for both shards, which share a thread in a simulation.
async fn move_group(reactors: Vec<Reactor>, observed: &Observed) {
    let (reactor, journals) = (&reactors[0], Journals::default());
    let (source, target) = (
        load(reactor, &journals).await,
        load(&reactors[1], &journals).await,
    );
    journals.logs_opened();
    for directory in [&source, &target] {
        directory.journaling().start(OPTIONS).await;
        wait_until(reactor, || directory.journal().is_some()).await;
    }
    let logs = open_all(&source).await;
    append_to_all(reactor, &logs, observed).await;
    let (former_link, flushes) = (link_of(&logs[0]), |it: &LogDirectory| {
        disk_operations(it)[1]
    });
    for log in &logs {
        log.begin_leaving();
        assert!(!source.journaling().try_release_frames(log.inner.key()));
    }
    wait_until(reactor, || logs.iter().all(Log::can_detach)).await;
    let before = flushes(&target);
    let logs = Vec::from_iter(
        logs.into_iter()
            .map(|it| it.detach().attach(&target, Rc::new(|_| {}))),
    );
    wait_until(reactor, || logs.iter().all(|it| link_of(it) != former_link)).await;
    observed.link_flushes.set(flushes(&target) - before);
    append_to_all(reactor, &logs, observed).await;
    // The logs stay open until the power cut.
    std::future::pending::<()>().await;
}

/// Returns when the move begins.
fn begin_move(sim: &Simulation) -> Rc<Observed> {
    let (observed, reactors) = (
        Rc::new(Observed::default()),
        Rc::new(RefCell::new(Vec::new())),
    );
    sim.start(MachineId::FIRST, 2, |reactor| {
        reactors.borrow_mut().push(reactor.clone());
        let (observed, reactors) = (Rc::clone(&observed), Rc::clone(&reactors));
        async move {
            if reactor.shard().index() == 0 {
                move_group(reactors.take(), &observed).await;
            }
            std::future::pending::<()>().await;
        }
    });
    sim.run_until(|_| observed.acknowledged_count.get() == 1);
    observed
}

#[test]
fn a_group_shares_the_flush_of_its_links_and_survives_a_power_cut_at_any_stage() {
    let sim = simulation(1);
    let observed = begin_move(&sim);
    let first_step = sim.step_count();
    sim.run_until(|_| observed.acknowledged_count.get() == 2);
    let step_count = sim.step_count() - first_step;
    let flushes = observed.link_flushes.get();
    assert!((1..=LOG_COUNT as u64 / 2).contains(&flushes), "{flushes}");
    for stage in 0..=16 {
        let sim = simulation(1);
        let observed = begin_move(&sim);
        sim.run_steps(step_count * stage / 16);
        sim.power_cut(MachineId::FIRST);
        run(&sim, async move |reactor| {
            for log in open_all(&load(&reactor, &Journals::default()).await).await {
                assert!(timestamps(&log).await.len() >= observed.acknowledged_count.get());
            }
        });
    }
}
