//! A file's units, by index.

use std::ops::Range;

/// A map for dense keys that start at 0.
pub(super) struct Units<T> {
    slots: Vec<Option<T>>,
    count: u64,
}

impl<T> Default for Units<T> {
    fn default() -> Self {
        Units {
            slots: Vec::new(),
            count: 0,
        }
    }
}

impl<T> Units<T> {
    pub(super) fn count(&self) -> u64 {
        self.count
    }

    /// Counts the units that exist in this range.
    pub(super) fn count_in(&self, indexes: Range<u64>) -> u64 {
        let slots = self.slots.iter().take(indexes.end as usize);
        slots.skip(indexes.start as usize).flatten().count() as u64
    }

    pub(super) fn get(&self, index: u64) -> Option<&T> {
        self.slots.get(index as usize)?.as_ref()
    }

    pub(super) fn get_mut(&mut self, index: u64) -> Option<&mut T> {
        self.slots.get_mut(index as usize)?.as_mut()
    }

    pub(super) fn get_or_insert_with(&mut self, index: u64, new: impl FnOnce() -> T) -> &mut T {
        let index = index as usize;
        if index >= self.slots.len() {
            self.slots.resize_with(index + 1, || None);
        }
        self.count += u64::from(self.slots[index].is_none());
        self.slots[index].get_or_insert_with(new)
    }

    pub(super) fn insert(&mut self, index: u64, unit: T) {
        self.remove(index);
        self.get_or_insert_with(index, || unit);
    }

    pub(super) fn remove(&mut self, index: u64) -> Option<T> {
        let unit = self.slots.get_mut(index as usize)?.take()?;
        self.count -= 1;
        Some(unit)
    }

    /// Removes all units from `first` on.
    pub(super) fn split_off(&mut self, first: u64) -> impl Iterator<Item = (u64, T)> {
        self.count -= self.count_in(first..u64::MAX);
        let slots = self.slots.drain(self.slots.len().min(first as usize)..);
        (first..)
            .zip(slots)
            .filter_map(|(index, slot)| Some((index, slot?)))
    }

    pub(super) fn retain(&mut self, mut keeps: impl FnMut(&T) -> bool) {
        for slot in &mut self.slots {
            self.count -= u64::from(slot.take_if(|unit| !keeps(unit)).is_some());
        }
    }

    pub(super) fn indexes(&self) -> impl Iterator<Item = u64> {
        (0..self.slots.len() as u64).filter(|index| self.get(*index).is_some())
    }

    pub(super) fn values_mut(&mut self) -> impl Iterator<Item = &mut T> {
        self.slots.iter_mut().flatten()
    }
}
