//! The transaction coordinators of a shard, and the routing of requests to their shard.

use std::cell::RefCell;
use std::future::Future;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ringlog_config::{BrokerConfig, Settings, TransactionSettings};
use ringlog_protocol::StrBytes;
use ringlog_protocol::messages::add_partitions_to_txn_request::AddPartitionsToTxnTransaction;
use ringlog_protocol::messages::write_txn_markers_request::WritableTxnMarker;
use ringlog_protocol::metrics::Gauge;
use ringlog_protocol::types::{KafkaErrorCode, TopicIdPartition};
use ringlog_state::coordinator::transactions::{
    TransactionCall, TransactionCoordinator, TransactionLoader, TransactionRequest,
    TransactionResponse,
};
use ringlog_state::coordinator::{MemoryBudget, StateMachine};
use ringlog_state::metadata::TRANSACTION_STATE_TOPIC;

use super::enlist::PendingEnlistments;
use super::markers;
use crate::shard::coordinators::host::Host;
use crate::shard::coordinators::hosts::Hosts;
use crate::shard::coordinators::load::{LoadOptions, load};
use crate::shard::kernel::core::{Core, Shard};
use crate::shard::kernel::features::Feature;
use crate::shard::kernel::gauges::gauge;
use crate::shard::kernel::links::Links;

/// How long a response waits for its records to be committed.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) type TransactionHost = Host<TransactionCoordinator>;

pub(in crate::shard) struct Transactions {
    pub(super) hosts: Hosts<TransactionCoordinator>,
    settings: RefCell<Arc<TransactionSettings>>,
    memory: MemoryBudget,
    load_options: LoadOptions,
    pub(super) pending: PendingEnlistments,
    pub(super) to_coordinators: Links<AddPartitionsToTxnTransaction>,
    pub(super) to_leaders: Links<WritableTxnMarker>,
}

impl Transactions {
    pub(in crate::shard) fn new(config: &BrokerConfig, memory: MemoryBudget) -> Transactions {
        let settings = Arc::new(config.transaction_settings());
        Transactions {
            hosts: Hosts::new(TRANSACTION_STATE_TOPIC),
            memory,
            load_options: LoadOptions::new(settings.load_buffer_size, COMMIT_TIMEOUT),
            settings: RefCell::new(settings),
            pending: PendingEnlistments::default(),
            to_coordinators: Links::default(),
            to_leaders: Links::default(),
        }
    }

    fn settings(&self) -> Arc<TransactionSettings> {
        Arc::clone(&self.settings.borrow())
    }
}

impl Feature for Transactions {
    fn configure(&self, settings: &Settings) {
        let settings = TransactionSettings::of(settings);
        self.memory.set_limit(settings.memory_bytes);
        self.settings.replace(Arc::new(settings));
        for host in self.hosts.all() {
            host.configure(|it| it.configure(self.settings()));
        }
    }

    fn leadership_gained(&self, core: &Rc<Core>) {
        let reactor = core.reactor();
        for host in self.hosts.add_newly_led(core) {
            let loader = TransactionLoader::new(self.settings(), self.memory.clone());
            let (core, options) = (Rc::clone(core), self.load_options.clone());
            let run = async move {
                load(Rc::clone(&core), Rc::clone(&host), loader, options).await;
                // The settings may have changed during the load.
                host.configure(|it| it.configure(Transactions::of(&core).settings()));
                markers::run(Shard { core }, host).await;
            };
            reactor.spawn(run).detach();
        }
    }

    fn leadership_lost(&self, core: &Core, partition: &TopicIdPartition) {
        self.hosts.remove(core, partition);
    }

    fn redirect_clients(&self, core: &Core) {
        self.hosts.redirect_clients(core);
    }

    fn set_gauges(&self, core: &Core) {
        let (mut memory_size, mut id_count) = (0, 0);
        for host in self.hosts.all() {
            host.inspect(|coordinator| {
                memory_size += coordinator.memory_size();
                id_count += coordinator.id_count();
            });
        }
        let set = |name, value: usize| core.metrics().set_gauge(name, gauge(value));
        set(Gauge::TransactionMemoryBytes, memory_size);
        set(Gauge::TransactionalIds, id_count);
        if core.reactor().shard().index() == 0 {
            set(Gauge::TransactionMemoryLimitBytes, self.memory.limit());
        }
    }

    /// Ends the coordinators and the connections to other brokers.
    fn stop(&self, core: &Core) {
        self.hosts.stop(core);
        self.to_coordinators.stop();
        self.to_leaders.stop();
    }
}

type Outcome = Result<TransactionResponse, KafkaErrorCode>;

impl Shard {
    /// Sends a call to the coordinator of a transactional ID, which must be on this node. It is on
    /// its way, in order, when this returns.
    pub(crate) fn ask_transaction_coordinator(
        &self,
        transactional_id: StrBytes,
        call: TransactionCall,
    ) -> impl Future<Output = Outcome> + use<> {
        let asked = if transactional_id.is_empty() {
            Err(KafkaErrorCode::INVALID_REQUEST)
        } else {
            self.partition_of_key(TRANSACTION_STATE_TOPIC, &transactional_id)
                .map(|partition| self.ask_transaction_partition(partition, transactional_id, call))
                .ok_or(KafkaErrorCode::NOT_COORDINATOR)
        };
        async move { asked?.await }
    }

    /// Sends a call to the coordinator of a partition, and supplies a producer ID if it needs one.
    pub(crate) fn ask_transaction_partition(
        &self,
        partition: TopicIdPartition,
        transactional_id: StrBytes,
        call: TransactionCall,
    ) -> impl Future<Output = Outcome> + use<> {
        let request = TransactionRequest {
            transactional_id,
            call,
            spare_producer_id: None,
        };
        let (shard, asked) = (self.clone(), send(&self.core, partition, Box::new(request)));
        async move {
            match asked.await? {
                TransactionResponse::NeedsProducerId(mut request) => {
                    let id = shard.allocate_producer_id().await;
                    // The only error that every client retries (KAFKA-14417).
                    request.spare_producer_id =
                        Some(id.map_err(|_| KafkaErrorCode::COORDINATOR_LOAD_IN_PROGRESS)?);
                    send(&shard.core, partition, request).await
                }
                response => Ok(response),
            }
        }
    }
}

fn send(
    core: &Rc<Core>,
    partition: TopicIdPartition,
    request: Box<TransactionRequest>,
) -> impl Future<Output = Outcome> + use<> {
    let asked = core.ask(core.owner(partition), move |core, to| {
        Transactions::of(core)
            .hosts
            .handle(core, to, partition, *request)
    });
    async move {
        match asked.await {
            Some(outcome) => outcome.map_err(|failure| failure.error),
            _ => Err(KafkaErrorCode::NOT_COORDINATOR),
        }
    }
}
