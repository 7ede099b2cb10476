//! An ordered map whose clones share their nodes, so that a change to one image copies only the
//! path to the changed entry.
//!
//! It is a B+ tree. Nodes are removed when they are empty but never merged, so the height follows
//! the logarithm of the number of insertions.

use std::borrow::Borrow;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::{fmt, slice};

/// The entries or children of one node.
const NODE_LENGTH_MAX: usize = 32;

#[derive(Clone)]
pub(super) struct SharedMap<K, V> {
    root: Arc<Node<K, V>>,
    len: usize,
}

/// A subtree and the lower bound of its keys. The first child of a branch has no valid bound.
type Child<K, V> = (K, Arc<Node<K, V>>);

/// **Invariant:** only a leaf that is the root may be empty.
#[derive(Clone)]
enum Node<K, V> {
    Leaf(Vec<(K, V)>),
    Branch(Vec<Child<K, V>>),
}

impl<K, V> Default for SharedMap<K, V> {
    fn default() -> Self {
        SharedMap {
            root: Arc::new(Node::Leaf(Vec::new())),
            len: 0,
        }
    }
}

impl<K, V> SharedMap<K, V> {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Returns the entries in the order of their keys.
    pub(super) fn iter(&self) -> Iter<'_, K, V> {
        let mut iter = Iter {
            branches: Vec::new(),
            leaf: [].iter(),
            left_count: self.len,
        };
        iter.enter(&self.root);
        iter
    }

    pub(super) fn values(&self) -> impl Iterator<Item = &V> {
        self.iter().map(|(_, value)| value)
    }
}

impl<K: Ord + Clone, V: Clone> SharedMap<K, V> {
    pub(super) fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let mut node = &*self.root;
        loop {
            match node {
                Node::Branch(children) => node = &children[child_index(children, key)].1,
                Node::Leaf(entries) => return Some(&entries[search(entries, key).ok()?].1),
            }
        }
    }

    pub(super) fn contains_key(&self, key: &K) -> bool {
        self.get(key).is_some()
    }

    pub(super) fn insert(&mut self, key: K, value: V) {
        self.len += usize::from(!self.contains_key(&key));
        if let Some(right) = Arc::make_mut(&mut self.root).insert(key, value) {
            let left = (right.0.clone(), Arc::clone(&self.root));
            self.root = Arc::new(Node::Branch(vec![left, right]));
        }
    }

    /// Removes an entry. Copies nothing if there is none.
    pub(super) fn remove(&mut self, key: &K) -> Option<V> {
        self.get(key)?;
        self.len -= 1;
        let value = Arc::make_mut(&mut self.root).remove(key);
        while let Node::Branch(children) = &*self.root
            && let [(_, only)] = &children[..]
        {
            self.root = Arc::clone(only);
        }
        value
    }

    /// Returns the keys that only one map has, or whose values differ. Skips the nodes that both
    /// maps have at the same depth.
    pub(super) fn changed_keys(&self, new: &Self, is_equal: impl Fn(&V, &V) -> bool) -> Vec<K> {
        let mut keys = BTreeSet::new();
        let mut levels = [vec![&self.root], vec![&new.root]];
        while levels.iter().any(|it| !it.is_empty()) {
            let addresses = |nodes: &Vec<_>| nodes.iter().copied().map(Arc::as_ptr).collect();
            let [in_old, in_new]: [BTreeSet<_>; 2] = levels.each_ref().map(addresses);
            for (level, in_other) in levels.iter_mut().zip([in_new, in_old]) {
                level.retain(|it| !in_other.contains(&Arc::as_ptr(it)));
                for node in std::mem::take(level) {
                    match &**node {
                        Node::Leaf(entries) => keys.extend(entries.iter().map(|it| &it.0)),
                        Node::Branch(children) => level.extend(children.iter().map(|it| &it.1)),
                    }
                }
            }
        }
        keys.retain(|&key| {
            let values = self.get(key).zip(new.get(key));
            !values.is_some_and(|(before, after)| is_equal(before, after))
        });
        keys.into_iter().cloned().collect()
    }
}

impl<K: Ord + Clone, V: Clone> Node<K, V> {
    /// Sets a value, and returns the upper half of this node if it has become too long.
    fn insert(&mut self, key: K, value: V) -> Option<Child<K, V>> {
        match self {
            Node::Leaf(entries) => {
                match search(entries, &key) {
                    Ok(index) => entries[index].1 = value,
                    Err(index) => entries.insert(index, (key, value)),
                }
                let upper = split(entries)?;
                Some((upper[0].0.clone(), Arc::new(Node::Leaf(upper))))
            }
            Node::Branch(children) => {
                let index = child_index(children, &key);
                let sibling = Arc::make_mut(&mut children[index].1).insert(key, value)?;
                children.insert(index + 1, sibling);
                let upper = split(children)?;
                Some((upper[0].0.clone(), Arc::new(Node::Branch(upper))))
            }
        }
    }

    fn remove(&mut self, key: &K) -> Option<V> {
        match self {
            Node::Leaf(entries) => Some(entries.remove(search(entries, key).ok()?).1),
            Node::Branch(children) => {
                let index = child_index(children, key);
                let child = Arc::make_mut(&mut children[index].1);
                let value = child.remove(key);
                if child.is_empty() {
                    children.remove(index);
                }
                value
            }
        }
    }

    fn is_empty(&self) -> bool {
        match self {
            Node::Leaf(entries) => entries.is_empty(),
            Node::Branch(children) => children.is_empty(),
        }
    }
}

fn search<K: Borrow<Q>, V, Q: Ord + ?Sized>(entries: &[(K, V)], key: &Q) -> Result<usize, usize> {
    entries.binary_search_by(|it| it.0.borrow().cmp(key))
}

fn child_index<K: Borrow<Q>, V, Q: Ord + ?Sized>(children: &[Child<K, V>], key: &Q) -> usize {
    children[1..].partition_point(|it| it.0.borrow() <= key)
}

fn split<T>(items: &mut Vec<T>) -> Option<Vec<T>> {
    (items.len() > NODE_LENGTH_MAX).then(|| items.split_off(items.len() / 2))
}

pub(super) struct Iter<'a, K, V> {
    /// The unvisited children of each branch above the current leaf.
    branches: Vec<slice::Iter<'a, Child<K, V>>>,
    leaf: slice::Iter<'a, (K, V)>,
    left_count: usize,
}

impl<'a, K, V> Iter<'a, K, V> {
    fn enter(&mut self, node: &'a Node<K, V>) {
        match node {
            Node::Leaf(entries) => self.leaf = entries.iter(),
            Node::Branch(children) => self.branches.push(children.iter()),
        }
    }
}

impl<'a, K, V> Iterator for Iter<'a, K, V> {
    type Item = (&'a K, &'a V);

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some((key, value)) = self.leaf.next() {
                self.left_count -= 1;
                return Some((key, value));
            }
            match self.branches.last_mut()?.next() {
                Some((_, child)) => self.enter(child),
                None => drop(self.branches.pop()),
            }
        }
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.left_count, Some(self.left_count))
    }
}

impl<K: Eq, V: Eq> PartialEq for SharedMap<K, V> {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.root, &other.root)
            || (self.len == other.len && self.iter().eq(other.iter()))
    }
}

impl<K: Eq, V: Eq> Eq for SharedMap<K, V> {}

impl<K: fmt::Debug, V: fmt::Debug> fmt::Debug for SharedMap<K, V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests;
