//! Sticky assignment for unequal subscriptions.
//!
//! Balancing changes only how many partitions of each topic a member gets. Partitions are chosen
//! afterwards, so a member never exchanges one partition for another of the same topic.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::sticky::Owners;

/// The number of general passes that a group of any size may use.
const PASSES_MIN: usize = 8;
/// Smaller groups may use more passes, until these have visited this many partitions and shares.
const VISITS_MAX: usize = 1 << 19;

/// One subscriber's part of one topic.
struct Share {
    member: usize,
    /// The number of partitions that the member owned before.
    owned: usize,
    /// The number of partitions that it gets.
    count: usize,
}

/// The moves that a pass may make. Every move also narrows a difference of at least two.
#[derive(Clone, Copy)]
struct Moves {
    /// Whether a member may lose a partition that it owned before.
    revoke: bool,
    donor_load_above: usize,
    recipient_load_below: usize,
}

impl Moves {
    const ANY: Moves = Moves {
        revoke: true,
        donor_load_above: 0,
        recipient_load_below: usize::MAX,
    };
}

/// The number of partitions that each member gets of each topic.
pub(super) struct Shares {
    /// Each topic's shares, sorted by member.
    topics: Vec<Vec<Share>>,
    /// Each member's total over all topics.
    loads: Vec<usize>,
}

impl Shares {
    /// Keeps every claim and gives each free partition to its least loaded subscriber.
    pub(super) fn new(owners: &Owners, subscribers: &[Vec<usize>], member_count: usize) -> Shares {
        let mut loads = vec![0; member_count];
        let mut topics = Vec::with_capacity(owners.len());
        for (partitions, subscribers) in owners.iter().zip(subscribers) {
            let empty = |&member| Share {
                member,
                owned: 0,
                count: 0,
            };
            let mut shares: Vec<Share> = subscribers.iter().map(empty).collect();
            for &member in partitions.iter().flatten() {
                let share = share_of(&mut shares, member);
                share.owned += 1;
                share.count += 1;
                loads[member] += 1;
            }
            topics.push(shares);
        }
        // Topics with few subscribers go first, because they leave the least choice.
        let mut order: Vec<usize> = (0..topics.len()).collect();
        order.sort_by_key(|&topic| topics[topic].len());
        for topic in order {
            let shares = &mut topics[topic];
            let mut recipients = least_loaded_first(shares, &loads);
            for _ in owners[topic].iter().filter(|owner| owner.is_none()) {
                let mut least_loaded = recipients.peek_mut().expect("there is a subscriber");
                let Reverse((load, index)) = &mut *least_loaded;
                *load += 1;
                shares[*index].count += 1;
                loads[shares[*index].member] += 1;
            }
        }
        Shares { topics, loads }
    }

    /// Moves partitions to less loaded subscribers until no move helps or the passes are used up.
    ///
    /// A pass takes O(n log members) time, where n is the number of partitions plus the number of
    /// (member, topic) subscriptions. There are at most 4 + max([`PASSES_MIN`], [`VISITS_MAX`] / n)
    /// passes.
    pub(super) fn balance(&mut self) {
        let total: usize = self.loads.iter().sum();
        let (low, high) = (total / self.loads.len(), total.div_ceil(self.loads.len()));
        self.pass(Moves {
            revoke: false,
            ..Moves::ANY
        });
        // Moving towards the mean first keeps a member from giving up too much of one topic and
        // then being compensated with another member's partitions.
        for (donor_load_above, recipient_load_below) in [(high, low), (low, low), (high, high)] {
            self.pass(Moves {
                revoke: true,
                donor_load_above,
                recipient_load_below,
            });
        }
        let visits = total + self.topics.iter().map(Vec::len).sum::<usize>();
        for _ in 0..PASSES_MIN.max(VISITS_MAX / visits) {
            if !self.pass(Moves::ANY) {
                break;
            }
        }
    }

    /// Levels each topic once. Returns whether a partition moved.
    fn pass(&mut self, moves: Moves) -> bool {
        let mut moved = false;
        for shares in &mut self.topics {
            moved |= level(shares, &mut self.loads, moves);
        }
        moved
    }

    /// Changes `owners` to match the shares. Members keep their lowest partitions.
    pub(super) fn apply(self, owners: &mut Owners) {
        for (mut shares, partitions) in self.topics.into_iter().zip(owners) {
            for owner in partitions.iter_mut() {
                let Some(member) = *owner else { continue };
                match &mut share_of(&mut shares, member).count {
                    0 => *owner = None,
                    count => *count -= 1,
                }
            }
            let recipients =
                (shares.iter()).flat_map(|share| std::iter::repeat_n(share.member, share.count));
            let free = partitions.iter_mut().filter(|owner| owner.is_none());
            for (owner, member) in free.zip(recipients) {
                *owner = Some(member);
            }
        }
    }
}

fn share_of(shares: &mut [Share], member: usize) -> &mut Share {
    let index = shares.binary_search_by_key(&member, |share| share.member);
    &mut shares[index.expect("an owner is a subscriber")]
}

/// Builds a heap of `(load, index in shares)`.
fn least_loaded_first(shares: &[Share], loads: &[usize]) -> BinaryHeap<Reverse<(usize, usize)>> {
    (shares.iter().enumerate())
        .map(|(index, share)| Reverse((loads[share.member], index)))
        .collect()
}

/// Moves partitions of one topic from its most loaded holders to its least loaded subscribers.
/// Returns whether a partition moved.
///
/// The highest load only falls and the lowest only rises, so no member both gives and receives.
/// Its outdated entry in the other heap therefore cannot cause a move.
fn level(shares: &mut [Share], loads: &mut [usize], moves: Moves) -> bool {
    let can_give = |share: &Share| share.count > if moves.revoke { 0 } else { share.owned };
    let mut donors: BinaryHeap<(usize, usize)> = (shares.iter().enumerate())
        .filter(|(_, share)| can_give(share))
        .map(|(index, share)| (loads[share.member], index))
        .collect();
    let mut recipients = least_loaded_first(shares, loads);
    let mut moved = false;
    while let (Some((high, donor)), Some(Reverse((low, recipient)))) =
        (donors.pop(), recipients.pop())
    {
        if high < low + 2 || high <= moves.donor_load_above || low >= moves.recipient_load_below {
            break;
        }
        shares[donor].count -= 1;
        loads[shares[donor].member] -= 1;
        shares[recipient].count += 1;
        loads[shares[recipient].member] += 1;
        if can_give(&shares[donor]) {
            donors.push((high - 1, donor));
        }
        recipients.push(Reverse((low + 1, recipient)));
        moved = true;
    }
    moved
}
