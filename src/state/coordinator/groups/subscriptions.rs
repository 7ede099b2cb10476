//! The topics that a group's members subscribe to by name. Equal lists are stored once.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

use ringlog_protocol::StrBytes;

use super::limits::{STRING_SIZE, SUBSCRIBED_TOPIC_SIZE};

/// Sorted, without duplicates, and cheap to clone.
#[derive(Clone, Default, Eq, PartialOrd, Ord, Debug)]
pub(super) struct TopicNames(Arc<[StrBytes]>);

impl PartialEq for TopicNames {
    fn eq(&self, other: &TopicNames) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.0 == other.0
    }
}

impl Deref for TopicNames {
    type Target = [StrBytes];

    fn deref(&self) -> &[StrBytes] {
        &self.0
    }
}

impl FromIterator<StrBytes> for TopicNames {
    fn from_iter<I: IntoIterator<Item = StrBytes>>(names: I) -> TopicNames {
        let mut names: Vec<_> = names.into_iter().collect();
        names.sort_unstable();
        names.dedup();
        TopicNames(names.into())
    }
}

impl TopicNames {
    pub(super) fn includes(&self, name: &str) -> bool {
        self.binary_search_by(|it| it.as_str().cmp(name)).is_ok()
    }

    /// Returns the estimated memory of the list itself.
    pub(super) fn size(&self) -> usize {
        self.iter().map(|name| STRING_SIZE + name.len()).sum()
    }

    /// Returns the memory that is charged to each member with this list.
    pub(super) fn size_per_member(&self) -> usize {
        self.len() * SUBSCRIBED_TOPIC_SIZE
    }
}

/// The distinct lists of one group. Empty lists are not counted.
#[derive(Default, PartialEq, Eq, Debug)]
pub(super) struct Subscriptions {
    /// The number of members with each list.
    lists: BTreeMap<TopicNames, usize>,
    /// The number of lists with each topic.
    topics: BTreeMap<StrBytes, usize>,
    size: usize,
}

impl Subscriptions {
    /// Returns the estimated memory in bytes.
    pub(super) fn size(&self) -> usize {
        self.size
    }

    /// Returns each subscribed topic once, in order.
    pub(super) fn topics(&self) -> impl ExactSizeIterator<Item = &StrBytes> {
        self.topics.keys()
    }

    /// Returns the bytes that a change of one member's list frees, and the bytes that it adds.
    pub(super) fn size_change(&self, old: Option<&TopicNames>, new: &TopicNames) -> (usize, usize) {
        if old == Some(new) {
            return (0, 0);
        }
        let freed = old.filter(|it| self.lists.get(*it) == Some(&1));
        let added = Some(new).filter(|it| !self.lists.contains_key(*it));
        (
            freed.map_or(0, TopicNames::size),
            added.map_or(0, TopicNames::size),
        )
    }

    /// Counts a member's list, and replaces it with the stored one if that is equal.
    pub(super) fn add(&mut self, list: &mut TopicNames) {
        if list.is_empty() {
            return;
        }
        let entry = self.lists.entry(list.clone());
        *list = entry.key().clone();
        let count = entry.or_default();
        *count += 1;
        if *count == 1 {
            self.size += list.size();
            for topic in list.iter() {
                *self.topics.entry(topic.clone()).or_default() += 1;
            }
        }
    }

    pub(super) fn remove(&mut self, list: &TopicNames) {
        if list.is_empty() || !release(&mut self.lists, list) {
            return;
        }
        self.size -= list.size();
        for topic in list.iter() {
            release(&mut self.topics, topic);
        }
        if self.lists.is_empty() {
            // An emptied map keeps a node.
            *self = Subscriptions::default();
        }
    }

    /// Asserts that exactly the members' `lists` are counted.
    pub(super) fn check_invariants<'a>(&self, lists: impl Iterator<Item = &'a TopicNames>) {
        let mut expected = Subscriptions::default();
        lists.for_each(|list| expected.add(&mut list.clone()));
        assert_eq!(*self, expected);
    }
}

/// Decrements a count. Returns whether it has reached zero and is removed.
fn release<K: Ord>(counts: &mut BTreeMap<K, usize>, key: &K) -> bool {
    let count = counts.get_mut(key).expect("the key was added");
    *count -= 1;
    *count == 0 && counts.remove(key).is_some()
}
