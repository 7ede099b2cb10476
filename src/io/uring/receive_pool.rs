//! A shard's memory for large requests, in huge pages.
//!
//! Batches are written to the disk from here. In a huge page, each is one segment for the kernel to
//! pin and for the device to read. The budgets of requests and of the tail cache limit the pool.
//!
//! The first touch of a huge page can take milliseconds on a virtual machine. That would set a
//! light load's p99, so only heavy loads make the pool grow.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroUsize;
use std::ops::Range;
use std::ptr::{NonNull, with_exposed_provenance_mut};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use nix::sys::mman::{MmapAdvise, madvise, munmap};
use ringlog_protocol::types::Monotonic;

use super::handle::Handle;
use super::memory::{HUGE_PAGE_SIZE, map_huge_pages};
use super::wakes::locked;
use crate::WRITE_UNIT;

/// The pool grows by this much address space. Only the huge pages that were used are resident.
const AREA_SIZE: usize = 16 << 20;

/// With space to align an area, which also keeps two areas from touching.
const MAPPING_SIZE: NonZeroUsize = NonZeroUsize::new(AREA_SIZE + HUGE_PAGE_SIZE).unwrap();

/// Larger buffers could leave too much of an area unused.
const SIZE_MAX: usize = AREA_SIZE / 4;

/// Free memory returns to the system after the load has been lower for this long.
const TRIM_INTERVAL: Duration = Duration::from_secs(4);

/// The load is measured over this many bytes, so that a few batches in a row are no heavy load.
const SAMPLE_SIZE: usize = 4 << 20;

/// The rate at which a shard asks for large buffers, in bytes per second.
#[derive(Default)]
struct Demand {
    rate: u64,
    sample_start: Monotonic,
    sample_size: usize,
}

impl Demand {
    fn add(&mut self, size: usize, now: Monotonic) {
        self.sample_size += size;
        if self.sample_size >= SAMPLE_SIZE {
            let seconds = now.since(self.sample_start).as_secs_f64();
            self.rate = (self.sample_size as f64 / seconds) as u64;
            (self.sample_start, self.sample_size) = (now, 0);
        }
    }
}

#[derive(Default)]
pub(super) struct ReceivePool {
    mappings: Vec<usize>,
    /// The starts and ends of the free ranges, of which no two touch.
    free: BTreeMap<usize, usize>,
    /// The same ranges by size and start.
    by_size: BTreeSet<(usize, usize)>,
    used_size: usize,
    /// The peak of `used_size` since the last check.
    recent_peak: usize,
    /// Its peak since memory was last returned. A task checks the pool unless this is 0.
    peak: usize,
    demand: Demand,
    /// The demand from which the pool may exceed `peak`.
    growth_rate_min: u64,
    taken_total: u64,
}

/// Whole units of a pool. Any thread may drop them.
pub(crate) struct PooledMemory {
    pool: Arc<Mutex<ReceivePool>>,
    range: Range<usize>,
}

impl Handle {
    pub(crate) fn use_huge_pages_from(&self, rate: u64) {
        locked(self.receive_pool()).growth_rate_min = rate;
    }

    pub(crate) fn huge_page_bytes(&self) -> u64 {
        locked(self.receive_pool()).taken_total
    }

    /// Returns `None` if `size` is too large for the pool, or the pool cannot grow.
    pub(crate) fn take_receive_memory(&self, size: usize) -> Option<PooledMemory> {
        let pool = Arc::clone(self.receive_pool());
        let mut state = locked(&pool);
        let is_checked = state.peak > 0;
        state.demand.add(size, self.recent());
        let range = state.take(size.next_multiple_of(WRITE_UNIT))?;
        drop(state);
        if !is_checked {
            let handle = self.clone();
            self.spawn(Box::pin(async move {
                while locked(handle.receive_pool()).trim() {
                    handle.sleep(TRIM_INTERVAL).await;
                }
            }));
        }
        Some(PooledMemory { pool, range })
    }
}

impl ReceivePool {
    /// Takes the start of the smallest free range that is large enough.
    fn take(&mut self, size: usize) -> Option<Range<usize>> {
        if !(WRITE_UNIT..=SIZE_MAX).contains(&size) {
            return None;
        }
        if self.used_size + size > self.peak && self.demand.rate < self.growth_rate_min {
            return None;
        }
        if self.by_size.last().is_none_or(|it| it.0 < size) {
            let mapping = map_huge_pages(MAPPING_SIZE)?.as_ptr().expose_provenance();
            self.mappings.push(mapping);
            let start = mapping.next_multiple_of(HUGE_PAGE_SIZE);
            self.insert(start..start + AREA_SIZE);
        }
        let &(_, start) = self.by_size.range((size, 0)..).next()?;
        let end = self.remove(start).expect("both maps have each range");
        self.insert(start + size..end);
        self.used_size += size;
        self.taken_total += size as u64;
        self.recent_peak = self.recent_peak.max(self.used_size);
        self.peak = self.peak.max(self.used_size);
        Some(start..start + size)
    }

    fn release(&mut self, mut range: Range<usize>) {
        self.used_size -= range.len();
        if let Some((&start, &end)) = self.free.range(..range.end).next_back() {
            assert!(end <= range.start, "memory is released once");
            if end == range.start {
                self.remove(start);
                range.start = start;
            }
        }
        range.end = self.remove(range.end).unwrap_or(range.end);
        self.insert(range);
    }

    fn insert(&mut self, range: Range<usize>) {
        if !range.is_empty() {
            self.free.insert(range.start, range.end);
            self.by_size.insert((range.len(), range.start));
        }
    }

    /// Removes the free range that begins at `start`, and returns its end.
    fn remove(&mut self, start: usize) -> Option<usize> {
        let end = self.free.remove(&start)?;
        self.by_size.remove(&(end - start, start));
        Some(end)
    }

    /// Discards the free huge pages if a quarter of the memory was not needed since the last call.
    /// Returns whether any is still resident.
    fn trim(&mut self) -> bool {
        if std::mem::replace(&mut self.recent_peak, self.used_size) <= self.peak / 4 * 3 {
            self.peak = self.used_size;
            for &(size, start) in self.by_size.range((HUGE_PAGE_SIZE, 0)..) {
                let first = start.next_multiple_of(HUGE_PAGE_SIZE);
                let size = (start + size - first) / HUGE_PAGE_SIZE * HUGE_PAGE_SIZE;
                // SAFETY: the range is free, and stays mapped. A failure only keeps it resident.
                let _ = unsafe { madvise(pointer(first), size, MmapAdvise::MADV_DONTNEED) };
            }
        }
        self.peak > 0
    }
}

fn pointer<T>(address: usize) -> NonNull<T> {
    NonNull::new(with_exposed_provenance_mut(address)).expect("the address is mapped")
}

impl Drop for ReceivePool {
    fn drop(&mut self) {
        for &mapping in &self.mappings {
            // SAFETY: memory in use keeps the pool, so none is left.
            let _ = unsafe { munmap(pointer(mapping), MAPPING_SIZE.get()) };
        }
    }
}

impl PooledMemory {
    pub(crate) fn as_slice(&self) -> &[u8] {
        // SAFETY: only this value has the range, and mapped memory is initialised.
        unsafe { std::slice::from_raw_parts(pointer(self.range.start).as_ptr(), self.range.len()) }
    }

    pub(crate) fn as_mut_slice(&mut self) -> &mut [u8] {
        let start = pointer(self.range.start).as_ptr();
        // SAFETY: as above.
        unsafe { std::slice::from_raw_parts_mut(start, self.range.len()) }
    }
}

impl Drop for PooledMemory {
    fn drop(&mut self) {
        locked(&self.pool).release(self.range.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_never_overlap_waste_little_and_merge_again() {
        let mut random = fastrand::Rng::with_seed(1);
        for (units, disorder) in [(33..=34, 1), (257..=258, 8), (16..=300, 200)] {
            let (mut pool, mut taken) = (ReceivePool::default(), Vec::<Range<usize>>::new());
            for _ in 0..3000 {
                let new = pool.take(random.usize(units.clone()) * WRITE_UNIT).unwrap();
                assert!(
                    taken
                        .iter()
                        .all(|it| it.end <= new.start || it.start >= new.end)
                );
                taken.push(new);
                if taken.len() > 200 {
                    pool.release(taken.remove(random.usize(..disorder)));
                }
            }
            assert!((pool.mappings.len() - 1) * AREA_SIZE <= pool.peak / 4 * 5);
            taken.into_iter().for_each(|it| pool.release(it));
            assert_eq!((pool.used_size, pool.free.len()), (0, pool.mappings.len()));
            assert_eq!(pool.take(SIZE_MAX + WRITE_UNIT), None);
        }
    }

    #[test]
    fn only_a_heavy_load_makes_the_pool_grow_but_any_reuses_it() {
        let (mut pool, mut now) = (ReceivePool::default(), Monotonic(0));
        pool.growth_rate_min = 40 << 20;
        // A sample has four buffers, and its rate applies from the last of them.
        for (gap_ms, expected) in [(50, 0), (26, 0), (24, 17), (50, 17), (0, 20)] {
            let take = |_| {
                now = now + Duration::from_millis(gap_ms);
                pool.demand.add(1 << 20, now);
                pool.take(1 << 20)
            };
            let taken: Vec<_> = (0..20).filter_map(take).collect();
            assert_eq!(taken.len(), expected, "{gap_ms}");
            taken.into_iter().for_each(|it| pool.release(it));
        }
    }

    #[test]
    fn only_memory_that_stays_free_is_discarded() {
        let pool = Arc::<Mutex<ReceivePool>>::default();
        let take = |size| PooledMemory {
            range: locked(&pool).take(size).unwrap(),
            pool: Arc::clone(&pool),
        };
        let mut taken = [WRITE_UNIT, SIZE_MAX, WRITE_UNIT].map(take);
        taken.iter_mut().for_each(|it| it.as_mut_slice().fill(7));
        let [before, between, after] = taken;
        drop(between);
        for (check_count, expected) in [(1, 7), (2, 0)] {
            assert!((0..check_count).all(|_| locked(&pool).trim()));
            assert_eq!(take(SIZE_MAX).as_slice()[HUGE_PAGE_SIZE], expected);
        }
        assert_eq!(
            [before, after].map(|it| it.as_slice() == [7; WRITE_UNIT]),
            [true; 2]
        );
        assert_eq!([(); 2].map(|()| locked(&pool).trim()), [true, false]);
    }
}
