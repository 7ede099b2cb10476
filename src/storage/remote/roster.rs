//! Keeps a newly formatted node of a copied cluster from changing the original's objects.
//!
//! Such a node has a new directory ID, so no [`super::Lease`] stops it. Each lease holder therefore
//! lists the brokers and tiered topics of its metadata as empty objects. A node that knows a listed
//! topic takes no lease until it is listed too, which proves that a holder has the same metadata.
//! A copied node lists nothing beside its running original, and otherwise places the hold first.
//!
//! Topic IDs identify the cluster here, because a rebuilt cluster may reuse its cluster ID.

use std::collections::BTreeSet;

use ringlog_io::store::Lane;
use ringlog_protocol::types::{DirectoryId, TopicId};

use super::lease::LEASES;
use super::store::{RemoteError, Store};

/// Topics that one update adds, so that it does not delay the lease. Any one protects the others.
const ADDED_TOPICS_MAX: usize = 16;

/// The roster as one node last saw it.
#[derive(Default)]
pub struct Roster {
    keys: BTreeSet<String>,
}

impl Roster {
    pub async fn read(store: &Store) -> Result<Roster, RemoteError> {
        let keys = BTreeSet::from_iter(store.list_all(&prefix()).await?);
        Ok(Roster { keys })
    }

    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    pub fn has_node(&self, id: DirectoryId) -> bool {
        self.keys.contains(&node_key(id))
    }

    fn has_topic(&self, id: TopicId) -> bool {
        self.keys.contains(&topic_key(id))
    }

    /// Fails if the roster has one of a node's `topics`, but not the node.
    pub fn admit(
        &self,
        store: &Store,
        node: DirectoryId,
        mut topics: impl Iterator<Item = TopicId>,
    ) -> Result<(), RemoteError> {
        if self.has_node(node) || !topics.any(|id| self.has_topic(id)) {
            return Ok(());
        }
        Err(RemoteError::Leased(format!(
            "this broker is new and may have joined a copy of the cluster, so it only reads the \
             store until a broker with a lease admits it. If all of those are gone for good, \
             create the empty object {}",
            store.url_of(&node_key(node))
        )))
    }

    /// Adds the missing nodes, and then some missing topics. Returns whether none is left.
    ///
    /// **Invariant:** the caller holds its lease.
    pub async fn update(
        &mut self,
        store: &Store,
        mut nodes: BTreeSet<DirectoryId>,
        mut topics: Vec<TopicId>,
    ) -> Result<bool, RemoteError> {
        if nodes.iter().any(|&id| !self.has_node(id))
            || topics.iter().any(|&id| !self.has_topic(id))
        {
            // Another holder may have added them, and some stores limit the writes to one key.
            *self = Roster::read(store).await?;
        }
        nodes.retain(|&id| !self.has_node(id));
        topics.retain(|&id| !self.has_topic(id));
        let is_complete = topics.len() <= ADDED_TOPICS_MAX;
        let topic_keys = topics.into_iter().take(ADDED_TOPICS_MAX).map(topic_key);
        for key in nodes.into_iter().map(node_key).chain(topic_keys) {
            store.put(Lane::Metadata, key.clone(), Vec::new()).await?;
            self.keys.insert(key);
        }
        Ok(is_complete)
    }

    /// Removes a topic whose objects have been deleted.
    pub async fn remove_topic(store: &Store, id: TopicId) -> Result<(), RemoteError> {
        store.delete(&[topic_key(id)]).await
    }
}

fn prefix() -> String {
    format!("{LEASES}roster/")
}

fn node_key(id: DirectoryId) -> String {
    format!("{}node.{id}", prefix())
}

fn topic_key(id: TopicId) -> String {
    format!("{}topic.{id}", prefix())
}
