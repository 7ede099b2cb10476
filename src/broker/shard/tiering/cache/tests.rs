//! How shards share the memory of remote reads.

use ringlog_storage::remote::Term;

use super::*;

const BLOCK_SIZE: usize = 4 << 20;
const START: Monotonic = Monotonic(0);

fn shards() -> [ReadCache; 16] {
    let node = ReadMemory::new(128 << 20);
    std::array::from_fn(|_| ReadCache::new(node.clone(), 16))
}

fn load(cache: &ReadCache, offset: Offset, is_awaited: bool, time: Duration) {
    cache.reserve((0, offset), offset + 1, true, START);
    if is_awaited {
        cache.awaited((0, offset));
    }
    let downloaded = Downloaded {
        bytes: Bytes::new(),
        ends: Vec::new(),
        aborted: Vec::new(),
        _memory: cache.memory().try_acquire(BLOCK_SIZE).unwrap(),
    };
    cache.complete(
        (0, offset),
        Content::Ready(Rc::new(downloaded)),
        START + time,
    );
}

/// Reads ahead until that is denied. Returns the number of blocks.
fn fill(cache: &ReadCache) -> usize {
    let admitted = (0..WINDOW_MAX).take_while(|&it| cache.admits_ahead(it, BLOCK_SIZE));
    admitted
        .inspect(|&it| load(cache, it as Offset, true, Duration::ZERO))
        .count()
}

#[test]
fn one_shard_uses_the_memory_of_the_node_until_its_reader_stops() {
    let [first, second, ..] = shards();
    assert_eq!((fill(&first), first.share()), (21, 84 << 20));
    assert_eq!((fill(&second), first.share()), (3, 42 << 20));
    first.expire(START + CONTENDED_UNUSED_MAX);
    assert_eq!(
        (second.node.used_size(), second.share()),
        (3 * BLOCK_SIZE, 84 << 20)
    );
}

#[test]
fn finished_blocks_leave_half_of_the_memory_to_other_shards() {
    let [first, second, ..] = shards();
    (0..fill(&first)).for_each(|it| first.used((0, it as Offset), Usage::Finished, START));
    assert_eq!(second.memory().available(), 56 << 20);
}

#[test]
fn only_a_reader_that_waits_for_quick_downloads_widens_its_window() {
    let [cache, ..] = shards();
    load(&cache, 0, false, Duration::ZERO);
    load(&cache, 1, true, WIDENING_TIME_MAX);
    assert_eq!(cache.window(0), WINDOW_MIN);
    load(&cache, 2, true, Duration::from_millis(100));
    assert_eq!(cache.window(0), 2 * WINDOW_MIN);
}

#[test]
fn a_widened_window_prefetches_each_index_once() {
    let [cache, ..] = shards();
    let requested_from = |first: Offset| {
        let offsets = (first..).take(PREFETCHED_COUNT_MAX);
        Vec::from_iter(offsets.filter(|&base_offset| {
            let id = SegmentId {
                base_offset,
                term: Term::default(),
                number: 0,
            };
            cache.begin_prefetch((0, id))
        }))
    };
    load(&cache, 0, false, Duration::ZERO);
    assert!(requested_from(0).is_empty());
    load(&cache, 1, true, Duration::ZERO);
    assert_eq!(requested_from(0).len(), PREFETCHED_COUNT_MAX);
    assert!(requested_from(0).is_empty());
    assert_eq!(requested_from(1), [PREFETCHED_COUNT_MAX as Offset]);
}
