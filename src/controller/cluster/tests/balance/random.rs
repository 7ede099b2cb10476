//! Seeded runs with racks, restarts, drains, a firewall, and disks that fail or fill during moves.

use fastrand::Rng;

use super::*;

const RACKS: [&str; 6] = ["a", "b", "c", "a", "b", "c"];
const CAPACITY: u64 = 16 * SIZE;
const LIMIT: u64 = CAPACITY * 85 / 100;

/// Replaces the number of seeds, for a long run.
const SEED_COUNT_VARIABLE: &str = "RINGLOG_BALANCER_SEEDS";

fn repair(it: &mut Loaded, id: NodeId) {
    it.failed.remove(&id);
    it.restart_in_rack(id, RACKS[id as usize - 1]);
}

fn disturb(it: &mut Loaded, random: &mut Rng) {
    let id = random.i32(1..=6);
    // Elections without an ISR have their own model.
    let can_fail = all_partitions(it.cluster.image()).all(|(_, state)| state.isr != [id]);
    match random.u8(..10) {
        0 if can_fail => it.cluster.kill(id),
        1 if can_fail => it.fail_disk(id),
        2..=4 if can_fail => repair(it, id),
        5 => it.firewalled = random.bool().then_some(id),
        6 => _ = it.withdraw(id, Withdrawal::Drain, random.bool()),
        7 => it.cluster.fail_over(),
        _ => _ = it.ballast.insert(id, random.u64(..CAPACITY)),
    }
}

/// Runs for a second. No partition may lose a rack, and no copy may take a disk above the limit.
fn step(it: &mut Loaded, seed: u64) {
    let before = it.cluster.image().clone();
    it.run(1);
    for (of, state) in all_partitions(it.cluster.image()) {
        let held = without(
            &state.replicas,
            &it.cluster.image().partition_extra(of).adding,
        );
        let racks = BTreeSet::from_iter(held.iter().map(|id| RACKS[*id as usize - 1]));
        assert_eq!((held.len(), racks.len()), (3, 3), "seed {seed}: {state:?}");
        let copying = without(
            &before.partition_extra(of).adding,
            &before.partition(of).unwrap().isr,
        );
        for id in copying.into_iter().filter(|id| state.isr.contains(id)) {
            assert!(
                it.used_bytes(id) <= LIMIT,
                "seed {seed}: broker {id} is too full"
            );
        }
    }
}

#[test]
fn moves_keep_the_racks_and_the_disk_limit_and_end_or_say_why_not() {
    let count = std::env::var(SEED_COUNT_VARIABLE).map_or(5, |it| it.parse().unwrap());
    for seed in 0..count {
        let (mut it, random) = (Loaded::new("off", 6), &mut Rng::with_seed(seed));
        it.set_racks(&RACKS);
        it.may_drop_copies = true;
        it.capacities = (1..=6).map(|id| (id, CAPACITY)).collect();
        it.set("dead.broker.timeout.ms", "8000");
        it.set("mode", "auto");
        for _ in 0..25 {
            disturb(&mut it, random);
            // A copy takes longer than the controller needs to learn of a change.
            for (copies, seconds) in [(false, random.u8(5..15)), (true, random.u8(..3))] {
                it.copies = copies;
                (0..seconds).for_each(|_| step(&mut it, seed));
            }
        }
        it.copies = false;
        let is_explained =
            |it: &mut Loaded| it.view().moves.iter().all(|it| it.blocked_by.is_some());
        run_until(&mut it, seed, is_explained);

        it.ballast.clear();
        (it.firewalled, it.copies) = (None, true);
        for id in 1..=6 {
            it.withdraw(id, Withdrawal::Drain, true);
            if it.failed.contains(&id) || !it.cluster.image().is_active(id) {
                repair(&mut it, id);
            }
        }
        run_until(&mut it, seed, |it| it.view().move_count == 0);
    }
}

fn run_until(it: &mut Loaded, seed: u64, holds: fn(&mut Loaded) -> bool) {
    let has_held = (0..600).any(|_| {
        step(it, seed);
        holds(it)
    });
    assert!(has_held, "seed {seed}: {:?}", it.view());
}
