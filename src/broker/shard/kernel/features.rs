//! How the kernel keeps and informs features without naming them.
//!
//! A feature's state on a shard is one value that implements [`Feature`]. Features receive events
//! in the order in which they were assembled. Where the kernel needs a result from exactly one
//! feature, it uses a [seam](super::seams) instead.

use std::any::{Any, TypeId};
use std::rc::Rc;

use ringlog_config::Settings;
use ringlog_protocol::types::{DirectoryId, Monotonic, NodeId, TopicIdPartition};
use ringlog_state::metadata::MetadataDelta;

use super::core::Core;
use super::replicas::replica::Replica;

/// Continues a feature's work for a replica on the shard that it has moved to.
pub(in crate::shard) type Arrival = Box<dyn FnOnce(&Rc<Core>, &Rc<Replica>) + Send>;

/// None of these is called for a record or a batch.
pub(in crate::shard) trait Feature: Any {
    /// Returns the feature's state on this shard.
    fn of(core: &Core) -> &Self
    where
        Self: Sized,
    {
        let feature = core.features.find(TypeId::of::<Self>());
        feature.downcast_ref().expect("it was found by its type")
    }

    /// The broker's dynamic settings have changed.
    fn configure(&self, _settings: &Settings) {}

    /// This shard serves by a new image. Its replicas still have their earlier roles.
    fn image_changed(&self, _core: &Rc<Core>) {}

    /// The replicas have their roles in the new image.
    fn image_applied(&self, _core: &Core, _delta: &MetadataDelta) {}

    /// On shard 0: all shards serve by a new image.
    fn image_published(&self) {}

    /// On shard 0: the node has applied all metadata that the controller had at this time.
    fn metadata_was_current(&self, _time: Monotonic) {}

    /// This shard may have begun to lead partitions.
    fn leadership_gained(&self, _core: &Rc<Core>) {}

    /// This shard does not lead the partition, or is closing it.
    fn leadership_lost(&self, _core: &Core, _partition: &TopicIdPartition) {}

    /// The node is isolated; see [`Core::redirects_clients`].
    fn redirect_clients(&self, _core: &Core) {}

    /// A commit has waited for part of an ISR. `members` are three replicas, this one first.
    fn commit_delayed(&self, _core: &Rc<Core>, _members: [(NodeId, DirectoryId); 3]) {}

    /// The shard has records to append or to read; see [`Core::record_work`].
    fn work_arrived(&self, _core: &Core) {}

    /// A message from another shard is about to run, while partitions change their shards.
    fn message_arrived_in_move(&self, _core: &Rc<Core>) {}

    /// A move of the replica to another shard has begun, which interrupts long work, or was
    /// abandoned.
    fn set_leaving(&self, _replica: &Replica, _is_leaving: bool) {}

    /// Returns whether a move must wait before it pauses the replica's requests.
    fn has_long_work(&self, _replica: &Replica) -> bool {
        false
    }

    /// Returns whether [`Feature::leave`] may be called now.
    fn can_leave(&self, _replica: &Replica) -> bool {
        true
    }

    /// Gives up the state that follows the replica to another shard.
    fn leave(&self, _core: &Core, _replica: &Replica) -> Option<Arrival> {
        None
    }

    /// The metrics are about to be read.
    fn set_gauges(&self, _core: &Core) {}

    /// The broker is stopping, so requests must no longer wait for anything but the logs.
    fn drain(&self, _core: &Core) {}

    /// The logs are about to close.
    fn stop(&self, _core: &Core) {}
}

/// The features of one shard.
#[derive(Default)]
pub(in crate::shard) struct Features(Vec<(TypeId, Box<dyn Feature>)>);

impl Features {
    pub(in crate::shard) fn with<F: Feature>(mut self, feature: F) -> Features {
        self.0.push((TypeId::of::<F>(), Box::new(feature)));
        self
    }

    pub(in crate::shard) fn iter(&self) -> impl Iterator<Item = &dyn Feature> {
        self.0.iter().map(|it| &*it.1)
    }

    pub(in crate::shard) fn notify(&self, event: impl Fn(&dyn Feature)) {
        self.iter().for_each(event);
    }

    fn find(&self, id: TypeId) -> &dyn Any {
        let found = self.0.iter().find(|it| it.0 == id);
        &*found.expect("`Shard::join` assembles every feature").1
    }
}
