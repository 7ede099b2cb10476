//! The policy against a model of a node. The model's loads are thousandths of a core.

use ringlog_protocol::types::TopicId;

use super::relief::WINDOW_SIZE;
use super::*;

const UNIT: Load = PERCENT / 10;

struct Node {
    policy: Policy,
    mode: Mode,
    owners: Vec<usize>,
    homes: Vec<usize>,
    /// Each shard's connections and other work.
    fixed: Vec<Load>,
    /// The work that follows each busy partition without being reported as its own.
    hidden: Load,
    topic_size: usize,
    log_dir_count: usize,
    batch_size: u64,
    /// The shards that report an overload with the next sample.
    overloaded: BTreeSet<ShardId>,
    do_moves_fail: bool,
    time: usize,
}

impl Node {
    /// Returns a node with large batches.
    fn new(fixed: &[Load], owners: &[usize]) -> Node {
        Node {
            policy: Policy::new(fixed.len()),
            mode: Mode::Folding,
            owners: owners.to_vec(),
            homes: owners.to_vec(),
            fixed: fixed.to_vec(),
            hidden: 0,
            topic_size: owners.len(),
            log_dir_count: 1,
            batch_size: 100_000,
            overloaded: BTreeSet::new(),
            do_moves_fail: false,
            time: 0,
        }
    }

    /// Returns a node with small batches in the wide layout.
    fn wide(shard_count: usize, partition_count: usize) -> Node {
        let owners = Vec::from_iter((0..partition_count).map(|it| it % shard_count));
        Node {
            batch_size: 300,
            ..Node::new(&vec![0; shard_count], &owners)
        }
    }

    fn used_shards(&self) -> Vec<usize> {
        Vec::from_iter(BTreeSet::from_iter(self.owners.iter().copied()))
    }

    fn sample(&mut self, mut load: impl FnMut(usize, usize) -> Load) -> Sample {
        let mut shards = Vec::from_iter(self.fixed.iter().map(|total| ShardLoad {
            total: total * UNIT,
            ..ShardLoad::default()
        }));
        for (index, &owner) in self.owners.iter().enumerate() {
            let load = load(self.time, index);
            let batch_count = 100 * u64::from(load > 0);
            shards[owner].total += (load + self.hidden * load.signum()) * UNIT;
            shards[owner].partitions.push(PartitionLoad {
                partition: TopicIdPartition {
                    topic_id: TopicId([(index / self.topic_size) as u8; 16]),
                    partition: index as i32,
                },
                owner: ShardId(owner as u16),
                home: ShardId(self.homes[index] as u16),
                log_dir: (self.homes[index] * self.log_dir_count / self.fixed.len()) as u16,
                is_catching_up: false,
                load: load * UNIT,
                batch_count,
                appended_size: batch_count * self.batch_size,
            });
        }
        self.time += 1;
        let wants_all = self.policy.wants_all_shards(self.mode);
        Sample {
            mode: self.mode,
            is_periodic: self.overloaded.is_empty(),
            overloaded: std::mem::take(&mut self.overloaded),
            shards: shards
                .into_iter()
                .map(|it| (wants_all || it.total > 0).then_some(it))
                .collect(),
        }
    }

    /// Takes samples with `load(time, partition)`, and returns the number of plans.
    fn run(&mut self, count: usize, mut load: impl FnMut(usize, usize) -> Load) -> usize {
        let mut plan_count = 0;
        for _ in 0..count {
            let sample = self.sample(&mut load);
            let Some(plan) = self.policy.decide(&sample) else {
                continue;
            };
            let failed_count = if self.do_moves_fail {
                plan.moves.len()
            } else {
                0
            };
            let (failed, moved) = plan.moves.split_at(failed_count);
            for of in moved {
                let index = of.partition.partition as usize;
                assert!(self.owners[index] == of.from.index() && of.from != of.to);
                self.owners[index] = of.to.index();
                if plan.reason != Reason::Fold {
                    self.homes[index] = of.to.index();
                }
            }
            self.policy.finish(&plan, moved, failed);
            plan_count += 1;
        }
        plan_count
    }
}

#[test]
fn two_hot_partitions_are_apart_after_one_window() {
    let mut node = Node::new(&[100, 100], &[1, 1]);
    assert_eq!(node.run(WINDOW_SIZE, |_, _| 300), 1);
    assert_ne!(node.owners[0], node.owners[1]);
    assert_eq!(node.run(1000, |_, _| 300), 0);
}

#[test]
fn connections_and_the_work_of_shard_0_count() {
    assert_eq!(Node::new(&[550, 0], &[1, 1]).run(100, |_, _| 300), 0);
    let mut node = Node::new(&[600, 300, 50], &[0]);
    assert_eq!(node.run(100, |_, _| 300), 1);
    assert_eq!(node.owners, [2]);
}

#[test]
fn a_light_a_short_or_an_indivisible_load_causes_no_move() {
    let pair = || Node::new(&[0, 0], &[0, 0]);
    assert_eq!(pair().run(500, |_, _| 100), 0);
    assert_eq!(
        pair().run(500, |time, _| 450 * Load::from(time % 20 < 7)),
        0
    );
    assert_eq!(
        pair().run(500, |time, it| 900 * Load::from(time / 3 % 2 == it)),
        0
    );
    assert_eq!(Node::new(&[0, 0], &[0]).run(500, |_, _| 1000), 0);
}

#[test]
fn a_partition_whose_connections_follow_it_moves_once() {
    let mut node = Node::new(&[0; 8], &[0]);
    node.hidden = 700;
    assert_eq!(node.run(1000, |_, _| 200), 1);
}

#[test]
fn a_partition_that_fails_to_move_is_proposed_again_much_later() {
    let mut node = Node::new(&[600, 0], &[0]);
    node.do_moves_fail = true;
    assert_eq!(node.run(150, |_, _| 300), 1);
    assert_eq!(node.run(WINDOW_SIZE, |_, _| 300), 1);
}

#[test]
fn equal_partitions_spread_evenly() {
    let mut node = Node::new(&[0; 4], &[0; 8]);
    assert_eq!(node.run(200, |_, _| 120), 6);
    node.owners.sort_unstable();
    assert_eq!(node.owners, [0, 0, 1, 1, 2, 2, 3, 3]);
}

#[test]
fn moves_end_under_every_periodic_load() {
    let mut move_count = 0;
    for seed in 0..40 {
        let mut random = fastrand::Rng::with_seed(seed);
        let fixed = Vec::from_iter((0..random.usize(2..5)).map(|_| random.i64(0..300)));
        let owners = Vec::from_iter((0..random.usize(2..7)).map(|_| random.usize(..fixed.len())));
        let (phase_count, phase_length) = (random.usize(1..4), random.usize(1..40));
        let loads = Vec::from_iter((0..phase_count * owners.len()).map(|_| random.i64(-200..400)));
        let load = |time, it| {
            let index: usize = it * phase_count + time / phase_length % phase_count;
            loads[index].max(0)
        };
        let mut node = Node::new(&fixed, &owners);
        node.hidden = random.i64(0..200);
        move_count += node.run(1200, load);
        assert_eq!(node.run(360, load), 0, "seed {seed}");
    }
    assert!(move_count > 0);
}

#[test]
fn a_shard_with_hundreds_of_small_partitions_sheds_half_of_them_at_once() {
    let mut node = Node::new(&[0, 0], &[1; 300]);
    assert_eq!(node.run(3 * WINDOW_SIZE, |_, _| 3), 1);
    assert_eq!(node.owners.iter().sum::<usize>(), 150);
}

#[test]
fn a_light_topic_folds_with_its_idle_partitions_after_three_samples() {
    let (mut node, load) = (Node::wide(32, 64), |_, it| Load::from(it < 8_usize));
    assert_eq!((node.run(2, load), node.run(1, load)), (0, 1));
    assert_eq!(node.used_shards(), [1]);
    assert_eq!(node.run(30, load) + node.run(30, |_, _| 0), 0);
    assert!(!node.policy.wants_all_shards(Mode::Folding));
}

#[test]
fn bulk_heavy_and_idle_topics_and_those_of_small_brokers_stay_wide() {
    let mut bulk = Node::wide(32, 64);
    bulk.batch_size = 16_000;
    assert_eq!(bulk.run(20, |_, _| 1), 0);
    assert_eq!(Node::wide(8, 64).run(20, |_, _| 30), 0);
    assert_eq!(Node::wide(8, 64).run(20, |_, _| 0), 0);
    assert_eq!(Node::wide(2, 64).run(20, |_, _| 1), 0);
}

#[test]
fn topics_stay_whole_and_avoid_shards_with_other_work() {
    let mut node = Node::wide(16, 48);
    (node.topic_size, node.fixed[2]) = (16, 220);
    assert_eq!(node.run(30, |_, _| 15), 1);
    assert_eq!(node.owners, [[1; 16], [3; 16], [4; 16]].concat());
}

#[test]
fn partitions_fold_onto_shards_of_their_log_directory() {
    let mut node = Node::wide(32, 64);
    node.log_dir_count = 4;
    assert_eq!(node.run(20, |_, _| 1), 1);
    assert_eq!(node.used_shards(), [1, 8, 16, 24]);
}

#[test]
fn any_number_of_partitions_folds() {
    for (shard_count, used_count) in [(32, 10), (8, 4)] {
        let mut node = Node::wide(shard_count, 5000);
        assert_eq!(node.run(7, |_, it| Load::from(it < 100)), 1);
        assert_eq!(node.used_shards().len(), used_count);
    }
}

#[test]
fn the_number_of_shards_follows_the_load() {
    let mut node = Node::wide(32, 64);
    for (load, used_count) in [(4, 1), (30, 7), (22, 7), (8, 2), (2, 1)] {
        node.run(10, |_, _| load);
        assert_eq!(node.used_shards().len(), used_count);
        assert_eq!(node.run(30, |_, _| load), 0);
    }
}

#[test]
fn an_overload_large_batches_or_either_setting_returns_all_partitions_at_once() {
    let check = |load: Load, change: fn(&mut Node)| {
        let mut node = Node::wide(8, 16);
        assert_eq!(node.run(5, |_, _| 1), 1);
        change(&mut node);
        assert_eq!(node.run(1, |_, _| load), 1);
        assert_eq!(node.owners, Node::wide(8, 16).owners);
    };
    check(1, |it| it.overloaded = [ShardId(1)].into());
    check(1, |it| it.batch_size = 16_000);
    check(0, |it| it.mode = Mode::ReliefOnly);
    check(0, |it| it.mode = Mode::Off);
}

#[test]
fn folding_backs_off_under_recurring_bursts() {
    let load = |time: usize, _| if time % 30 == 29 { 90 } else { 1 };
    let mut node = Node::wide(4, 8);
    assert_eq!(node.run(900, load), 12);
    assert_eq!(node.run(900, load), 0);
}

#[test]
fn moves_end_within_15_samples_under_every_steady_load() {
    let mut plan_count = 0;
    for seed in 0..40 {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut node = Node::wide(random.usize(4..33), random.usize(2..100));
        (node.topic_size, node.log_dir_count) = (random.usize(1..50), random.usize(1..4));
        let load_max = random.i64(2..20);
        let loads = Vec::from_iter(node.owners.iter().map(|_| random.i64(0..load_max)));
        plan_count += node.run(15, |_, it| loads[it]);
        assert_eq!(node.run(25, |_, it| loads[it]), 0, "seed {seed}");
    }
    assert!(plan_count >= 20);
}
