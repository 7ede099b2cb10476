//! A map of limited size that evicts its oldest entries.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

const ENTRIES_MAX: usize = 1000;
const SIZE_MAX: usize = 8 << 20;

pub(super) struct Cache<K, V>(Mutex<BTreeMap<K, Entry<V>>>);

struct Entry<V> {
    value: V,
    size: usize,
    inserted: Instant,
}

impl<K, V> Default for Cache<K, V> {
    fn default() -> Cache<K, V> {
        Cache(Mutex::default())
    }
}

impl<K: Ord, V: Clone> Cache<K, V> {
    pub(super) fn get(&self, key: &K) -> Option<V> {
        let entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        entries.get(key).map(|it| it.value.clone())
    }

    pub(super) fn get_recent(&self, key: &K, age_max: Duration) -> Option<V> {
        let entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let entry = entries.get(key)?;
        (entry.inserted.elapsed() < age_max).then(|| entry.value.clone())
    }

    pub(super) fn insert(&self, key: K, value: V, size: usize) {
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let inserted = Instant::now();
        entries.insert(
            key,
            Entry {
                value,
                size,
                inserted,
            },
        );
        while entries.len() > ENTRIES_MAX
            || entries.values().map(|it| it.size).sum::<usize>() > SIZE_MAX
        {
            let oldest = entries.values().map(|it| it.inserted).min();
            entries.retain(|_, it| Some(it.inserted) != oldest);
        }
    }
}
