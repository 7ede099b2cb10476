//! Transactional offset commits and their markers, on the shard of the group's coordinator.
//!
//! The log must accept whatever the coordinator has applied, so both are checked here, before the
//! coordinator sees them, against the log's producers and the batches that are not appended yet.

use std::future::Future;
use std::net::Ipv4Addr;
use std::rc::Rc;

use ringlog_log_state::TransactionStatus;
use ringlog_protocol::StrBytes;
use ringlog_protocol::batch::TransactionMarker;
use ringlog_protocol::types::{KafkaErrorCode, ProducerEpoch, ProducerId, TopicIdPartition};
use ringlog_state::coordinator::Failure;
use ringlog_state::coordinator::groups::{
    Client, GroupCall, GroupCoordinator, GroupRequest, GroupResponse,
};

use super::groups::GroupCoordinators;
use super::host::{Caller, Host, Outcome};
use super::new_groups::{self, OnNewGroup};
use crate::shard::kernel::calls::ReplyTo;
use crate::shard::kernel::core::{Core, Shard};
use crate::shard::kernel::features::Feature;
use crate::shard::kernel::replicas::enlistment::{Transaction, TransactionalWrite};

type GroupHost = Host<GroupCoordinator>;

impl Shard {
    /// Sends a [`GroupCall::CommitInTransaction`] to the group's coordinator, which enlists its
    /// partition first if necessary. It is on its way, in order, when this returns.
    pub(crate) fn commit_in_transaction(
        &self,
        transaction: Transaction,
        request: GroupRequest,
        on_new_group: Option<OnNewGroup>,
    ) -> impl Future<Output = Result<GroupResponse, Failure>> + use<> {
        let asked = self.group_partition(&request.group_id).map(|partition| {
            self.core.ask(self.core.owner(partition), move |core, to| {
                new_groups::report(core, partition, &request, on_new_group);
                commit(core, to, partition, (transaction, request))
            })
        });
        async move {
            let reply = asked.ok_or(KafkaErrorCode::NOT_COORDINATOR)?.await;
            reply.ok_or(KafkaErrorCode::NOT_COORDINATOR)?
        }
    }
}

/// Returns a producer's status after all records that the coordinator has written.
fn status(
    core: &Core,
    host: &GroupHost,
    producer_id: ProducerId,
) -> Result<TransactionStatus, KafkaErrorCode> {
    let unappended = match host.step(core, |runtime| runtime.unappended_status(producer_id)) {
        Some(unappended) => unappended,
        None if host.is_unloaded() => return Err(KafkaErrorCode::NOT_COORDINATOR),
        None => return Err(KafkaErrorCode::COORDINATOR_LOAD_IN_PROGRESS),
    };
    let appended = host.replica.transaction_status(producer_id);
    let appended = appended.map_err(|_| KafkaErrorCode::NOT_COORDINATOR)?;
    Ok(unappended.map_or(appended, |later| appended.followed_by(later)))
}

fn fail(core: &Core, to: ReplyTo<Outcome<GroupCoordinator>>, error: KafkaErrorCode) {
    core.send_reply(to, Err(error.into()));
}

struct Commit {
    host: Rc<GroupHost>,
    to: ReplyTo<Outcome<GroupCoordinator>>,
    transaction: Transaction,
    request: GroupRequest,
}

impl TransactionalWrite for Commit {
    fn transaction(&self) -> &Transaction {
        &self.transaction
    }

    fn producer(&self) -> (ProducerId, ProducerEpoch) {
        match self.request.call {
            GroupCall::CommitInTransaction(producer, _) => producer,
            _ => unreachable!("only offset commits are transactional"),
        }
    }

    fn status(&self, core: &Core) -> Result<TransactionStatus, KafkaErrorCode> {
        status(core, &self.host, self.producer().0)
    }

    fn append(self: Box<Self>, core: &Core) {
        self.host.handle(core, Caller::new(self.to), self.request);
    }

    fn reject(self: Box<Self>, core: &Core, error: KafkaErrorCode) {
        fail(core, self.to, error);
    }
}

/// Starts a transactional commit on the shard that owns `partition`.
pub(in crate::shard) fn commit(
    core: &Rc<Core>,
    to: ReplyTo<Outcome<GroupCoordinator>>,
    partition: TopicIdPartition,
    (transaction, request): (Transaction, GroupRequest),
) {
    let Some(host) = GroupCoordinators::of(core).hosts.get(&partition) else {
        return fail(core, to, KafkaErrorCode::NOT_COORDINATOR);
    };
    let replica = Rc::clone(&host.replica);
    let commit = Commit {
        host,
        to,
        transaction,
        request,
    };
    core.write_in_transaction(&replica, Box::new(commit));
}

/// Passes a marker to the coordinator. It responds after it has applied the marker and the high
/// watermark has passed it, so the next OffsetFetch sees the outcome (KAFKA-17507).
pub(in crate::shard) fn end(
    core: &Core,
    to: ReplyTo<Result<(), KafkaErrorCode>>,
    partition: TopicIdPartition,
    marker: TransactionMarker,
) {
    let host = GroupCoordinators::of(core).hosts.get(&partition);
    let status = (host.as_ref()).and_then(|host| status(core, host, marker.producer_id).ok());
    let Some((host, status)) = host.zip(status) else {
        return core.send_reply(to, Err(KafkaErrorCode::NOT_LEADER_OR_FOLLOWER));
    };
    match host.replica.admit_marker(&marker, status) {
        Ok(true) => {}
        outcome => return core.send_reply(to, outcome.map(drop)),
    }
    let request = GroupRequest {
        group_id: StrBytes::new(),
        client: Client {
            id: StrBytes::new(),
            ip: Ipv4Addr::UNSPECIFIED.into(),
            api_version: 0,
            subscriber: None,
        },
        call: GroupCall::EndTransaction(marker),
    };
    // Unlike the group coordinator's own errors, transaction coordinators retry this one.
    let to = to.converting(|it: Outcome<GroupCoordinator>| {
        it.map(drop).or(Err(KafkaErrorCode::NOT_LEADER_OR_FOLLOWER))
    });
    host.handle(core, Caller::new(to), request);
}
