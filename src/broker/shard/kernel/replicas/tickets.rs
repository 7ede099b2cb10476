//! A table whose indexes are the tickets of the batches in a leader's queue.

use ringlog_state::partition::Ticket;

/// Reuses the ticket of a removed value, so its size is the largest number of batches that have
/// waited at one time. The request memory bounds that number.
pub(super) struct Tickets<T> {
    slots: Vec<Slot<T>>,
    /// The start of the list of free slots, which ends with `slots.len()`.
    first_free: usize,
    count: usize,
}

enum Slot<T> {
    Used(T),
    Free { next: usize },
}

impl<T> Default for Tickets<T> {
    fn default() -> Self {
        Tickets {
            slots: Vec::new(),
            first_free: 0,
            count: 0,
        }
    }
}

impl<T> Tickets<T> {
    pub(super) fn count(&self) -> usize {
        self.count
    }

    pub(super) fn insert(&mut self, value: T) -> Ticket {
        let index = self.first_free;
        if index == self.slots.len() {
            self.slots.push(Slot::Free { next: index + 1 });
        }
        let Slot::Free { next } = std::mem::replace(&mut self.slots[index], Slot::Used(value))
        else {
            unreachable!("ticket {index} is in use");
        };
        self.first_free = next;
        self.count += 1;
        index as Ticket
    }

    pub(super) fn get(&self, ticket: Ticket) -> &T {
        match &self.slots[ticket as usize] {
            Slot::Used(value) => value,
            Slot::Free { .. } => unreachable!("ticket {ticket} has completed"),
        }
    }

    pub(super) fn remove(&mut self, ticket: Ticket) -> T {
        let next = std::mem::replace(&mut self.first_free, ticket as usize);
        let slot = &mut self.slots[ticket as usize];
        let Slot::Used(value) = std::mem::replace(slot, Slot::Free { next }) else {
            unreachable!("ticket {ticket} has completed");
        };
        self.count -= 1;
        value
    }

    /// Prefetches the slot of the next [`Tickets::insert`].
    pub(super) fn prefetch(&self) {
        ringlog_protocol::types::prefetch(self.slots.as_ptr().wrapping_add(self.first_free));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_keep_their_tickets_and_free_slots_are_reused() {
        let mut random = fastrand::Rng::with_seed(1);
        let (mut tickets, mut count_max) = (Tickets::<u32>::default(), 0);
        let mut model: Vec<(Ticket, u32)> = Vec::new();
        for value in 0..2000 {
            if model.is_empty() || random.bool() {
                model.push((tickets.insert(value), value));
            } else {
                let (ticket, value) = model.swap_remove(random.usize(..model.len()));
                assert_eq!(tickets.remove(ticket), value);
            }
            count_max = model.len().max(count_max);
            assert!(model.iter().all(|it| *tickets.get(it.0) == it.1));
            assert_eq!(
                (tickets.count(), tickets.slots.len()),
                (model.len(), count_max)
            );
        }
    }
}
