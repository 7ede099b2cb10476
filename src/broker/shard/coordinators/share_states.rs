//! The share coordinators of a shard: loading, pruning, and the routing of requests to their shard.

use std::future::Future;
use std::rc::Rc;
use std::sync::Arc;

use ringlog_config::{BrokerConfig, Settings, ShareGroupSettings, ShareSettings};
use ringlog_protocol::types::{KafkaErrorCode, TopicIdPartition};
use ringlog_state::coordinator::MemoryBudget;
use ringlog_state::coordinator::share::{
    ShareCoordinator, ShareLoader, SharePartitionKey, ShareStateRequest, ShareStateResponse,
    StateOutcome,
};
use ringlog_state::metadata::{MetadataDelta, SHARE_GROUP_STATE_TOPIC};

use super::host::Host;
use super::hosts::Hosts;
use super::load::{LoadOptions, load};
use super::share_calls::ShareCalls;
use crate::shard::kernel::core::{Core, Shard};
use crate::shard::kernel::features::Feature;
use crate::shard::kernel::items::DeleteRecordsItem;
use crate::shard::kernel::replicas::delete_records::DEFAULT_TIMEOUT;

type ShareHost = Host<ShareCoordinator>;

pub(in crate::shard) struct ShareStates {
    pub(super) hosts: Hosts<ShareCoordinator>,
    settings: Arc<ShareSettings>,
    memory: MemoryBudget,
    load_options: LoadOptions,
    pub(super) calls: ShareCalls,
}

impl ShareStates {
    pub(in crate::shard) fn new(config: &BrokerConfig, memory: MemoryBudget) -> ShareStates {
        let settings = Arc::new(config.share_settings());
        ShareStates {
            hosts: Hosts::new(SHARE_GROUP_STATE_TOPIC),
            memory,
            load_options: LoadOptions::new(settings.load_buffer_size, settings.write_timeout),
            calls: ShareCalls::new(),
            settings,
        }
    }
}

impl Feature for ShareStates {
    fn configure(&self, settings: &Settings) {
        self.memory
            .set_limit(ShareSettings::of(settings).memory_bytes);
    }

    fn image_applied(&self, core: &Core, delta: &MetadataDelta) {
        self.hosts.on_metadata(core, delta);
    }

    fn leadership_gained(&self, core: &Rc<Core>) {
        let reactor = core.reactor();
        for host in self.hosts.add_newly_led(core) {
            let core = Rc::clone(core);
            reactor.spawn(run(Shard { core }, host)).detach();
        }
    }

    fn leadership_lost(&self, core: &Core, partition: &TopicIdPartition) {
        self.hosts.remove(core, partition);
    }

    fn redirect_clients(&self, core: &Core) {
        self.hosts.redirect_clients(core);
    }

    fn stop(&self, core: &Core) {
        self.hosts.stop(core);
        self.calls.stop();
    }
}

pub(in crate::shard) fn share_group_settings(core: &Core, group_id: &str) -> ShareGroupSettings {
    let settings = &ShareStates::of(core).settings;
    settings.of_group(core.image().group_config(group_id))
}

/// Loads a coordinator, then prunes its log until it is unloaded.
async fn run(shard: Shard, host: Rc<ShareHost>) {
    let (core, log) = (&shard.core, host.replica.log());
    let states = ShareStates::of(core);
    let (settings, end) = (Arc::clone(&states.settings), log.state().log_end_offset);
    let loader = ShareLoader::new(settings, states.memory.clone(), end);
    load(
        Rc::clone(core),
        Rc::clone(&host),
        loader,
        states.load_options.clone(),
    )
    .await;
    while let Some(ShareStateResponse::Prune(before_offset)) = host.next_effect(core).await {
        if before_offset <= log.state().log_start_offset {
            continue;
        }
        let partition = host.replica.partition();
        let item = DeleteRecordsItem {
            partition,
            before_offset,
        };
        let pruning = shard.delete_records(vec![item], DEFAULT_TIMEOUT);
        let pruned = pruning.await.unwrap_or_default();
        if let Some(Err(error)) = pruned.first()
            && !host.is_unloaded()
        {
            logging::warn!(partition = %log.partition(), %error,
                "failed to prune the share coordinator's log; it needs cleanup.policy=delete and \
                 responsive followers");
        }
    }
}

impl Shard {
    /// Returns the effective settings of a share group.
    pub(crate) fn share_group_settings(&self, group_id: &str) -> ShareGroupSettings {
        share_group_settings(&self.core, group_id)
    }

    /// Returns the partition whose leader coordinates a share partition.
    pub(crate) fn share_state_partition(
        &self,
        key: &SharePartitionKey,
    ) -> Option<TopicIdPartition> {
        self.partition_of_key(SHARE_GROUP_STATE_TOPIC, &key.to_string())
    }

    /// Sends a request to the coordinator of a partition on this node. It is on its way, in order,
    /// when this returns. Without a partition, and at shutdown, it fails with NOT_COORDINATOR.
    pub(crate) fn ask_share_coordinator(
        &self,
        partition: Option<TopicIdPartition>,
        request: ShareStateRequest,
    ) -> impl Future<Output = StateOutcome> + use<> {
        let asked = partition.map(|partition| {
            self.core.ask(self.core.owner(partition), move |core, to| {
                ShareStates::of(core)
                    .hosts
                    .handle(core, to, partition, request)
            })
        });
        async move {
            let Some(outcome) = asked.ok_or(KafkaErrorCode::NOT_COORDINATOR)?.await else {
                return Err(KafkaErrorCode::NOT_COORDINATOR.into());
            };
            match outcome? {
                ShareStateResponse::State(state) => Ok(state),
                ShareStateResponse::Prune(_) => unreachable!("an effect is not a response"),
            }
        }
    }
}
