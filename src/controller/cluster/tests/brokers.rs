//! Registration, sessions, fencing and controlled shutdown.

use super::*;

#[test]
fn a_broker_is_unfenced_after_it_has_applied_its_registration() {
    let mut cluster = Cluster::of(0);
    let request = ClusterRequest::Register(cluster.registration(1));
    let reply = cluster.send(request.clone());
    let broker_epoch = cluster.index as i64;
    assert_eq!(reply, ClusterReply::Registered { broker_epoch });
    assert_eq!(cluster.send(request), reply);
    assert_eq!(cluster.index as i64, broker_epoch, "a retry writes nothing");

    assert_eq!(cluster.beat(1, |h| h.applied_index -= 1), (true, false));
    assert_eq!(cluster.beat(1, |h| h.wants_fence = true), (true, false));
    assert_eq!(cluster.beat(1, |_| ()), (false, false));
    assert!(cluster.image().is_active(1));
}

#[test]
fn heartbeats_of_other_registrations_are_rejected() {
    let mut cluster = Cluster::of(1);
    let old = cluster.heartbeat(1);
    cluster.restart(1, &[]);
    cluster.send(ClusterRequest::Unreachable {
        node_id: 1,
        broker_epoch: old.broker_epoch,
        may_be_starting: false,
    });
    assert!(cluster.image().is_active(1));
    let stale = cluster.send(ClusterRequest::Heartbeat(old));
    assert_eq!(
        rejection_code(stale),
        KafkaErrorCode::STALE_BROKER_EPOCH.code()
    );
    let unknown = cluster.send(ClusterRequest::Heartbeat(cluster.heartbeat(2)));
    assert_eq!(
        rejection_code(unknown),
        KafkaErrorCode::BROKER_ID_NOT_REGISTERED.code()
    );
}

#[test]
fn a_duplicate_node_id_is_rejected_while_the_first_broker_lives() {
    let mut cluster = Cluster::of(1);
    let (mut other_disk, mut other_port) = (cluster.registration(1), cluster.registration(1));
    other_disk.directories = vec![directory(1, 9)];
    other_port.broker.endpoints[0].port += 1;
    for registration in [&other_disk, &other_port] {
        let reply = cluster.send(ClusterRequest::Register(registration.clone()));
        assert_eq!(
            rejection_code(reply),
            KafkaErrorCode::DUPLICATE_BROKER_REGISTRATION.code()
        );
    }
    cluster.run(10, &[]);
    cluster.start(other_disk);
}

#[test]
fn invalid_registrations_are_rejected() {
    let mut cluster = Cluster::of(0);
    let edits: [fn(&mut Registration); 4] = [
        |r| r.broker.node_id = -1,
        |r| r.directories.clear(),
        |r| r.directories.push(DirectoryId::UNASSIGNED),
        |r| r.broker.rack = Some("r".repeat(40_000).into()),
    ];
    for edit in edits {
        let mut registration = cluster.registration(1);
        edit(&mut registration);
        let reply = cluster.send(ClusterRequest::Register(registration));
        assert_eq!(
            rejection_code(reply),
            KafkaErrorCode::INVALID_REQUEST.code()
        );
    }
    assert_eq!(cluster.image().brokers().count(), 0);
}

#[test]
fn expired_sessions_are_fenced_in_one_entry() {
    let mut cluster = Cluster::of(3);
    let of = cluster.partition_on(&[1, 2, 3]);
    let index = cluster.index;
    cluster.run(9, &[3]);
    assert_eq!(
        cluster.index, index,
        "idle ticks and heartbeats write nothing"
    );
    cluster.run(1, &[3]);
    assert_eq!(cluster.index, index + 1);
    assert_eq!(cluster.show(of), "leader 3 isr [3] elr [1, 2]");
    assert_eq!(
        cluster.notices[0],
        "fenced broker 1: no heartbeat for 9000 ms"
    );
    assert_eq!(cluster.image().offline_replicas(of), [1, 2]);
}

#[test]
fn a_queued_heartbeat_a_pause_and_a_failover_renew_sessions() {
    let renewals: [fn(&mut Cluster); 3] = [
        |cluster| {
            let epoch = cluster.epoch(1);
            cluster.controller.touch(cluster.now, 1, epoch);
        },
        |cluster| {
            cluster.now = cluster.now + Duration::from_secs(60);
            cluster.send(ClusterRequest::Tick);
        },
        Cluster::fail_over,
    ];
    for renew in renewals {
        let mut cluster = Cluster::of(1);
        cluster.run(8, &[]);
        renew(&mut cluster);
        cluster.run(9, &[]);
        assert!(cluster.image().is_active(1));
        cluster.run(1, &[]);
        assert!(!cluster.image().is_unfenced(1));
    }
}

#[test]
fn controlled_shutdown_waits_until_every_active_broker_has_the_new_leaders() {
    for fails_over in [false, true] {
        let mut cluster = Cluster::of(3);
        let of = cluster.partition_on(&[1, 2, 3]);
        let shut_down = |cluster: &mut Cluster| cluster.beat(1, |h| h.wants_shutdown = true);
        assert_eq!(shut_down(&mut cluster), (false, false));
        assert_eq!(cluster.show(of), "leader 2 isr [2, 3]");
        assert!(cluster.image().is_unfenced(1) && !cluster.image().is_active(1));
        cluster.set_isr(of, &[1, 2, 3]);
        assert_eq!(cluster.show(of), "leader 2 isr [2, 3]");
        if fails_over {
            cluster.fail_over();
        }
        cluster.beat(2, |_| ());
        cluster.beat(3, |h| h.applied_index = 1);
        assert_eq!(shut_down(&mut cluster), (false, false));
        cluster.beat(3, |_| ());
        assert_eq!(shut_down(&mut cluster), (false, true));
        assert_eq!(cluster.beat(1, |h| h.is_stopping = true), (true, true));
        assert_eq!(
            cluster.beat(1, |_| ()),
            (true, false),
            "a delayed heartbeat"
        );
    }
}

#[test]
fn the_last_replica_goes_offline_at_shutdown_and_leads_again_after_a_restart() {
    let mut cluster = Cluster::of(1);
    let of = cluster.partition_on(&[1]);
    assert_eq!(cluster.beat(1, |h| h.wants_shutdown = true), (false, true));
    assert_eq!(cluster.show(of), "leader -1 isr [] elr [1]");
    cluster.restart(1, &[]);
    assert_eq!(cluster.show(of), "leader 1 isr [1]");
    assert_eq!(cluster.state(of).leader_epoch, 2);
}

#[test]
fn a_registration_settles_directories_and_lost_replicas() {
    let [first, second, new] = [1, 2, 3].map(|number| directory(1, number));
    let (eligible, lost) = ("leader 2 isr [2] elr [1]", "leader 2 isr [2]");
    let suspect = "leader 2 isr [2] last [1]";
    // The replica is in `second`. Directories, whether one is offline, where the replica was found.
    for (directories, has_offline, found, expected, location) in [
        (vec![first, second], false, None, eligible, second),
        (vec![first], false, Some(first), eligible, first),
        (vec![first], false, None, lost, first),
        (vec![first], false, Some(new), lost, first),
        (vec![first], true, None, suspect, second),
        (vec![new, second], false, None, lost, second),
        (vec![new, second], false, Some(second), eligible, second),
    ] {
        let mut cluster = Cluster::of(2);
        let mut registration = cluster.registration(1);
        registration.directories.push(second);
        cluster.start(registration);
        let of = cluster.partition_on(&[1, 2]);
        for target in [second, new] {
            let replicas = vec![(of, target)];
            cluster.send(ClusterRequest::AssignDirectories {
                node_id: 1,
                replicas,
            });
            assert_eq!(cluster.state(of).directory_of(1), second);
        }
        cluster.kill(1);
        let registration = Registration {
            directories,
            has_offline_directories: has_offline,
            found: found.map(|found| (of, found)).into_iter().collect(),
            ..cluster.registration(1)
        };
        cluster.start(registration);
        assert_eq!(cluster.show(of), expected);
        assert_eq!(cluster.state(of).directory_of(1), location);
        assert_eq!(
            cluster.image().offline_replicas(of).len(),
            usize::from(has_offline)
        );
        cluster.set_isr(of, &[1, 2]);
        assert_eq!(cluster.state(of).isr.contains(&1), !has_offline);
    }
}

#[test]
fn an_unregistered_broker_is_no_candidate_unless_it_has_the_only_copy() {
    let mut cluster = Cluster::of(2);
    let of = cluster.partition_on(&[1, 2]);
    let request = |node_id| ClusterRequest::UnregisterBroker { node_id };
    assert_eq!(cluster.send(request(1)), ClusterReply::Done);
    assert_eq!(cluster.show(of), "leader 2 isr [2]");
    assert_eq!(
        rejection_code(cluster.send(request(1))),
        KafkaErrorCode::BROKER_ID_NOT_REGISTERED.code()
    );
    cluster.send(request(2));
    assert_eq!(cluster.show(of), "leader -1 isr [] last [2]");
    assert_eq!(cluster.image().offline_replicas(of), [1, 2]);
}
