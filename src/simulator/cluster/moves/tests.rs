//! Scripted failures of a broker's disks.

use std::path::Path;
use std::time::Duration;

use ringlog_io::sim::DiskFault;
use ringlog_log_state::RecoveryCheckpoint;
use ringlog_protocol::messages::BrokerId;
use ringlog_protocol::types::NodeId;

use crate::cluster::ClusterOptions;
use crate::cluster::clients::{Link, move_to_directory, reassign};
use crate::cluster::event::Event;
use crate::cluster::nodes::{Cluster, Ending};
use crate::cluster::plan::{LOG_DIRECTORY, Plan, SECOND_DIRECTORY};
use crate::cluster::run::run_script;

/// It is no controller, so it has no metadata on its disks.
const BROKER: NodeId = 4;

/// Moves the first partition, and waits until that is complete.
fn assign(cluster: &mut Cluster, target: [NodeId; 3]) {
    cluster.administer(async move |link: &mut Link| {
        let topic = link.shared.plan.topics()[0].clone();
        reassign(link, &topic, 0, Some(target.map(BrokerId).into())).await
    });
    cluster.eventually(|it| {
        let metadata = it.shared.metadata();
        let state = &metadata
            .live()
            .find(|it| it.1.name == "plain-0")
            .unwrap()
            .1
            .latest;
        let is_done = state.replicas == target && state.is_in_sync();
        is_done.then_some(()).ok_or(format!("{state:?}"))
    });
}

/// Runs `script` while the broker is stopped, with the first partition on its second disk.
fn with_stopped_broker(script: impl FnOnce(&mut Cluster)) {
    let options = ClusterOptions {
        has_balancer: true,
        ..ClusterOptions::new(0)
    };
    let adjust = |plan: &mut Plan| {
        plan.simplify(BROKER as usize);
        plan.directories = &[LOG_DIRECTORY, SECOND_DIRECTORY];
        (plan.has_balancer, plan.rack_count) = (false, 0);
        plan.settings.push("cluster.balance.mode=off".to_owned());
    };
    let outcome = run_script(&options, adjust, |cluster| {
        let limit = Duration::from_secs(60);
        cluster.run_until(limit, |it| it.shared.count_of(Event::Acknowledged) > 0);
        assign(cluster, [2, 3, BROKER]);
        cluster.run_client(limit, |link| {
            move_to_directory(link, BROKER, SECOND_DIRECTORY)
        });
        cluster.eventually(Cluster::check_in_sync);
        cluster.end_and_wait(BROKER, Ending::Stop);
        script(cluster);
        cluster.restart_after(BROKER, Duration::ZERO);
    });
    assert_eq!(outcome.violation, None);
}

#[test]
fn a_broker_starts_whenever_its_second_disk_fails() {
    with_stopped_broker(|cluster| {
        // Each startup then has a replica to delete.
        assign(cluster, [2, 3, 1]);
        cluster.shared.is_healed.set(true);
        let files = cluster.snapshot(BROKER);
        let last = (0..1_000).find(|&good_count| {
            cluster.replace_files(BROKER, &files);
            !cluster.start_with_failing_disk(BROKER, good_count, |_| ())
        });
        assert_eq!(cluster.shared.violation(), None);
        assert!(last > Some(20), "{last:?}");
    });
}

#[test]
fn a_replica_that_was_offline_at_startup_can_return_to_another_disk() {
    with_stopped_broker(|cluster| {
        cluster.start_with_failing_disk(BROKER, 0, |cluster| {
            assign(cluster, [2, 3, 1]);
            assign(cluster, [2, 3, BROKER]);
        });
    });
}

#[test]
fn a_copy_that_cannot_be_created_leaves_no_directory() {
    with_stopped_broker(|cluster| {
        cluster.start(BROKER);
        cluster.eventually(Cluster::check_in_sync);
        cluster
            .sim
            .fail_disk(cluster.machine(BROKER), DiskFault::Name, u64::MAX, |path| {
                path.to_string_lossy().contains("-future/0")
            });
        let limit = Duration::from_secs(60);
        cluster.run_client(limit, |link| move_to_directory(link, BROKER, LOG_DIRECTORY));
        assert!(!cluster.is_moving_between_disks(BROKER));
        cluster.end_and_wait(BROKER, Ending::Stop);
    });
}

#[test]
fn an_interrupted_copy_is_deleted_once_its_partition_has_left_the_broker() {
    with_stopped_broker(|cluster| {
        assign(cluster, [2, 3, 1]);
        let (mut files, copy) = (
            cluster.snapshot(BROKER),
            format!("/plain-0.{:032}-future/", 7),
        );
        for (path, _) in &mut files {
            *path = path.to_string_lossy().replace("/plain-0/", &copy).into();
        }
        cluster.replace_files(BROKER, &files);
        assert!(cluster.is_moving_between_disks(BROKER));
    });
}

/// Returns a file of a log as it would be after a later election.
fn from_later_epoch(path: &Path, mut contents: Vec<u8>) -> Vec<u8> {
    const EPOCH: i32 = 1_000;
    if path.ends_with("ringlog-checkpoint") {
        let (mut checkpoint, _) = RecoveryCheckpoint::newest(&contents).unwrap();
        checkpoint.state.epochs.assign(EPOCH, 0);
        let slot = checkpoint.encode();
        contents.fill(0);
        contents[..slot.len()].copy_from_slice(&slot);
    } else if path.extension().is_some_and(|it| it == "log") && !contents.is_empty() {
        // The base offset of a batch that the source lacks.
        contents[..8].copy_from_slice(&1_000_000_i64.to_be_bytes());
    }
    contents
}

#[test]
fn an_interrupted_copy_that_is_newer_than_the_metadata_is_kept() {
    for has_left in [false, true] {
        with_stopped_broker(|cluster| {
            if has_left {
                assign(cluster, [2, 3, 1]);
            }
            let (mut files, copy) = (
                cluster.snapshot(BROKER),
                format!("{LOG_DIRECTORY}/plain-0.{:032}-future", 7),
            );
            let source = Path::new(SECOND_DIRECTORY).join("plain-0");
            for (path, contents) in files.clone() {
                if let Ok(name) = path.strip_prefix(&source) {
                    files.push((
                        Path::new(&copy).join(name),
                        from_later_epoch(name, contents),
                    ));
                }
            }
            files.retain(|(path, _)| !(has_left && path.starts_with(&source)));
            cluster.replace_files(BROKER, &files);
            cluster.restart_after(BROKER, Duration::ZERO);
            cluster.run_until(Duration::from_secs(60), |it| it.is_serving(BROKER));
            cluster.end_and_wait(BROKER, Ending::Stop);
            let mut files = cluster.snapshot(BROKER);
            let strays = files.extract_if(.., |it| it.0.to_string_lossy().contains("-stray/"));
            assert!(strays.count() > 0, "{has_left}");
            cluster.replace_files(BROKER, &files);
        });
    }
}
