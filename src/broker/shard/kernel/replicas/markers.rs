//! Appends the markers that end transactions.

use std::cell::Cell;
use std::future::Future;
use std::rc::Rc;
use std::time::Duration;

use ringlog_log_state::TransactionStatus;
use ringlog_protocol::batch::TransactionMarker;
use ringlog_protocol::types::{KafkaErrorCode, Monotonic, ProducerId, TopicIdPartition};
use ringlog_state::metadata::GROUP_METADATA_TOPIC;

use super::append::{Append, Completion, Origin};
use super::replica::{ProduceResult, Replica};
use crate::shard::kernel::calls::ReplyTo;
use crate::shard::kernel::core::{Core, Shard};

impl Shard {
    /// Appends a marker to a partition that this node leads, and resolves when the high watermark
    /// has passed it. It is on its way, in order, when this returns. The errors are those of
    /// WriteTxnMarkers. After `timeout` it fails with REQUEST_TIMED_OUT, but may still take effect.
    pub(crate) fn write_marker(
        &self,
        partition: TopicIdPartition,
        marker: TransactionMarker,
        timeout: Duration,
    ) -> impl Future<Output = Result<(), KafkaErrorCode>> + use<> {
        let reactor = self.core.reactor.clone();
        let deadline = reactor.now() + timeout;

        let asked = self
            .core
            .ask(self.core.route_append(partition), move |core, to| {
                start(core, to, partition, marker, timeout)
            });
        async move {
            let reply = reactor.timeout(deadline.since(reactor.now()), asked).await;
            let reply = reply.ok_or(KafkaErrorCode::REQUEST_TIMED_OUT)?;
            reply.ok_or(KafkaErrorCode::NOT_LEADER_OR_FOLLOWER)?
        }
    }
}

/// A marker that waits for the high watermark.
struct MarkerCall(Cell<Option<ReplyTo<Result<(), KafkaErrorCode>>>>);

impl MarkerCall {
    fn respond(&self, core: &Core, outcome: Result<(), KafkaErrorCode>) {
        let to = self.0.take().expect("a marker completes once");
        core.send_reply(to, outcome);
    }
}

impl Completion for MarkerCall {
    fn complete(&self, core: &Core, _slot: usize, outcome: ProduceResult) {
        let error = KafkaErrorCode::error_of(outcome.error.code());
        self.respond(core, error.map_or(Ok(()), Err));
    }
}

/// Starts a marker on the shard that owns `partition`.
pub(in crate::shard) fn start(
    core: &Core,
    to: ReplyTo<Result<(), KafkaErrorCode>>,
    partition: TopicIdPartition,
    marker: TransactionMarker,
    timeout: Duration,
) {
    let replica = match core.serving(&partition) {
        Ok(replica) => replica,
        Err(error) => return core.send_reply(to, Err(error)),
    };
    if &*replica.log().partition().topic == GROUP_METADATA_TOPIC {
        return (core.seams.offsets_marker)(core, to, partition, marker);
    }
    let call = Rc::new(MarkerCall(Cell::new(Some(to))));
    match append(core, &replica, marker, core.reactor.now() + timeout, &call) {
        Ok(true) => {}
        outcome => call.respond(core, outcome.map(drop)),
    }
}

/// Returns whether the marker was appended, and `call` will therefore be completed.
fn append(
    core: &Core,
    replica: &Replica,
    marker: TransactionMarker,
    deadline: Monotonic,
    call: &Rc<MarkerCall>,
) -> Result<bool, KafkaErrorCode> {
    let status = replica.transaction_status(marker.producer_id)?;
    let mut is_needed = replica.admit_marker(&marker, status);
    if replica.state.role.is_reserved.get() {
        is_needed = core
            .seams
            .sole_writer
            .admit_marker(core, replica, &marker, status, is_needed);
    }
    if !is_needed? {
        return Ok(false);
    }
    let batch = marker.batch(core.reactor.wall_clock());
    let append = Append {
        batch: (&batch).into(),
        origin: Origin::Marker { deadline },
        completion: call.clone(),
        slot: 0,
    };
    let appended = core.append(replica, append);
    appended.map(|()| true).map_err(|(error, _)| error)
}

impl Replica {
    /// Returns a producer's status at the end of the log, if this replica leads.
    pub(in crate::shard) fn transaction_status(
        &self,
        producer_id: ProducerId,
    ) -> Result<TransactionStatus, KafkaErrorCode> {
        self.leader().check_leadership(-1)?;
        if self.log().is_closed() {
            return Err(KafkaErrorCode::NOT_LEADER_OR_FOLLOWER);
        }
        let producers = &self.log().state().producers;
        Ok(TransactionStatus::of(producers, producer_id))
    }

    /// Returns whether a marker must be appended; it need not be if it is a duplicate.
    pub(in crate::shard) fn admit_marker(
        &self,
        marker: &TransactionMarker,
        status: TransactionStatus,
    ) -> Result<bool, KafkaErrorCode> {
        let mut gate = self.transaction_gate.borrow_mut();
        gate.admit_marker(marker, status)
    }
}
