//! A kill, a power loss or a disk error during a move between two log directories.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::messages::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic,
};
use kafka_protocol::messages::{AlterReplicaLogDirsRequest, ProduceRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use ringlog_io::sim::{DiskFault, MachineId, ProcessId, Simulation};
use ringlog_protocol::batch::{BatchIter, CrcCheck};
use ringlog_protocol::types::{ErrorCode, TopicId};

use crate::directories::{TWO, world};
use crate::frames::{Frames, launch};
use crate::stages::{Client, FETCH_VERSION, create};

const DIRECTORIES: [&str; 2] = ["/first", "/second"];

fn start(sim: &Simulation) -> ProcessId {
    let settings = ["listeners=PLAINTEXT://127.0.0.1:9092", TWO];
    let started = launch(sim, 1, &settings, |_| {});
    assert_eq!(started.rejection, None);
    started.process
}

/// Returns the suffixes of the partition's directories, without those that are being deleted.
fn copies(sim: &Simulation) -> Vec<(usize, String)> {
    let mut copies = Vec::new();
    for (index, directory) in DIRECTORIES.into_iter().enumerate() {
        for name in sim.directories(MachineId::FIRST, Path::new(directory)) {
            if name.starts_with("t-0") && !name.ends_with("-delete") {
                copies.push((index, name.rsplit('-').next().unwrap().to_owned()));
            }
        }
    }
    copies
}

/// A broker whose only partition is being written to and moved.
struct Stage {
    sim: Rc<Simulation>,
    process: ProcessId,
    topic_id: TopicId,
    target: usize,
    acknowledged: Rc<Cell<usize>>,
}

impl Stage {
    fn new(seed: u64) -> Stage {
        let sim = Rc::new(world(seed, &["/second"]));
        let process = start(&sim);
        let topic_id = sim.run(MachineId::FIRST, |reactor| async move {
            create(&mut Frames::connect(&reactor).await, "t", 1).await
        });
        let (target, acknowledged) = (1 - copies(&sim)[0].0, Rc::new(Cell::new(0)));
        let count = Rc::clone(&acknowledged);
        sim.start(MachineId::FIRST, 1, move |reactor| {
            let count = Rc::clone(&count);
            async move {
                let mut client = Client::over(Frames::connect(&reactor).await, topic_id, 1);
                for round in 0..12 {
                    let request = client.produce_request(0, 3000);
                    let frame = match round {
                        3 => client.frames.frame(2, &move_request(target)),
                        _ => client.frames.frame(13, &request),
                    };
                    if client.frames.writer.send(&[frame]).await.is_err() {
                        return;
                    }
                    if round == 3 {
                        client.frames.receive_frame().await;
                        continue;
                    }
                    let response = client.frames.receive::<ProduceRequest>(13).await;
                    let Some(response) = response else { return };
                    let result = &response.responses[0].partition_responses[0];
                    if result.error_code == 0 {
                        count.set(result.base_offset as usize + 1);
                    }
                }
            }
        });
        sim.run_until(|_| acknowledged.get() >= 3);
        Stage {
            sim,
            process,
            topic_id,
            target,
            acknowledged,
        }
    }

    fn has_moved(&self) -> bool {
        copies(&self.sim) == [(self.target, "0".to_owned())]
    }

    /// Restarts the broker, and checks that one log is left and has all acknowledged records.
    fn check(&self, context: String) {
        start(&self.sim);
        self.check_running(context);
    }

    fn check_running(&self, context: String) {
        let (topic_id, acknowledged) = (self.topic_id, self.acknowledged.get());
        let found = self.sim.run(MachineId::FIRST, move |reactor| async move {
            let mut client = Client::over(Frames::connect(&reactor).await, topic_id, 1);
            let request = client.fetch_request(0, Duration::ZERO);
            let mut response = client.frames.call(FETCH_VERSION, &request).await;
            let data = response.responses.remove(0).partitions.remove(0);
            assert_eq!(client.try_produce(0, 1).await, ErrorCode::None);
            reactor.sleep(Duration::from_secs(1)).await;
            let records = data.records.unwrap_or_default();
            let first = BatchIter::new(&records, CrcCheck::Verify).next();
            assert_eq!(
                (first.map(|it| it.base_offset), data.log_start_offset),
                (Some(0), 0)
            );
            data.high_watermark as usize
        });
        assert!(
            found >= acknowledged,
            "{context}: {found} of {acknowledged}"
        );
        let left = copies(&self.sim);
        assert!(left.len() == 1 && left[0].1 == "0", "{context}: {left:?}");
    }
}

fn move_request(target: usize) -> AlterReplicaLogDirsRequest {
    let topic = AlterReplicaLogDirTopic::default()
        .with_name(TopicName(StrBytes::from_static_str("t")))
        .with_partitions(vec![0]);
    let directory = AlterReplicaLogDir::default()
        .with_path(StrBytes::from_static_str(DIRECTORIES[target]))
        .with_topics(vec![topic]);
    AlterReplicaLogDirsRequest::default().with_dirs(vec![directory])
}

/// Crashes the broker, checks its restart, and returns the directories that the crash found.
fn crash(stage: &Stage, is_power_loss: bool, context: String) -> String {
    if !is_power_loss {
        stage.sim.kill(stage.process);
        stage.sim.run_for(Duration::from_millis(100));
    }
    let mut state: Vec<_> = copies(&stage.sim).into_iter().map(|it| it.1).collect();
    state.sort();
    let is_switching = state.iter().any(|it| it == "moved");
    if !is_power_loss && is_switching {
        // This startup must not rely on names that the killed broker had not synced.
        start(&stage.sim);
    }
    if is_power_loss || is_switching {
        stage.sim.power_cut(MachineId::FIRST);
    }
    stage.check(context);
    state.join(" ")
}

#[test]
fn a_partition_is_served_again_after_its_move() {
    for seed in 0..5 {
        let stage = Stage::new(seed);
        stage.sim.run_for(Duration::from_secs(1));
        assert!(stage.has_moved());
        stage.check_running(format!("seed {seed}"));
    }
}

#[test]
fn a_crash_while_a_log_is_copied_leaves_the_source() {
    let mut seen = BTreeSet::new();
    for round in 0..500 {
        let stage = Stage::new(round);
        stage.sim.run_steps(round * 23);
        if stage.has_moved() {
            return assert!(seen.contains("0 future"), "{seen:?}");
        }
        seen.insert(crash(&stage, round % 2 == 0, format!("round {round}")));
    }
    panic!("the move never ends");
}

#[test]
fn a_crash_at_any_step_of_the_switch_leaves_one_complete_log() {
    let (mut seen, mut moved_count) = (BTreeSet::new(), 0);
    for round in 0..1000 {
        let stage = Stage::new(round);
        stage
            .sim
            .run_until(|sim| copies(sim).iter().any(|it| it.1 == "moved"));
        stage.sim.run_steps(round / 2);
        moved_count += usize::from(stage.has_moved());
        seen.insert(crash(&stage, round % 2 == 0, format!("round {round}")));
        if moved_count > 100 {
            break;
        }
    }
    assert_eq!(Vec::from_iter(seen), ["0", "0 moved", "future moved"]);
}

#[test]
fn a_failed_rename_or_flush_during_a_move_loses_nothing() {
    for (fault, suffix) in [
        (DiskFault::Write, "-future"),
        (DiskFault::Flush, "-future"),
        (DiskFault::Name, "-future"),
        (DiskFault::Name, "-moved"),
    ] {
        for is_late in [false, true] {
            let stage = Stage::new(2);
            let awaited = if is_late { "moved" } else { "future" };
            stage
                .sim
                .run_until(|sim| copies(sim).iter().any(|it| it.1 == awaited));
            stage
                .sim
                .fail_disk(MachineId::FIRST, fault, 1, move |path| {
                    path.to_string_lossy().contains(suffix)
                });
            stage.sim.run_for(Duration::from_secs(5));
            stage.sim.power_cut(MachineId::FIRST);
            stage.check(format!("{fault:?} {suffix} {is_late}"));
        }
    }
}

#[test]
fn a_move_stores_no_batch_whose_request_it_fails() {
    for seed in 0..4 {
        let sim = world(seed, &["/second"]);
        start(&sim);
        let topic_id = sim.run(MachineId::FIRST, |reactor| async move {
            create(&mut Frames::connect(&reactor).await, "t", 1).await
        });
        let target = 1 - copies(&sim)[0].0;
        sim.run(MachineId::FIRST, move |reactor| async move {
            let mut client = Client::over(Frames::connect(&reactor).await, topic_id, 1);
            client.frames.call(2, &move_request(target)).await;
            let (mut next_offset, mut was_closed) = (0, false);
            for round in 0..100_000 {
                let request = client.produce_request(0, 10);
                let frame = client.frames.frame(13, &request);
                client.frames.writer.send(&[frame]).await.unwrap();
                if round < 8 {
                    continue;
                }
                let response = client.frames.receive::<ProduceRequest>(13).await.unwrap();
                let result = &response.responses[0].partition_responses[0];
                if result.error_code != 0 {
                    was_closed = true;
                    reactor.sleep(Duration::from_millis(1)).await;
                    continue;
                }
                assert_eq!(result.base_offset, next_offset, "seed {seed}");
                next_offset += 1;
                if was_closed {
                    return;
                }
            }
            panic!("seed {seed}: the move did not end");
        });
    }
}
