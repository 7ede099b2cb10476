//! The group coordinators of a shard, and the routing of group requests to their shard.

use std::cell::Cell;
use std::future::Future;
use std::rc::Rc;
use std::sync::Arc;

use super::host::{Caller, Outcome};
use super::hosts::Hosts;
use super::load::{LoadOptions, load};
use super::share_calls;
use crate::config::{BrokerConfig, GroupSettings};
use crate::coordinator::groups::{GroupCoordinator, GroupLoader, GroupRequest, GroupResponse};
use crate::coordinator::{Failure, MemoryBudget};
use crate::metadata::{GROUP_METADATA_TOPIC, MetadataDelta};
use crate::shard::calls::ReplyTo;
use crate::shard::core::{Core, Shard};
use crate::types::{KafkaErrorCode, TopicIdPartition};

pub(in crate::shard) struct GroupCoordinators {
    pub(super) hosts: Hosts<GroupCoordinator>,
    settings: Arc<GroupSettings>,
    memory: MemoryBudget,
    load_options: LoadOptions,
    is_draining: Cell<bool>,
}

impl GroupCoordinators {
    pub(in crate::shard) fn new(config: &BrokerConfig, memory: MemoryBudget) -> GroupCoordinators {
        let settings = Arc::new(config.group_settings());
        GroupCoordinators {
            hosts: Hosts::new(GROUP_METADATA_TOPIC),
            memory,
            load_options: LoadOptions::new(settings.load_buffer_size, settings.commit_timeout),
            settings,
            is_draining: Cell::new(false),
        }
    }
}

impl Core {
    /// Loads a coordinator for each partition of an internal topic that this shard has begun to
    /// lead. Only the shard's current image counts: a coordinator deletes the offsets of topics
    /// that its image lacks.
    pub(in crate::shard) fn load_coordinators(self: &Rc<Core>) {
        self.load_transaction_coordinators();
        self.load_share_coordinators();
        let groups = &self.groups;
        for host in groups.hosts.add_newly_led(self) {
            let seed = [self.reactor.random(), self.reactor.random()];
            let loader =
                GroupLoader::new(Arc::clone(&groups.settings), groups.memory.clone(), seed);
            let (core, options) = (Rc::clone(self), groups.load_options.clone());
            let run = async move {
                load(Rc::clone(&core), Rc::clone(&host), loader, options).await;
                share_calls::run_tasks(Shard { core }, host).await;
            };
            self.reactor.spawn(run).detach();
        }
    }

    /// Unloads the coordinator of a partition that this shard no longer leads, if it has one.
    pub(in crate::shard) fn unload_coordinator(&self, partition: &TopicIdPartition) {
        self.transactions.unload(self, partition);
        self.share_states.unload(self, partition);
        self.groups.hosts.remove(self, partition);
    }

    /// Gives the coordinators the shard's new image.
    pub(in crate::shard) fn update_coordinators(self: &Rc<Core>, delta: &MetadataDelta) {
        self.groups.hosts.on_metadata(self, delta);
        self.share_states.on_metadata(self, delta);
        self.load_coordinators();
    }

    /// Ends the requests that wait for a rebalance, so that connections can close at shutdown.
    pub(in crate::shard) fn drain_coordinators(&self) {
        self.groups.is_draining.set(true);
        for host in self.groups.hosts.all() {
            host.reject_callers(self, |caller| caller.waits_for_clients);
        }
    }

    /// Fails the waiting requests of an isolated node's groups. A JoinGroup could wait for minutes.
    pub(in crate::shard) fn redirect_group_members(&self) {
        for host in self.groups.hosts.all() {
            host.reject_callers(self, |_| self.redirects_clients(&host.replica.partition()));
        }
    }

    /// Stops the coordinators' timers and appends before the logs close.
    pub(in crate::shard) fn stop_coordinators(&self) {
        self.transactions.stop(self);
        self.share_states.stop(self);
        self.groups.hosts.stop(self);
    }
}

/// Starts a request on the shard that owns `partition`.
pub(in crate::shard) fn start(
    core: &Core,
    to: ReplyTo<Outcome<GroupCoordinator>>,
    partition: TopicIdPartition,
    request: GroupRequest,
) {
    let waits_for_clients = request.call.waits_for_members();
    let host = core.groups.hosts.get(&partition);
    match host.filter(|_| !(waits_for_clients && core.groups.is_draining.get())) {
        Some(host) => host.handle(
            core,
            Caller {
                to,
                waits_for_clients,
            },
            request,
        ),
        None => core.answer(to, Err(KafkaErrorCode::NOT_COORDINATOR.into())),
    }
}

impl Shard {
    /// Returns the partitions of `__consumer_offsets`; none before the topic exists.
    pub(crate) fn group_partitions(&self) -> impl Iterator<Item = TopicIdPartition> + use<> {
        self.partitions_of(GROUP_METADATA_TOPIC)
    }

    /// Returns the partition whose leader coordinates a group.
    pub(crate) fn group_partition(&self, group_id: &str) -> Option<TopicIdPartition> {
        self.partition_of_key(GROUP_METADATA_TOPIC, group_id)
    }

    /// Sends a request to the coordinator of a partition. It is on its way, in order, when this
    /// returns. Without a partition, and at shutdown, it fails with NOT_COORDINATOR.
    pub(crate) fn ask_group_coordinator(
        &self,
        partition: Option<TopicIdPartition>,
        request: GroupRequest,
    ) -> impl Future<Output = Result<GroupResponse, Failure>> + use<> {
        let asked = partition.map(|partition| {
            self.core.ask(self.core.owner(partition), move |core, to| {
                start(core, to, partition, request)
            })
        });
        async move {
            let reply = asked.ok_or(KafkaErrorCode::NOT_COORDINATOR)?.await;
            reply.ok_or(KafkaErrorCode::NOT_COORDINATOR)?
        }
    }
}
