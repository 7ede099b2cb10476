//! Connects the store's [`Roster`] to the metadata.

use std::sync::{Arc, Weak};

use ringlog_protocol::types::DirectoryId;
use ringlog_state::metadata::MetadataImage;
use ringlog_storage::remote::{RemoteError, Roster, Store};

use super::standing::{complete_image, tiered_topics};
use crate::shard::kernel::core::Core;

/// Owned by the task on shard 0 that keeps the lease.
pub(super) struct Admission {
    store: Store,
    /// This node's first log directory.
    id: DirectoryId,
    is_admitted: bool,
    roster: Roster,
    /// The roster has all brokers and tiered topics of this image.
    listed: Weak<MetadataImage>,
}

impl Admission {
    pub(super) fn new(store: Store, id: DirectoryId) -> Admission {
        Admission {
            store,
            id,
            is_admitted: false,
            roster: Roster::default(),
            listed: Weak::new(),
        }
    }

    /// Fails unless this node may take a lease.
    pub(super) async fn check(&mut self, core: &Core) -> Result<(), RemoteError> {
        if self.is_admitted {
            return Ok(());
        }
        self.roster = Roster::read(&self.store).await?;
        if !self.roster.is_empty() && !self.roster.has_node(self.id) {
            let image = complete_image(core).await;
            // A lease holder has usually listed this node by now.
            self.roster = Roster::read(&self.store).await?;
            let topics = image.topics().map(|it| it.topic_id);
            let topics = topics.chain(image.deleted_in_order());
            self.roster.admit(&self.store, self.id, topics)?;
        }
        self.is_admitted = true;
        Ok(())
    }

    /// Makes the next update read the roster again, because the store may be another one.
    pub(super) fn invalidate(&mut self) {
        (self.roster, self.listed) = (Roster::default(), Weak::new());
    }

    /// Returns whether a broker has registered since the last update.
    pub(super) fn has_new_broker(&self, core: &Core) -> bool {
        let image = core.image();
        !self.is_listed(&image) && nodes(&image).any(|id| !self.roster.has_node(id))
    }

    /// Lists this node, the brokers and the tiered topics. The node must hold its lease.
    pub(super) async fn update(&mut self, core: &Core) -> Result<(), RemoteError> {
        let image = core.image();
        if self.is_listed(&image) {
            return Ok(());
        }
        let nodes = nodes(&image).chain([self.id]).collect();
        let topics = tiered_topics(&image).collect();
        if self.roster.update(&self.store, nodes, topics).await? {
            self.listed = Arc::downgrade(&image);
        }
        Ok(())
    }

    fn is_listed(&self, image: &Arc<MetadataImage>) -> bool {
        self.listed.ptr_eq(&Arc::downgrade(image))
    }
}

/// Returns the first log directory of each broker of a cluster.
fn nodes(image: &MetadataImage) -> impl Iterator<Item = DirectoryId> {
    let brokers = image.brokers();
    brokers.filter_map(|it| image.broker_directories(it.node_id).first().copied())
}
