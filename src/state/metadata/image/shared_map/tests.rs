//! Compares the map with the standard library's, and counts what a change copies.

use std::cell::Cell;
use std::collections::BTreeMap;

use super::*;

#[test]
fn a_map_and_its_clones_behave_like_separate_maps() {
    for seed in 0..8 {
        let mut random = fastrand::Rng::with_seed(seed);
        let (mut map, mut model) = (SharedMap::default(), BTreeMap::new());
        // The map grows to three levels, and then loses its keys from one end or at random.
        for round in 0..60 {
            let (old_map, old_model) = (map.clone(), model.clone());
            for _ in 0..random.usize(..if round < 30 { 200 } else { 400 }) {
                let (mut key, value) = (random.u16(..3_000), random.u8(..3));
                if random.u8(..10) < if round < 30 { 9 } else { 1 } {
                    map.insert(key, value);
                    model.insert(key, value);
                    continue;
                }
                if round >= 30 {
                    let from = if seed % 2 == 0 { 0 } else { key };
                    key = model.range(from..).next().map_or(key, |it| *it.0);
                }
                assert_eq!(map.remove(&key), model.remove(&key), "seed {seed}");
            }
            assert!(map.iter().eq(&model) && old_map.iter().eq(&old_model));
            assert!(model.iter().all(|(key, it)| map.get(key) == Some(it)));
            assert_eq!(map.len(), model.len());
            assert_eq!(map == old_map, model == old_model);
            let changed = (0..3_000).filter(|it| model.get(it) != old_model.get(it));
            assert_eq!(old_map.changed_keys(&map, u8::eq), Vec::from_iter(changed));
        }
    }
}

#[test]
fn a_change_copies_and_compares_one_leaf() {
    let value = Arc::new(());
    let mut old = SharedMap::default();
    for key in 0..10_000 {
        old.insert(2 * key, Arc::clone(&value));
    }
    let mut new = old.clone();
    new.insert(777, Arc::new(()));
    let copied_count = Arc::strong_count(&value) - 1 - old.len();
    assert!(copied_count <= NODE_LENGTH_MAX, "{copied_count}");
    let compared_count = Cell::new(0);
    let is_equal = |a: &Arc<()>, b: &Arc<()>| {
        compared_count.update(|it| it + 1);
        Arc::ptr_eq(a, b)
    };
    assert_eq!(old.changed_keys(&new, is_equal), [777]);
    assert!(compared_count.get() <= NODE_LENGTH_MAX);
}
