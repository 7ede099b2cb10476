//! The leader's end of a stream: opens it, sends appends and counts acknowledgements.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use futures_lite::future;
use ringlog_protocol::messages::FetchRequest;
use ringlog_protocol::messages::fetch_request::ReplicaState;
use ringlog_protocol::metrics::Counter;
use ringlog_protocol::replication_stream::{
    Control, Grant, Greeting, LaneId, LaneMessage, PushedOffsets, QUICK_RETRANSMISSION_TAG,
    StoredOffsets, WindowRequest,
};
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_state::partition::{FollowerFetch, SendPermit};

use super::{Sender, Source};
use crate::shard::kernel::broker_connection::BrokerCallError;
use crate::shard::kernel::core::Core;
use crate::shard::kernel::replication::BrokenReplication;
use crate::shard::kernel::replication::brokers::{Broker, unfenced};
use crate::shard::kernel::replication::push::heartbeats::{Heartbeats, heartbeat_ms, probe_ms};
use crate::shard::kernel::replication::push::inbox::Inbox;
use crate::shard::kernel::replication::push::socket::{
    End, Halves, StreamError, retransmit_quickly,
};
use crate::shard::kernel::replication::push::window::Demand;

const GREETING_FETCH_VERSION: i16 = 15;
/// One send takes no further appends beyond this many bytes of records.
const SEND_SIZE_MAX: usize = 1 << 20;
/// The pause after a failure, multiplied by the failures in a row up to [`LOGGED_FAILURE`].
const RETRY_INTERVAL: Duration = Duration::from_millis(200);
const LOGGED_FAILURE: u32 = 10;
/// An idle lane is refreshed this often before its follower would count as silent or lagging.
const REFRESH_COUNT_MIN: u64 = 2;

/// Runs one stream after the other, until the follower's process is obsolete or takes none.
pub(super) async fn run(core: Rc<Core>, broker: Rc<Broker>, sender: Rc<Sender>) {
    let outgoing = Outgoing {
        core,
        sender,
        demand: RefCell::new(None),
        was_quiet: Cell::new(false),
    };
    let (core, sender, follower) = (&outgoing.core, &outgoing.sender, broker.node_id);
    loop {
        let pause = RETRY_INTERVAL * sender.failure_count.get().min(LOGGED_FAILURE);
        let due = async {
            core.reactor.sleep(pause).await;
            unfenced(core, follower).await;
        };
        future::or(broker.obsolete(core), due).await;
        if broker.is_obsolete(core) {
            break;
        }
        let reason = outgoing.serve().await;
        sender.reset();
        sender.failure_count.update(|count| count.saturating_add(1));
        if matches!(reason, StreamError::Unsupported) {
            logging::info!(follower, %reason, "the follower replicates with Fetch");
            break;
        } else if sender.failure_count.get() == LOGGED_FAILURE {
            logging::warn!(follower, %reason,
                "cannot push to the follower; it replicates with Fetch, which is slower");
        } else {
            logging::debug!(follower, %reason, "the stream to a follower has ended");
        }
    }
    sender.reset();
    let mut senders = core.replication.senders.0.borrow_mut();
    senders.retain(|_, it| !Rc::ptr_eq(it, sender));
}

struct Outgoing {
    core: Rc<Core>,
    sender: Rc<Sender>,
    /// `None` if the window is fixed.
    demand: RefCell<Option<Demand>>,
    /// Whether the stream was quiet at the follower's last heartbeat.
    was_quiet: Cell<bool>,
}

impl Outgoing {
    async fn serve(&self) -> StreamError {
        let (mut halves, grant) = match Box::pin(self.open()).await {
            Ok(opened) => opened,
            Err(error) => return error,
        };
        let sender = &self.sender;
        sender.lanes.borrow_mut().grant(grant.window_size as usize);
        sender.is_open.set(true);
        self.core.recorder.watch_link(sender.follower_id, &halves.2);
        let (core, socket) = (&self.core, &sender.socket);
        self.demand
            .replace(grant.probe_ms.map(|_| Demand::new(grant.window_size)));
        socket
            .heartbeats
            .replace(Heartbeats::of_leader(core, grant));
        // The follower sends nothing until it has heard from the leader.
        socket.send_control(Control::Heartbeat);
        let reason = socket
            .run(core, &mut halves, &mut Inbox::default(), self)
            .await;
        halves.2.close();
        reason
    }

    /// Sends the request that `step` returns for the unstored bytes.
    fn request_window(&self, step: fn(&mut Demand, usize) -> Option<WindowRequest>) {
        let (socket, size) = (
            &self.sender.socket,
            self.sender.lanes.borrow().unstored_size(),
        );
        if let Some(request) = self
            .demand
            .borrow_mut()
            .as_mut()
            .and_then(|it| step(it, size))
        {
            socket.mark_used(&self.core);
            socket.send_control(Control::WindowRequest(request));
        }
    }

    /// Closes the lanes whose follower's SASL session has expired, or whose permission is revoked.
    fn close_unauthorized_lanes(&self) {
        let (image, now) = (self.core.image(), self.core.reactor.recent());
        let sender = &self.sender;
        let has_news = sender.checked_acls.borrow().as_ref() != Some(image.acls());
        if has_news {
            sender.checked_acls.replace(Some(image.acls().clone()));
        }
        let ended = Vec::from_iter(sender.accesses.borrow().iter().filter_map(|(&lane, it)| {
            (it.has_expired(now) || (has_news && it.is_denied(image.acls()))).then_some(lane)
        }));
        ended.into_iter().for_each(|lane| sender.close(lane));
    }

    async fn open(&self) -> Result<(Halves, Grant), StreamError> {
        let core = &self.core;
        let connection = core.connect_to_broker(self.sender.follower_id).await?;
        self.check_follower()?;
        let greeting = Greeting {
            shard_count: core.reactor.shard_count() as u32,
            heartbeat_ms: heartbeat_ms(core),
            probe_ms: probe_ms(core),
        };
        let leader = ReplicaState::default()
            .with_replica_id(core.config.node_id.into())
            .with_replica_epoch(core.broker_epoch());
        let mut tags = greeting.to_tags();
        if core.reactor.can_retransmit_quickly() {
            tags.insert(QUICK_RETRANSMISSION_TAG, Bytes::new());
        }
        let request = FetchRequest::default()
            .with_replica_state(leader)
            .with_unknown_tagged_fields(tags);
        let upgraded = connection.upgrade(GREETING_FETCH_VERSION, &request).await;
        let (response, halves) = upgraded.map_err(BrokerCallError::from)?;
        let error = KafkaErrorCode::from_code(response.error_code);
        if error.is_error() {
            return Err(StreamError::Rejected(error));
        }
        let tags = &response.unknown_tagged_fields;
        if tags.contains_key(&QUICK_RETRANSMISSION_TAG) {
            retransmit_quickly(&halves.2);
        }
        let grant = Grant::from_tags(tags);
        Ok((halves, grant.ok_or(StreamError::Unsupported)?))
    }

    /// A message from before the follower's restart says nothing about its log (KIP-903).
    fn check_follower(&self) -> Result<(), StreamError> {
        let registered = self.core.broker_epoch_of(self.sender.follower_id);
        let is_current = registered == Some(self.sender.broker_epoch);
        is_current.then_some(()).ok_or(StreamError::Obsolete)
    }

    /// Adds one append to the outbox, and returns the size of its records.
    fn push(&self, permit: SendPermit, source: &Source) -> usize {
        let (core, sender, lane) = (&self.core, &self.sender, permit.lane);
        let size_max = sender
            .lanes
            .borrow_mut()
            .append_size_max(core.reactor.recent());
        let size_max = size_max.min(permit.size_max).min(SEND_SIZE_MAX);
        let batches = source.read(permit.sent.from, size_max);
        let Some(batches) = batches.filter(|_| source.serves(sender.follower_id)) else {
            sender.close(lane);
            return 0;
        };
        let (offsets, size) = (source.offsets(permit.sent.from), batches.size);
        if size == 0 && offsets == permit.sent {
            return 0;
        }
        sender.socket.mark_used(core);
        sender
            .socket
            .outbox
            .borrow_mut()
            .put_append(lane, offsets, batches.chunks);
        let next = PushedOffsets {
            from: batches.next_offset,
            ..offsets
        };
        sender
            .lanes
            .borrow_mut()
            .sent(core.reactor.recent(), lane, next, size);
        if size > 0 && next.from < source.replica.log().state().log_end_offset {
            sender.lanes.borrow_mut().mark(lane);
        }
        source.replica.traffic.add_replicated(size);
        core.metrics.count(Counter::PushedBytes, size as u64);
        if core.breaks_replication(BrokenReplication::CountsPushedAsStored) {
            self.count(
                source,
                StoredOffsets {
                    end: next.from,
                    log_start_offset: -1,
                },
            );
        }
        size
    }

    /// Counts an acknowledgement like a fetch at the same offset.
    fn count(&self, source: &Source, stored: StoredOffsets) {
        let fetch = FollowerFetch {
            node_id: self.sender.follower_id,
            broker_epoch: self.sender.broker_epoch,
            offset: stored.end,
            log_start_offset: stored.log_start_offset,
            is_eligible: false,
        };
        source.replica.follower_fetched(&self.core, fetch);
    }

    /// A heartbeat repeats the last acknowledgement of each lane that has stored everything. The
    /// leader also sends the offsets that no append has carried.
    fn refresh_idle_lanes(&self) {
        let sender = &self.sender;
        sender.failure_count.set(0);
        let replication = &self.core.replication;
        let patience = replication
            .silence_max()
            .min(replication.config.replica_lag_time_max);
        let stride =
            patience.as_millis() as u64 / REFRESH_COUNT_MIN / u64::from(heartbeat_ms(&self.core));
        // Responses to probes are too rare to rotate among the lanes.
        let is_quiet = sender.socket.heartbeats.borrow().is_quiet();
        let is_rare = self.was_quiet.replace(is_quiet) || is_quiet;
        let stride = if is_rare { 1 } else { stride.max(1) };
        let lanes = sender.lanes.borrow_mut().due_at_heartbeat(stride);
        for lane in lanes {
            let Some(source) = sender.source_or_close(lane) else {
                continue;
            };
            let progress = sender
                .lanes
                .borrow()
                .get(lane)
                .and_then(|it| it.sent.zip(it.stored));
            let Some((sent, stored)) = progress else {
                continue;
            };
            if stored.end == sent.from {
                self.count(&source, stored);
            }
            if source.offsets(sent.from) != sent {
                sender.lanes.borrow_mut().mark(lane);
            }
        }
    }
}

impl End for Outgoing {
    fn fill(&self) {
        let (lanes, mut size) = (&self.sender.lanes, 0);
        while size < SEND_SIZE_MAX {
            let next = lanes
                .borrow_mut()
                .next_to_send()
                .map(|(permit, it)| (permit, it.clone()));
            let Some((permit, source)) = next else { break };
            size += self.push(permit, &source);
        }
        self.request_window(Demand::grow);
        if self.core.reactor.is_simulated() {
            lanes.borrow().check_invariants();
        }
    }

    fn receive(
        &self,
        messages: &mut Vec<(LaneId, LaneMessage)>,
        has_heartbeat: bool,
    ) -> Result<(), StreamError> {
        self.check_follower()?;
        let (sender, now) = (&self.sender, self.core.reactor.recent());
        for (lane, message) in messages.drain(..) {
            let Some(source) = sender.source_or_close(lane) else {
                continue;
            };
            match message {
                LaneMessage::Stored(stored) => {
                    sender.lanes.borrow_mut().stored(now, lane, stored)?;
                    self.count(&source, stored);
                }
                LaneMessage::Accept { end, last_epoch } if source.continues(end, last_epoch) => {
                    sender.lanes.borrow_mut().accept(lane, end)?;
                    sender.former_lanes.borrow_mut().remove(&lane);
                }
                LaneMessage::Accept { .. } => sender.close(lane),
                LaneMessage::Close => sender.forget(lane),
                LaneMessage::Offer { .. } | LaneMessage::Append(..) => {
                    return Err(StreamError::WrongDirection);
                }
            }
        }
        if has_heartbeat {
            self.refresh_idle_lanes();
        }
        if sender.lanes.borrow().can_send() {
            sender.socket.has_work.notify_all();
        }
        Ok(())
    }

    fn control(&self, message: Control) -> Result<(), StreamError> {
        if let Control::Window(size) = message
            && self
                .demand
                .borrow_mut()
                .as_mut()
                .is_some_and(|it| it.granted(size))
        {
            self.sender.lanes.borrow_mut().grant(size as usize);
            self.request_window(Demand::grow);
            return Ok(());
        }
        Err(StreamError::Unexpected(message))
    }

    fn has_lanes(&self) -> bool {
        !self.sender.lanes.borrow().is_empty()
    }

    fn is_settled(&self) -> bool {
        self.demand.borrow().as_ref().is_some_and(Demand::is_idle)
            && self.sender.lanes.borrow().is_settled()
    }

    fn tick(&self) -> Result<(), StreamError> {
        if self.core.replication.is_stopping() {
            return Err(StreamError::Obsolete);
        }
        self.close_unauthorized_lanes();
        let stalled = self.sender.lanes.borrow().stalled(self.core.reactor.now());
        stalled.into_iter().for_each(|lane| self.sender.close(lane));
        self.request_window(Demand::renew);
        self.check_follower()
    }
}
