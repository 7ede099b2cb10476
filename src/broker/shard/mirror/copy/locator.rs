//! Finds the source's leader of each partition, and hands the partition to the link to it.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use ringlog_client::client::{BrokerAddress, Client, ClusterView};
use ringlog_controller::MirrorStep;
use ringlog_protocol::types::{KafkaErrorCode, LeaderEpoch, MirrorStop, TopicId};
use ringlog_state::metadata::MirrorImage;

use super::link::Link;
use super::partition::{PartitionCopy, Setback};
use super::registry::Copies;
use crate::shard::kernel::core::Core;
use crate::shard::kernel::features::Feature;
use crate::shard::kernel::replication::throttle::Throttle;
use crate::shard::mirror::commands::submit_mirror_step;
use crate::shard::mirror::source::source_client;

/// The shortest time between two lookups.
const LOOKUP_INTERVAL: Duration = Duration::from_millis(100);

/// A shard's access to the source of one running mirror.
pub(super) struct Source {
    pub(super) mirror: MirrorImage,
    /// This broker's bytes per second.
    pub(super) rate: Cell<Option<u64>>,
    pub(super) throttle: Throttle,
    pub(super) links: RefCell<BTreeMap<BrokerAddress, Rc<Link>>>,
    /// Dropped after a failure, so that the next lookup reads the properties file again.
    pub(super) client: RefCell<Option<Client>>,
    is_retired: Cell<bool>,
}

impl Source {
    pub(super) fn start(core: &Rc<Core>, mirror: MirrorImage) -> Rc<Source> {
        let source = Rc::new(Source {
            throttle: Copies::of(core).node.throttle(&mirror.name),
            mirror,
            rate: Cell::new(None),
            links: RefCell::default(),
            client: RefCell::default(),
            is_retired: Cell::new(false),
        });
        core.reactor()
            .spawn(Rc::clone(&source).run(Rc::clone(core)))
            .detach();
        core.reactor()
            .spawn(Rc::clone(&source).record_caught_up(Rc::clone(core)))
            .detach();
        source
    }

    pub(super) fn retire(&self) {
        self.is_retired.set(true);
        self.links.take().values().for_each(|it| it.release_all());
    }

    pub(super) fn check_cluster(&self, view: &ClusterView) -> Result<(), MirrorStop> {
        let is_same = view.cluster_id.as_ref() == Some(&self.mirror.source_cluster_id);
        is_same.then_some(()).ok_or(MirrorStop::OtherCluster)
    }

    async fn run(self: Rc<Source>, core: Rc<Core>) {
        while !self.is_retired.get() {
            let now = core.reactor().now();
            let is_due =
                |it: &&Rc<PartitionCopy>| it.needs_link(now) && it.mirror == self.mirror.name;
            let due = Vec::from_iter(
                Copies::of(&core)
                    .partitions
                    .borrow()
                    .values()
                    .filter(is_due)
                    .cloned(),
            );
            if !due.is_empty() {
                self.locate(&core, due).await;
            }
            core.reactor().sleep(LOOKUP_INTERVAL).await;
        }
    }

    /// Stores which partitions have reached the source's end, many in one change.
    async fn record_caught_up(self: Rc<Source>, core: Rc<Core>) {
        while !self.is_retired.get() {
            let is_done = |it: &&Rc<PartitionCopy>| {
                it.mirror == self.mirror.name && it.has_just_caught_up(&core.image())
            };
            let done = Vec::from_iter(
                Copies::of(&core)
                    .partitions
                    .borrow()
                    .values()
                    .filter(is_done)
                    .map(|it| it.id),
            );
            if !done.is_empty() {
                // The next iteration repeats it after a failure.
                submit_mirror_step(&core, &self.mirror, MirrorStep::CaughtUp(done))
                    .await
                    .ok();
            }
            core.reactor().sleep(LOOKUP_INTERVAL).await;
        }
    }

    async fn locate(self: &Rc<Source>, core: &Rc<Core>, copies: Vec<Rc<PartitionCopy>>) {
        let found = Box::pin(self.look_up(core, &copies)).await;
        let now = core.reactor().now();
        for copy in copies
            .iter()
            .filter(|it| !self.is_retired.get() && it.needs_link(now))
        {
            let linked = found
                .as_ref()
                .map_err(Setback::clone)
                .and_then(|(client, view)| {
                    let (address, epoch) = leader_of(copy, view)?;
                    copy.link(epoch, &self.mirror);
                    let start = || Link::start(core, self, client.clone(), address.clone());
                    let mut links = self.links.borrow_mut();
                    links
                        .entry(address.clone())
                        .or_insert_with(start)
                        .add(copy, epoch);
                    Ok(())
                });
            if let Err(setback) = linked {
                copy.set_back(core, setback);
            }
        }
    }

    async fn look_up(
        &self,
        core: &Core,
        copies: &[Rc<PartitionCopy>],
    ) -> Result<(Client, ClusterView), Setback> {
        let client = match self.client.take() {
            Some(client) => client,
            None => source_client(core, &self.mirror).await?,
        };
        let names = BTreeSet::from_iter(copies.iter().map(|it| &*it.name.topic));
        let view = client.ask_next_broker(&Vec::from_iter(names)).await?;
        self.check_cluster(&view)?;
        self.client.replace(Some(client.clone()));
        Ok((client, view))
    }
}

fn leader_of<'a>(
    copy: &PartitionCopy,
    view: &'a ClusterView,
) -> Result<(&'a BrokerAddress, LeaderEpoch), Setback> {
    let leaderless = || Setback::from(KafkaErrorCode::LEADER_NOT_AVAILABLE);
    let topic = view.topics.get(&copy.name.topic).ok_or_else(leaderless)?;
    match topic.error {
        KafkaErrorCode::NONE => {}
        KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION => Err(MirrorStop::Deleted)?,
        error => Err(error)?,
    }
    let ids = [topic.topic_id, copy.source_topic_id];
    if ids[0] != ids[1] && !ids.contains(&TopicId::ZERO) {
        Err(MirrorStop::Recreated)?;
    }
    let partition = topic
        .partitions
        .get(copy.id.partition as usize)
        .ok_or_else(leaderless)?;
    let address = partition.leader.and_then(|id| view.brokers.get(&id));
    Ok((address.ok_or_else(leaderless)?, partition.leader_epoch))
}
