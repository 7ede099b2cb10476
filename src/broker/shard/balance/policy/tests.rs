//! The policy against a model of a node.

use super::*;

struct Node {
    policy: Policy,
    owners: Vec<usize>,
    /// Each shard's connections and other work.
    fixed: Vec<Load>,
    /// The work that follows each busy partition without being reported as its own.
    hidden: Load,
    do_moves_fail: bool,
    time: usize,
}

impl Node {
    fn new(fixed: &[Load], owners: &[usize]) -> Node {
        Node {
            policy: Policy::new(fixed.len()),
            owners: owners.to_vec(),
            fixed: fixed.to_vec(),
            hidden: 0,
            do_moves_fail: false,
            time: 0,
        }
    }

    /// Takes samples with `load(time, partition)`, and returns the number of proposals.
    fn run(&mut self, count: usize, mut load: impl FnMut(usize, usize) -> Load) -> usize {
        let mut proposal_count = 0;
        for _ in 0..count {
            let mut loads = Vec::from_iter(self.fixed.iter().map(|&total| ShardLoad {
                total,
                ..ShardLoad::default()
            }));
            for (index, &owner) in self.owners.iter().enumerate() {
                let of = TopicIdPartition {
                    topic_id: Default::default(),
                    partition: index as i32,
                };
                let load = load(self.time, index);
                loads[owner].total += load + self.hidden * load.signum();
                if self.policy.wants_partitions(ShardId(owner as u16)) {
                    loads[owner].partitions.insert(of, load);
                }
            }
            self.time += 1;
            let Some(proposal) = self.policy.observe(loads) else {
                continue;
            };
            let owner = &mut self.owners[proposal.chosen.partition.partition as usize];
            assert_eq!(*owner, proposal.chosen.from.index());
            if !self.do_moves_fail {
                *owner = proposal.chosen.to.index();
            }
            self.policy.finish(proposal, !self.do_moves_fail);
            proposal_count += 1;
        }
        proposal_count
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
    assert_eq!(node.run(DEFERRED_SAMPLE_COUNT as usize, |_, _| 300), 1);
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
        let fixed = Vec::from_iter((0..random.usize(2..5)).map(|_| random.i32(0..300)));
        let owners = Vec::from_iter((0..random.usize(2..7)).map(|_| random.usize(..fixed.len())));
        let (phase_count, phase_length) = (random.usize(1..4), random.usize(1..40));
        let loads = Vec::from_iter((0..phase_count * owners.len()).map(|_| random.i32(-200..400)));
        let load = |time, it| {
            let index: usize = it * phase_count + time / phase_length % phase_count;
            loads[index].max(0)
        };
        let mut node = Node::new(&fixed, &owners);
        node.hidden = random.i32(0..200);
        move_count += node.run(1200, load);
        assert_eq!(node.run(360, load), 0, "seed {seed}");
    }
    assert!(move_count > 0);
}
