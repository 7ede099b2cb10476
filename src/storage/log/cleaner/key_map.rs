//! The latest offset of each key, in bounded memory.
//!
//! A key is represented by 128 bits of SipHash-2-4 under secret keys that change with every pass,
//! so producers cannot construct collisions. For a billion keys the chance of one is below 1e-20.
//!
//! The map consists of many small open-addressing tables that grow separately. Memory is allocated
//! as keys arrive, and no single rehash holds up the shard.

#![allow(
    deprecated,
    reason = "SipHasher is the standard library's only hasher that takes a key"
)]

use std::hash::{Hasher, SipHasher};

use ringlog_protocol::types::Offset;

use super::resources::PassShare;

/// The size that a table grows to, unless the budget would need more than [`TABLE_COUNT_MAX`].
const TABLE_SIZE: usize = 128 << 10;
const TABLE_COUNT_MAX: usize = 1 << 16;

/// A table's first slots. The first table gets them even if the budget is smaller, so that every
/// pass makes progress.
const SLOT_COUNT_MIN: usize = 8;

/// A table grows when this many tenths of its slots are used.
const LOAD_TENTHS: usize = 9;

type KeyHash = [u64; 2];

#[derive(Clone, Copy)]
struct Slot {
    hash: KeyHash,
    /// Negative in a free slot.
    offset: Offset,
}

const FREE: Slot = Slot {
    hash: [0; 2],
    offset: -1,
};

#[derive(Clone, Default)]
struct Table {
    slots: Vec<Slot>,
    used_count: usize,
}

impl Table {
    /// Returns the index of the slot with this hash, or of the free slot where it belongs.
    fn find(&self, hash: KeyHash) -> Option<usize> {
        let start = hash[1].checked_rem(self.slots.len() as u64)? as usize;
        let mut indexes = (start..self.slots.len()).chain(0..start);
        indexes.find(|&index| self.slots[index].offset < 0 || self.slots[index].hash == hash)
    }

    fn is_full(&self) -> bool {
        (self.used_count + 1) * 10 > self.slots.len() * LOAD_TENTHS
    }

    fn put(&mut self, slot: Slot) {
        let index = self.find(slot.hash).expect("a table has a free slot");
        self.slots[index] = slot;
    }

    fn grow_to(&mut self, slot_count: usize) {
        let old = std::mem::replace(&mut self.slots, vec![FREE; slot_count]);
        for slot in old.into_iter().filter(|slot| slot.offset >= 0) {
            self.put(slot);
        }
    }
}

pub(super) struct KeyMap {
    secrets: [[u64; 2]; 2],
    tables: Vec<Table>,
    /// Per table.
    slot_count_max: usize,
    is_empty: bool,
    pub(super) share: PassShare,
}

impl KeyMap {
    /// Creates an empty map. The `secrets` must be random.
    pub(super) fn new(share: PassShare, secrets: [[u64; 2]; 2]) -> KeyMap {
        let table_count = (share.size_max() / TABLE_SIZE).clamp(1, TABLE_COUNT_MAX);
        let slot_count_max = share.size_max() / table_count / size_of::<Slot>();
        KeyMap {
            secrets,
            tables: vec![Table::default(); table_count],
            slot_count_max: slot_count_max.max(SLOT_COUNT_MIN),
            is_empty: true,
            share,
        }
    }

    /// Returns the key's hash and the index of its table.
    fn locate(&self, key: &[u8]) -> (KeyHash, usize) {
        let hash = self.secrets.map(|[first, second]| {
            let mut hasher = SipHasher::new_with_keys(first, second);
            hasher.write(key);
            hasher.finish()
        });
        (hash, (hash[0] % self.tables.len() as u64) as usize)
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<Offset> {
        let (hash, table) = self.locate(key);
        let table = &self.tables[table];
        Some(table.slots[table.find(hash)?].offset).filter(|&offset| offset >= 0)
    }

    /// Sets the key's offset. Returns `false` if the key is new and the map is full.
    pub(super) fn insert(&mut self, key: &[u8], offset: Offset) -> bool {
        let (hash, table) = self.locate(key);
        let table = &mut self.tables[table];
        if let Some(index) = table.find(hash)
            && table.slots[index].offset >= 0
        {
            table.slots[index].offset = offset;
            return true;
        }
        if table.is_full() {
            let slot_count = (2 * table.slots.len()).clamp(SLOT_COUNT_MIN, self.slot_count_max);
            let added_size = (slot_count - table.slots.len()) * size_of::<Slot>();
            if added_size == 0 || !(self.share.reserve(added_size) || self.is_empty) {
                return false;
            }
            table.grow_to(slot_count);
        }
        table.put(Slot { hash, offset });
        table.used_count += 1;
        self.is_empty = false;
        true
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;
    use proptest::test_runner::{Config, RngSeed};

    use super::super::CleanerResources;
    use super::*;

    fn map(size: usize) -> KeyMap {
        KeyMap::new(
            CleanerResources::new(1).begin_pass(size, None),
            [[1, 2], [3, 4]],
        )
    }

    fn allocated_size(map: &KeyMap) -> usize {
        let slot_counts = map.tables.iter().map(|table| table.slots.len());
        slot_counts.sum::<usize>() * size_of::<Slot>()
    }

    #[test]
    fn memory_grows_with_the_keys_up_to_the_budget() {
        let mut large = map(128 << 20);
        assert!((0..100i64).all(|key| large.insert(&key.to_be_bytes(), key)));
        assert!(allocated_size(&large) < 32 << 10);
        let mut small = map(1 << 20);
        let count = (0..i64::MAX).take_while(|key| small.insert(&key.to_be_bytes(), *key));
        let count = count.count();
        assert!(allocated_size(&small) <= 1 << 20);
        assert!(count > (1 << 20) / 30, "{count} keys");
        assert!(small.insert(&0i64.to_be_bytes(), 7), "known keys still fit");
    }

    proptest! {
        #![proptest_config(Config { rng_seed: RngSeed::Fixed(34), ..Config::default() })]

        #[test]
        fn the_map_holds_exactly_what_it_accepted(
            keys in prop::collection::vec(prop::collection::vec(0..4u8, 0..5), 1..300),
            size in 0..6000usize,
        ) {
            let (mut map, mut model) = (map(size), BTreeMap::new());
            for (offset, key) in (0..).zip(&keys) {
                if map.insert(key, offset) {
                    model.insert(key, offset);
                } else {
                    prop_assert!(offset > 0 && !model.contains_key(key));
                }
            }
            for key in &keys {
                prop_assert_eq!(map.get(key), model.get(key).copied());
            }
        }
    }
}
