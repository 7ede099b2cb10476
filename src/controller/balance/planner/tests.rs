//! Properties of the plans for random clusters.

use std::collections::BTreeSet;
use std::time::Duration;

use fastrand::Rng;
use ringlog_config::{BalanceMode, BalanceSettings};
use ringlog_protocol::types::MoveReason;

use super::*;

const FREE: Mobility = Mobility::UpTo(MoveReason::Load);

/// Returns ready brokers, each with one large disk that has its broker's index.
fn brokers(count: usize, rack_count: usize) -> Planner {
    let mut planner = Planner::new(BalanceSettings {
        mode: BalanceMode::Auto,
        window: Duration::from_secs(600),
        tolerance_percent: 10,
        tolerance_bytes: 1,
        disk_percent_max: 85,
        ..BalanceSettings::default()
    });
    for index in 0..count {
        planner.brokers.push(Broker {
            id: index as i32,
            rack: index % rack_count,
            has_rack: true,
            standing: Standing::Ready,
            disks: index..index + 1,
            ..Broker::default()
        });
        planner.disks.push(Disk {
            is_open: true,
            total: 1e18,
            used: 0.0,
            departing: 0.0,
        });
    }
    planner
}

/// Adds a partition on `factor` of the first `among` brokers. Its size and traffic are unrelated.
fn add(planner: &mut Planner, random: &mut Rng, among: usize, factor: usize) {
    let mut chosen = random.choose_multiple(0..among, factor);
    random.shuffle(&mut chosen);
    let [size, written, consumed] = [0; 3].map(|_| f64::from(random.u32(1..32).pow(2)));
    chosen.iter().for_each(|&it| planner.disks[it].used += size);
    let replicas = chosen.iter().map(|&broker| Replica {
        broker,
        disk: Some(broker),
    });
    let partition = Partition {
        topic: planner.partitions.len() % 3,
        leader: chosen.first().copied(),
        size,
        written,
        consumed,
        mobility: FREE,
        slots: 0..0,
        reason: None,
    };
    planner.add(partition, &Vec::from_iter(replicas));
}

fn run(planner: &mut Planner) {
    planner.begin(MoveReason::Load, false);
    while planner.step() {}
}

/// Returns the bytes that each broker receives.
fn copied(planner: &Planner) -> Vec<f64> {
    let mut sizes = vec![0.0; planner.brokers.len()];
    for Partition { slots, size, .. } in &planner.partitions {
        let planned = planner.planned[slots.clone()].iter();
        let new = planned.filter(|it| !planner.original[slots.clone()].contains(it));
        new.for_each(|it| sizes[it.broker] += size);
    }
    sizes
}

fn troubled_cluster(random: &mut Rng) -> Planner {
    let count = random.usize(1..9);
    let mut planner = brokers(count, random.usize(1..=count));
    let among = random.usize(1..=count);
    for index in 0..random.usize(..40) {
        let factor = random.usize(1..=among.min(3));
        add(&mut planner, random, among, factor);
        let rare = [
            Mobility::Moving,
            Mobility::Pinned,
            Mobility::Blocked("test"),
            Mobility::UpTo(MoveReason::DeadBroker),
        ];
        planner.partitions[index].mobility = *rare.get(random.usize(..12)).unwrap_or(&FREE);
    }
    for (broker, disk) in planner.brokers.iter_mut().zip(&mut planner.disks) {
        let rare = [
            Standing::Closed,
            Standing::Leaving(MoveReason::Drain),
            Standing::Leaving(MoveReason::DeadBroker),
        ];
        broker.standing = *rare.get(random.usize(..12)).unwrap_or(&Standing::Ready);
        disk.total = disk.used + f64::from(random.u32(1..8000));
        disk.is_open = random.u8(..10) > 0;
    }
    planner
}

#[test]
fn no_plan_does_harm() {
    let mut reasons = BTreeSet::new();
    for seed in 0..1000 {
        let before = troubled_cluster(&mut Rng::with_seed(seed));
        let mut after = before.clone();
        run(&mut after);
        for (index, size) in copied(&after)
            .into_iter()
            .enumerate()
            .filter(|it| it.1 > 0.0)
        {
            let disk = &before.disks[index];
            assert_eq!(before.brokers[index].standing, Standing::Ready, "{seed}");
            assert!(
                disk.is_open && (disk.used + size) / disk.total <= 0.85,
                "{seed}"
            );
        }
        let racks = |all: &[Replica]| {
            BTreeSet::from_iter(all.iter().map(|it| before.brokers[it.broker].rack)).len()
        };
        let leaves =
            |it: &Replica| matches!(before.brokers[it.broker].standing, Standing::Leaving(_));
        for (index, partition) in after.partitions.iter().enumerate() {
            let (old, new) = (before.replicas(index), after.replicas(index));
            assert_eq!(
                BTreeSet::from_iter(new.iter().map(|it| it.broker)).len(),
                old.len(),
                "{seed}"
            );
            if old == new {
                let has_excuse =
                    !matches!(partition.mobility, Mobility::UpTo(_) | Mobility::Pinned);
                assert!(has_excuse || !old.iter().any(leaves), "{seed}");
                continue;
            }
            let reason = partition.reason.unwrap();
            reasons.insert(reason);
            assert!(before.partitions[index].may_move(reason), "{seed}");
            match reason {
                MoveReason::Drain | MoveReason::DeadBroker => assert!(
                    old.iter().all(|it| leaves(it) || new.contains(it)) && racks(new) >= racks(old),
                    "{seed}"
                ),
                MoveReason::Rack => assert!(racks(new) > racks(old), "{seed}"),
                _ => assert!(racks(new) >= racks(old), "{seed}"),
            }
        }
        assert!(
            after
                .changed
                .is_sorted_by_key(|&it| after.partitions[it].reason)
        );
    }
    assert_eq!(reasons, MoveReason::ALL.into());
}

#[test]
fn new_brokers_get_their_share_with_few_copies_and_a_second_plan_is_empty() {
    for seed in 0..200 {
        let random = &mut Rng::with_seed(seed);
        let old_count = random.usize(3..7);
        let count = old_count + random.usize(1..4);
        let mut planner = brokers(count, count);
        (0..count * 16).for_each(|_| add(&mut planner, random, old_count, 3));
        let sum = |it: usize| planner.brokers.iter().map(|of| of.load[it]).sum::<f64>();
        let mean = [0, 1].map(|it| sum(it) / count as f64);
        let least: f64 = planner
            .brokers
            .iter()
            .map(|it| (mean[0] - it.load[0]).max(0.0))
            .sum();
        run(&mut planner);
        for (load, mean) in planner
            .brokers
            .iter()
            .flat_map(|it| it.load.into_iter().zip(mean))
        {
            assert!((load / mean - 1.0).abs() <= 0.1, "{seed}: {load} of {mean}");
        }
        let ratio = copied(&planner).iter().sum::<f64>() / least;
        assert!(ratio <= 1.3, "{seed}: {ratio}");
        let mut second = brokers(count, count);
        for (index, partition) in planner.partitions.iter().enumerate() {
            second.add(
                Partition {
                    reason: None,
                    ..partition.clone()
                },
                planner.replicas(index),
            );
        }
        run(&mut second);
        assert!(second.changed.is_empty(), "{seed}");
    }
}
