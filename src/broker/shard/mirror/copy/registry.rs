//! Keeps a shard's copies in step with the metadata and with its leaders.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use ringlog_io::Notify;
use ringlog_protocol::types::{CopyStatus, MirrorPhase, TopicIdPartition};
use ringlog_state::metadata::{MetadataImage, MirrorImage};

use super::locator::Source;
use super::partition::PartitionCopy;
use crate::shard::kernel::core::Core;
use crate::shard::kernel::features::Feature;
use crate::shard::kernel::replication::throttle::Throttle;

/// A replica can also start to lead without new metadata, for example after a move.
const REVIEW_INTERVAL: Duration = Duration::from_millis(250);

/// What the shards of a node share.
#[derive(Clone, Default)]
pub(in crate::shard) struct NodeCopies {
    throttles: Arc<Mutex<BTreeMap<Arc<str>, Throttle>>>,
    /// For simulations only: changes the records that a source returns.
    pub(in crate::shard) source_fault: Option<fn(&[u8]) -> Bytes>,
}

impl NodeCopies {
    pub(super) fn throttle(&self, mirror: &Arc<str>) -> Throttle {
        let mut throttles = self
            .throttles
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        throttles.retain(|_, it| it.is_shared());
        throttles.entry(Arc::clone(mirror)).or_default().clone()
    }
}

#[derive(Default)]
pub(in crate::shard) struct Copies {
    pub(super) node: NodeCopies,
    pub(super) partitions: RefCell<BTreeMap<TopicIdPartition, Rc<PartitionCopy>>>,
    /// The running mirrors, by name.
    sources: RefCell<BTreeMap<Arc<str>, Rc<Source>>>,
    is_reviewing: Cell<bool>,
    image_changed: Notify,
}

impl Copies {
    pub(in crate::shard) fn new(node: NodeCopies) -> Copies {
        Copies {
            node,
            ..Copies::default()
        }
    }
}

impl Feature for Copies {
    /// Without mirrored topics, no task runs.
    fn image_changed(&self, core: &Rc<Core>) {
        self.image_changed.notify_all();
        let has_topics = core.image().mirrored_topics().next().is_some();
        if has_topics && !self.is_reviewing.replace(true) {
            core.reactor().spawn(review(Rc::clone(core))).detach();
        }
    }
}

/// Reports on the mirrored partitions that this shard leads.
pub(in crate::shard) fn copy_statuses(core: &Core) -> Vec<(TopicIdPartition, CopyStatus)> {
    let partitions = Copies::of(core).partitions.borrow();
    let statuses = partitions
        .iter()
        .filter_map(|(&id, it)| Some((id, it.status(core)?)));
    statuses.collect()
}

async fn review(core: Rc<Core>) {
    let mut reviewed = Arc::default();
    while !core.has_ended() {
        let (changed, image) = (Copies::of(&core).image_changed.notified(), core.image());
        if image.mirrored_topics().next().is_none() {
            break;
        }
        review_partitions(&core, &image);
        if !Arc::ptr_eq(&image, &reviewed) {
            review_sources(&core, &image);
        }
        reviewed = image;
        core.reactor().timeout(REVIEW_INTERVAL, changed).await;
    }
    Copies::of(&core)
        .partitions
        .take()
        .values()
        .for_each(|it| it.retire());
    Copies::of(&core)
        .sources
        .take()
        .values()
        .for_each(|it| it.retire());
    Copies::of(&core).is_reviewing.set(false);
}

fn review_partitions(core: &Rc<Core>, image: &MetadataImage) {
    let mut partitions = Copies::of(core).partitions.borrow_mut();
    let outdated = partitions.extract_if(.., |_, it| !it.is_current(image));
    outdated.for_each(|(_, it)| it.retire());
    for replica in core.open_replicas() {
        let id = replica.partition();
        if let Some(topic) = image.mirrored_topic(id.topic_id)
            && replica.leader().check_leadership(-1).is_ok()
        {
            let new = || Rc::new(PartitionCopy::new(&replica, topic));
            partitions.entry(id).or_insert_with(new).start_upkeep(core);
        }
    }
}

fn review_sources(core: &Rc<Core>, image: &MetadataImage) {
    let mut sources = Copies::of(core).sources.borrow_mut();
    let changed = sources.extract_if(.., |name, it| image.mirror(name) != Some(&it.mirror));
    changed.for_each(|(_, it)| it.retire());
    for mirror in image
        .mirrors()
        .filter(|it| it.phase == MirrorPhase::Running)
    {
        let start = || Source::start(core, mirror.clone());
        let source = sources
            .entry(Arc::clone(&mirror.name))
            .or_insert_with(start);
        source.rate.set(broker_rate(image, mirror));
    }
}

/// Divides the rate limit evenly among the brokers that lead the mirror's partitions.
fn broker_rate(image: &MetadataImage, mirror: &MirrorImage) -> Option<u64> {
    let limit = mirror.spec.rate_limit?;
    let topics = image.topics_of_mirror(&mirror.name).map(|it| it.0);
    let leaders = topics.flat_map(|it| &it.partitions).map(|it| it.leader);
    let count = BTreeSet::from_iter(leaders.filter(|&id| id >= 0)).len();
    Some(limit.div_ceil(count.max(1) as u64))
}
