//! Chooses preferred leaders by reordering replicas, which copies no data. Brokers are indexes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

/// For each broker and each of its followers, the partitions that the follower could lead instead.
type Handovers = Vec<BTreeMap<usize, BTreeSet<usize>>>;

/// Makes the brokers' leader counts as even as the replicas allow.
pub(super) fn balance(replicas: &mut [Vec<usize>], topics: &[Range<usize>], broker_count: usize) {
    let mut counts = count(replicas, broker_count);
    // Even out each topic first. Otherwise the first topics would absorb all changes.
    for topic in topics {
        let mut of_topic = count(&replicas[topic.clone()], broker_count);
        for replicas in &mut replicas[topic.clone()] {
            let Some(&old) = replicas.first() else {
                continue;
            };
            let better = replicas.iter().copied();
            let better = better.filter(|&new| {
                counts[new] + 2 <= counts[old] && of_topic[new] + 2 <= of_topic[old]
            });
            if let Some(new) = better.min_by_key(|&new| (of_topic[new], counts[new])) {
                promote(replicas, new);
                for counts in [&mut counts, &mut of_topic] {
                    counts[old] -= 1;
                    counts[new] += 1;
                }
            }
        }
    }
    let mut handovers: Handovers = vec![BTreeMap::new(); broker_count];
    for (partition, replicas) in replicas.iter().enumerate() {
        link(&mut handovers, partition, replicas);
    }
    // A broker that cannot shed a leadership now cannot after those with fewer have shed theirs.
    let mut open: BTreeSet<usize> = (0..broker_count).collect();
    while let Some(&busiest) = open.iter().max_by_key(|&&broker| counts[broker]) {
        let Some(chain) = find_chain(&handovers, &counts, busiest) else {
            open.remove(&busiest);
            continue;
        };
        for (partition, new) in chain {
            let replicas = &mut replicas[partition];
            counts[replicas[0]] -= 1;
            counts[new] += 1;
            for follower in &replicas[1..] {
                let partitions = handovers[replicas[0]].entry(*follower).or_default();
                partitions.remove(&partition);
            }
            promote(replicas, new);
            link(&mut handovers, partition, replicas);
        }
    }
}

/// Gives each partition that has lost its preferred leader the replica that leads the fewest.
pub(super) fn replace(
    replicas: &mut [Vec<usize>],
    has_lost: impl Fn(usize) -> bool,
    can_lead: &[bool],
) {
    let mut counts = vec![0_usize; can_lead.len()];
    let (lost, kept): (Vec<usize>, Vec<usize>) = (0..replicas.len()).partition(|&it| has_lost(it));
    for leader in kept.into_iter().filter_map(|it| replicas[it].first()) {
        counts[*leader] += 1;
    }
    for partition in lost {
        let candidates = replicas[partition].iter().copied();
        if let Some(new) = candidates.min_by_key(|&new| (!can_lead[new], counts[new])) {
            promote(&mut replicas[partition], new);
            counts[new] += 1;
        }
    }
}

fn count(replicas: &[Vec<usize>], broker_count: usize) -> Vec<usize> {
    let mut counts = vec![0; broker_count];
    for leader in replicas.iter().filter_map(|replicas| replicas.first()) {
        counts[*leader] += 1;
    }
    counts
}

fn promote(replicas: &mut [usize], leader: usize) {
    let position = replicas.iter().position(|&it| it == leader);
    replicas[..=position.expect("the leader is a replica")].rotate_right(1);
}

fn link(handovers: &mut Handovers, partition: usize, replicas: &[usize]) {
    for &follower in replicas.iter().skip(1) {
        let partitions = handovers[replicas[0]].entry(follower).or_default();
        partitions.insert(partition);
    }
}

/// Finds a shortest chain of handovers from `start` to a broker that leads at least two partitions
/// fewer. Returns each partition with its new leader. The brokers in between keep their counts.
fn find_chain(
    handovers: &Handovers,
    counts: &[usize],
    start: usize,
) -> Option<Vec<(usize, usize)>> {
    let mut reached_by: BTreeMap<usize, (usize, usize)> = BTreeMap::new();
    let mut queue = VecDeque::from([start]);
    while let Some(from) = queue.pop_front() {
        for (&to, partitions) in &handovers[from] {
            if let Some(&partition) = partitions.first()
                && to != start
                && !reached_by.contains_key(&to)
            {
                reached_by.insert(to, (from, partition));
                queue.push_back(to);
            }
        }
        let idlest = reached_by.keys().copied().min_by_key(|&it| counts[it]);
        if let Some(mut end) = idlest.filter(|&it| counts[it] + 2 <= counts[start]) {
            let mut chain = Vec::new();
            while let Some(&(from, partition)) = reached_by.get(&end) {
                chain.push((partition, end));
                end = from;
            }
            return Some(chain);
        }
    }
    None
}
