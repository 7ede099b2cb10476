//! Finishes the `acks=all` requests that wait when a partition gets another leader.
//!
//! The new leader usually has their batches, so failing them would make their retries duplicates.
//! The former leader therefore asks the new one, acknowledges the batches that it has committed,
//! and fails the others. The move itself waits for nothing.
//!
//! **Invariant:** a batch is acknowledged only after the new leader has returned, from below its
//! high watermark, that batch or a later one of this log. Batches with the same offset and leader
//! epoch are identical, and so are the logs before them. The absence of a divergence proves less,
//! because retention and compaction can remove leader epochs.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use ringlog_client::client::Connection;
use ringlog_io::Reactor;
use ringlog_protocol::batch::BatchHeader;
use ringlog_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ReplicaState};
use ringlog_protocol::messages::{FetchRequest, FetchResponse};
use ringlog_protocol::to_uuid;
use ringlog_protocol::types::{KafkaErrorCode, LeaderEpoch, NodeId, Offset, TopicIdPartition};
use ringlog_state::partition::Uncommitted;

use super::append::Completion;
use super::replica::{ProduceResult, Replica};
use crate::shard::kernel::broker_connection::BrokerCallError;
use crate::shard::kernel::core::Core;
use crate::shard::kernel::links::{LinkCall, Links};

/// By default, a silent follower that holds back the new leader is fenced within this time.
pub(super) const HANDOVER_TIME_MAX: Duration = Duration::from_secs(10);

const BACKOFF_MIN: Duration = Duration::from_millis(2);
const BACKOFF_MAX: Duration = Duration::from_millis(100);

const FETCH_VERSION: i16 = 15;

/// A shard's handovers. The memory of the waiting requests bounds their number.
#[derive(Default)]
pub(super) struct Handovers {
    links: Links<Probe>,
    count: Cell<usize>,
}

impl Handovers {
    pub(super) fn are_running(&self) -> bool {
        self.count.get() > 0
    }
}

impl Core {
    pub(in crate::shard) fn stop_handovers(&self) {
        self.replicas.handovers.links.stop();
    }
}

struct Waiter {
    batch: Uncommitted,
    completion: Rc<dyn Completion>,
    slot: usize,
}

/// Outlives its replica, which a reassignment deletes.
struct Handover {
    core: Rc<Core>,
    partition: TopicIdPartition,
    /// The last epoch in which this broker led.
    leader_epoch: LeaderEpoch,
    /// In offset order.
    waiters: Vec<Waiter>,
}

impl Replica {
    /// Moves the waiting `acks=all` requests to a task. Call just before the leader resigns.
    pub(in crate::shard) fn hand_over(&self, core: &Rc<Core>) {
        let mut leader = self.state.leader.borrow_mut();
        let mut recipients = self.recipients.borrow_mut();
        if recipients.count() == 0 {
            return;
        }
        let is_produce = |ticket| recipients.get(ticket).completion.waits_for_followers();
        let batches = leader.take_uncommitted(&self.log().state(), is_produce);
        let waiters = batches.into_iter().map(|mut batch| {
            let recipient = recipients.remove(batch.ticket);
            if self.has_history() {
                // Only the leader knows where the remote log starts.
                batch.outcome.log_start_offset = -1;
            }
            Waiter {
                batch,
                completion: recipient.completion,
                slot: recipient.slot,
            }
        });
        let handover = Handover {
            core: Rc::clone(core),
            partition: self.partition(),
            leader_epoch: leader.leader_epoch(),
            waiters: waiters.collect(),
        };
        core.replicas.handovers.count.update(|count| count + 1);
        core.reactor.spawn(handover.run()).detach();
    }
}

impl Handover {
    async fn run(mut self) {
        let core = Rc::clone(&self.core);
        let end = core.reactor.now() + HANDOVER_TIME_MAX;
        while let Some(deadline) = self.waiters.iter().map(|it| it.batch.deadline).min() {
            let time_left = deadline.min(end).since(core.reactor.now());
            let has_ended = core
                .reactor
                .timeout(time_left, self.resolve())
                .await
                .is_some();
            self.fail(|it| has_ended || deadline >= end || it.deadline <= deadline);
        }
        core.replicas.handovers.count.update(|count| count - 1);
    }

    /// Completes all waiters, or returns `None` if no leader can be asked.
    async fn resolve(&mut self) -> Option<()> {
        let mut backoff = BACKOFF_MIN;
        while let Some(Waiter { batch, .. }) = self.waiters.last() {
            let (offset, epoch) = (batch.outcome.base_offset, batch.leader_epoch);
            let mut found = self.probe(offset + 1, epoch).await?;
            if matches!(found, Found::Log { high_watermark, .. } if high_watermark > offset) {
                found = self.probe(offset, -1).await?;
            }
            match found {
                Found::Divergence { epoch, end_offset } => {
                    let end = end_offset.min(offset);
                    self.fail(|it| it.leader_epoch > epoch || it.outcome.base_offset >= end);
                }
                Found::Log {
                    first_batch: Some(first),
                    ..
                } if first == (offset, epoch) => {
                    for it in self.waiters.drain(..) {
                        it.completion
                            .complete(&self.core, it.slot, it.batch.outcome);
                    }
                }
                Found::Log {
                    first_batch: Some(_),
                    ..
                } => {
                    self.fail(|it| it.outcome.base_offset >= offset);
                }
                Found::Log { .. } | Found::NoLeaderYet => {
                    self.core.reactor.sleep(backoff).await;
                    backoff = (2 * backoff).min(BACKOFF_MAX);
                }
            }
        }
        Some(())
    }

    async fn probe(&self, offset: Offset, last_epoch: LeaderEpoch) -> Option<Found> {
        let (core, partition) = (&self.core, self.partition);
        let (leader, leader_epoch) = core
            .image()
            .partition(partition)
            .map(|it| (it.leader, it.leader_epoch))?;
        if leader < 0 || core.redirects_clients(&partition) {
            return None;
        }
        // A reassigned replica hands over before the shard gets the new image.
        if leader_epoch <= self.leader_epoch {
            return Some(Found::NoLeaderYet);
        }
        let probe = Probe {
            partition,
            leader,
            leader_epoch,
            offset,
            last_epoch,
        };
        core.replicas
            .handovers
            .links
            .call(core, leader, probe)
            .await?
    }

    fn fail(&mut self, is_chosen: impl Fn(&Uncommitted) -> bool) {
        for waiter in self.waiters.extract_if(.., |it| is_chosen(&it.batch)) {
            let outcome = ProduceResult::failed(KafkaErrorCode::NOT_LEADER_OR_FOLLOWER, None);
            waiter.completion.complete(&self.core, waiter.slot, outcome);
        }
    }
}

/// A Fetch of one committed batch.
struct Probe {
    partition: TopicIdPartition,
    leader: NodeId,
    leader_epoch: LeaderEpoch,
    offset: Offset,
    /// The leader epoch of the record before `offset`; -1 skips the check for a divergence.
    last_epoch: LeaderEpoch,
}

enum Found {
    /// One of the two brokers has not applied the latest metadata.
    NoLeaderYet,
    /// The last leader epoch that both logs may share, and its end on the leader.
    Divergence {
        epoch: LeaderEpoch,
        end_offset: Offset,
    },
    Log {
        high_watermark: Offset,
        /// Its base offset and leader epoch.
        first_batch: Option<(Offset, LeaderEpoch)>,
    },
}

impl Probe {
    fn request(&self) -> FetchRequest {
        let partition = FetchPartition::default()
            .with_partition(self.partition.partition)
            .with_current_leader_epoch(self.leader_epoch)
            .with_fetch_offset(self.offset)
            .with_last_fetched_epoch(self.last_epoch)
            .with_partition_max_bytes(1);
        let topic = FetchTopic::default()
            .with_topic_id(to_uuid(self.partition.topic_id))
            .with_partitions(vec![partition]);
        // With a replica ID that is no follower's, a fetch needs CLUSTER_ACTION like a follower's,
        // but reads only committed records and acknowledges nothing.
        FetchRequest::default()
            .with_replica_state(ReplicaState::default().with_replica_id(self.leader.into()))
            .with_topics(vec![topic])
    }
}

impl Found {
    /// Returns `None` for an error that a retry would not fix.
    fn of(response: &FetchResponse) -> Option<Found> {
        let data = response.responses.first()?.partitions.first()?;
        let (epoch, end_offset) = (data.diverging_epoch.epoch, data.diverging_epoch.end_offset);
        match KafkaErrorCode::from_code(data.error_code) {
            KafkaErrorCode::NONE if end_offset >= 0 => {
                Some(Found::Divergence { epoch, end_offset })
            }
            KafkaErrorCode::NONE => {
                let header = BatchHeader::parse(data.records.as_deref().unwrap_or_default()).ok();
                let header = header.filter(|it| it.last_offset() < data.high_watermark);
                Some(Found::Log {
                    high_watermark: data.high_watermark,
                    first_batch: header.map(|it| (it.base_offset, it.partition_leader_epoch)),
                })
            }
            KafkaErrorCode::NOT_LEADER_OR_FOLLOWER
            | KafkaErrorCode::UNKNOWN_LEADER_EPOCH
            | KafkaErrorCode::FENCED_LEADER_EPOCH => Some(Found::NoLeaderYet),
            _ => None,
        }
    }
}

impl LinkCall for Probe {
    type Outcome = Option<Found>;

    /// Pipelines a request for each probe, because only a response's first batch may exceed the
    /// size limit.
    async fn exchange(
        reactor: &Reactor,
        connection: &Connection,
        probes: Vec<Probe>,
    ) -> Result<Vec<Option<Found>>, BrokerCallError> {
        let send = |probe: &Probe| {
            let (connection, request) = (connection.clone(), probe.request());
            reactor.spawn(async move {
                let response = connection.call_within(FETCH_VERSION, &request, HANDOVER_TIME_MAX);
                response.await.map(|it| Found::of(&it))
            })
        };
        let tasks: Vec<_> = probes.iter().map(send).collect();
        let mut outcomes = Vec::with_capacity(tasks.len());
        for task in tasks {
            outcomes.push(task.await?);
        }
        Ok(outcomes)
    }
}
