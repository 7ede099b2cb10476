//! Fetches a shard's partitions from one leader.
//!
//! A fetch offset acknowledges the records below it, so each round stores its records before the
//! next one starts. One flush covers all partitions of the round. A partition whose disk is slow,
//! or that has an error, is left out so that the others continue.
//!
//! The exception is an offset below the leader's high watermark. It neither commits a record nor
//! admits its replica to the ISR, so such a replica stores one response while the next arrives.
//!
//! **Invariant:** a fetcher asks for nothing of a log directory that has yet to write more than one
//! of its responses, so at most two wait there.

mod selection;
mod window;

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures_lite::future;
use ringlog_client::client::{ClientError, Connection};
use ringlog_client::replica_session::Session;
use ringlog_io::Notify;
use ringlog_protocol::messages::fetch_request::ReplicaState;
use ringlog_protocol::messages::{FetchRequest, FetchResponse};
use ringlog_protocol::types::{KafkaErrorCode, Monotonic, NodeId, Offset, TopicIdPartition};
use ringlog_protocol::{Api, from_uuid};
use ringlog_state::partition::JOIN_TIME_MAX;

use self::selection::{Limit, Selection, limit_of, select};
use self::window::ResponseWindow;
use super::brokers::Broker;
use super::response::{self, Fetched};
use super::standing::StandingConnection;
use super::state::BrokenReplication;
use crate::shard::kernel::broker_connection::BrokerCallError;
use crate::shard::kernel::core::Core;
use crate::shard::kernel::replicas::replica::Replica;

/// The first version of Fetch with the follower's broker epoch, and the last that followers use.
const FETCH_VERSION_MIN: i16 = 15;
const FETCH_VERSION_MAX: i16 = 17;

/// How long a round waits for its records to be stored before it leaves partitions out.
const STORE_WAIT_MAX: Duration = Duration::from_millis(500);

/// A transfer says little about the speed if it is below this size and half of its reservation.
const TIMED_SIZE_MIN: usize = 128 << 10;

/// How long a partition that has lost its lane waits for a running request to end by itself.
const RETURN_WAIT_MAX: Duration = Duration::from_millis(20);
/// How long it then declines a new lane, so that it does not switch back and forth.
const PUSH_PAUSE: Duration = Duration::from_millis(250);
/// The first pause after an error. It doubles up to `replica.fetch.backoff.ms`. Most errors only
/// mean that the leader applies a metadata change a moment later than its follower.
const BACKOFF_MIN: Duration = Duration::from_millis(2);

/// An error is logged when it has occurred this many times in a row.
const LOGGED_FAILURE: u32 = 30;

/// Why a whole Fetch request failed.
#[derive(Debug, thiserror::Error)]
enum RoundError {
    #[error(transparent)]
    Connect(#[from] BrokerCallError),
    #[error(transparent)]
    Call(#[from] ClientError),
    #[error("{peer} does not support Fetch v{FETCH_VERSION_MIN}")]
    OldLeader { peer: String },
    #[error("{0}")]
    Rejected(KafkaErrorCode),
}

/// A shard's fetchers, by leader. They outlast the processes of their leaders.
#[derive(Default)]
pub(super) struct Fetchers(RefCell<BTreeMap<NodeId, Rc<Fetcher>>>);

impl Fetchers {
    fn of(&self, leader_id: NodeId) -> Rc<Fetcher> {
        Rc::clone(self.0.borrow_mut().entry(leader_id).or_default())
    }

    pub(super) fn partition_count(&self) -> usize {
        let fetchers = self.0.borrow();
        fetchers
            .values()
            .map(|it| it.partitions.borrow().len())
            .sum()
    }

    /// Returns the number of leaders that have partitions to fetch.
    fn leader_count(&self) -> usize {
        let fetchers = self.0.borrow();
        let has_partitions = |it: &&Rc<Fetcher>| !it.partitions.borrow().is_empty();
        fetchers.values().filter(has_partitions).count()
    }

    pub(super) fn has_partitions(&self, leader_id: NodeId) -> bool {
        !self.of(leader_id).partitions.borrow().is_empty()
    }

    pub(super) fn followed(
        &self,
        leader_id: NodeId,
        of: &TopicIdPartition,
    ) -> Option<Rc<Followed>> {
        self.of(leader_id).partitions.borrow().get(of).cloned()
    }

    /// Takes back a follower whose lane has closed.
    pub(super) fn resume(&self, now: Monotonic, followed: &Rc<Followed>, leader_id: NodeId) {
        followed.pushable_at.set(now + PUSH_PAUSE);
        self.add(now, followed, leader_id).returned.notify_all();
    }

    fn add(&self, now: Monotonic, followed: &Rc<Followed>, leader_id: NodeId) -> Rc<Fetcher> {
        let (replica, fetcher) = (&followed.replica, self.of(leader_id));
        assert!(
            !replica.incoming_lane.is_open(),
            "a follower has one source"
        );
        followed.added_at.set(now);
        fetcher
            .partitions
            .borrow_mut()
            .insert(replica.partition(), Rc::clone(followed));
        fetcher
    }
}

#[derive(Default)]
struct Fetcher {
    window: RefCell<ResponseWindow>,
    partitions: RefCell<BTreeMap<TopicIdPartition, Rc<Followed>>>,
    /// A partition was added or has a new leader epoch, or the last one was removed.
    changed: Notify,
    /// A partition has lost its lane.
    returned: Notify,
    /// The shortest round with a copy of the balancer, which stands for the idle link's latency.
    copy_time_min: Cell<Option<Duration>>,
    /// Since when a log directory has been left out for its unwritten bytes.
    backlogged_at: Cell<Option<Monotonic>>,
}

impl Fetcher {
    /// Records a round that has just received `size` bytes.
    fn time_round(&self, core: &Core, began: Monotonic, size: usize, waits_for_disk: bool) {
        let now = core.reactor.recent();
        let mut window = self.window.borrow_mut();
        if size == 0 && waits_for_disk {
            window.waited_for_disk(now.since(began));
        } else {
            window.received(began, now, size);
        }
    }

    async fn wait_until_stored(&self, core: &Core, appended: &[Rc<Followed>]) {
        let began = core.reactor.recent();
        let storing = stored(core, appended);
        core.reactor.timeout(STORE_WAIT_MAX, storing).await;
        let time = core.reactor.recent().since(began);
        self.window.borrow_mut().waited_for_disk(time);
    }

    /// Adjusts the pace of the balancer's copies after a round that has stored `size` bytes.
    fn time_copy(&self, core: &Core, began: Monotonic, size: usize, reserved_size: usize) {
        let time = core.reactor.now().since(began);
        let time_min = self.copy_time_min.get().map_or(time, |it| it.min(time));
        self.copy_time_min.set(Some(time_min));
        if size >= TIMED_SIZE_MIN.min(reserved_size / 2) {
            core.replication
                .throttles
                .pace()
                .record(size, time - time_min);
        }
    }
}

/// A partition in one leader epoch.
pub(super) struct Followed {
    pub(super) replica: Rc<Replica>,
    failure_count: Cell<u32>,
    /// The error that was logged, until a fetch succeeds.
    pub(super) error: RefCell<Option<String>>,
    retry_at: Cell<Monotonic>,
    pushable_at: Cell<Monotonic>,
    /// When it last entered a fetcher.
    added_at: Cell<Monotonic>,
    /// The leader's high watermark at two times at least [`JOIN_TIME_MAX`] apart, older first. Both
    /// begin as that of the first response.
    leader_marks: Cell<Option<[(Monotonic, Offset); 2]>>,
    /// The fetch offset and the leader's high watermark of the last response without a throttle.
    last_response: Cell<Option<(Offset, Offset)>>,
    /// When it last had a share of a throttle.
    copied_at: Cell<Monotonic>,
    /// When it was first fetched without a throttle.
    unthrottled_at: OnceCell<Monotonic>,
    /// The bytes of a backlog that it has received, and that do not count as stored yet.
    uncounted_size: Cell<u64>,
    /// The leader's high watermark in the last of those responses.
    copied_high_watermark: Cell<Option<Offset>>,
}

impl Followed {
    pub(super) fn new(replica: &Rc<Replica>) -> Rc<Followed> {
        Rc::new(Followed {
            replica: Rc::clone(replica),
            failure_count: Cell::new(0),
            error: RefCell::default(),
            retry_at: Cell::default(),
            pushable_at: Cell::default(),
            added_at: Cell::default(),
            leader_marks: Cell::new(None),
            last_response: Cell::new(None),
            copied_at: Cell::default(),
            unthrottled_at: OnceCell::new(),
            uncounted_size: Cell::new(0),
            copied_high_watermark: Cell::new(None),
        })
    }

    pub(super) fn can_be_pushed(&self, core: &Core) -> bool {
        self.failure_count.get() == 0 && self.pushable_at.get() <= core.reactor.recent()
    }

    /// Returns whether it lacks only the last moments' records. Its leader may then hold the high
    /// watermark back until it joins the ISR, so a throttle would delay producers.
    fn has_caught_up(&self) -> bool {
        let end = self.replica.log().state().log_end_offset;
        self.leader_marks
            .get()
            .is_some_and(|[older, _]| older.1 <= end)
    }

    /// Returns whether the replica lags far, and its partition takes writes without it. A degraded
    /// replica is exempt, because it must show that it can keep up.
    fn copies_backlog(&self, core: &Core) -> bool {
        let follower = self.replica.state.role.follower();
        if follower.is_none_or(|it| it.is_in_sync) || self.has_caught_up() {
            return false;
        }
        let (image, of) = (core.image(), self.replica.partition());
        image.partition(of).is_some_and(|state| {
            !image.is_under_min_isr(of) && !image.is_degraded(state, core.config.node_id)
        })
    }

    /// Counts a response of a backlog, whose `size` bytes began at `offset`.
    fn received_backlog(&self, core: &Core, offset: Offset, high_watermark: Offset, size: usize) {
        self.uncounted_size.update(|it| it + size as u64);
        let count = self.replica.log().state().log_end_offset - offset;
        let before = self.copied_high_watermark.replace(Some(high_watermark));
        let appended_count = (high_watermark - before.unwrap_or(high_watermark)).max(0);
        let inflow_size = size as f64 * appended_count as f64 / count.max(1) as f64;
        let now = core.reactor.recent();
        core.throttles()
            .rebuild()
            .record(now, 0, inflow_size as u64);
    }

    fn count_stored_backlog(&self, core: &Core) {
        let received_size = self.uncounted_size.get();
        if received_size > 0 {
            let unwritten_size = self.replica.log().unwritten_bytes().min(received_size);
            self.uncounted_size.set(unwritten_size);
            let now = core.reactor.recent();
            let mut rebuild = core.throttles().rebuild();
            rebuild.record(now, received_size - unwritten_size, 0);
        }
    }

    /// Returns whether it may ask for the records after the end of its log.
    fn may_fetch(&self, core: &Core) -> bool {
        let replica = &self.replica;
        let is_catching_up = |(fetch_offset, high_watermark): (Offset, Offset)| {
            !replica.state.role.is_busy()
                && replica.log().state().log_end_offset < high_watermark
                && replica.stored_end(core) >= fetch_offset
        };
        replica.has_stored_all(core) || self.last_response.get().is_some_and(is_catching_up)
    }

    fn record_high_watermark(&self, now: Monotonic, offset: Offset) {
        self.leader_marks.update(|marks| match marks {
            None => Some([(now, offset); 2]),
            Some([_, newer]) if now.since(newer.0) >= JOIN_TIME_MAX => Some([newer, (now, offset)]),
            recent => recent,
        });
    }

    pub(super) fn succeeded(&self) {
        self.failure_count.set(0);
        self.error.take();
    }

    /// Ends a pause after failures.
    pub(super) fn resume(&self) {
        self.succeeded();
        self.retry_at.take();
    }

    /// Leaves the partition out for a while. Logs the reason once if it persists.
    pub(super) fn failed(&self, core: &Core, reason: impl std::fmt::Display) {
        let count = self.failure_count.get().saturating_add(1);
        self.failure_count.set(count);
        // Partitions that have failed at different times share their retries.
        let pause = backoff(core, count);
        let earliest = core.reactor.now() + pause / 2;
        self.retry_at.set(Monotonic(
            earliest.0.next_multiple_of(pause.as_nanos() as u64 / 2),
        ));
        let partition = self.replica.log().partition();
        if count == LOGGED_FAILURE {
            self.error.replace(Some(reason.to_string()));
            logging::warn!(%partition, %reason, "cannot replicate the partition; retrying");
        } else {
            logging::debug!(%partition, %reason, "cannot replicate the partition; retrying");
        }
    }
}

pub(super) fn backoff(core: &Core, failure_count: u32) -> Duration {
    let longest = core.replication.config.replica_fetch_backoff;
    (BACKOFF_MIN * (1 << failure_count.min(16))).min(longest.max(BACKOFF_MIN))
}

impl Core {
    /// Moves a follower to the fetcher of its new leader, or starts it over in a new epoch.
    pub(in crate::shard) fn change_source(
        self: &Rc<Core>,
        replica: &Rc<Replica>,
        before: Option<NodeId>,
        source: Option<NodeId>,
    ) {
        self.stop_following(replica, before);
        let Some(leader_id) = source else { return };
        let (followed, fetchers) = (Followed::new(replica), &self.replication.fetchers);
        let fetcher = fetchers.add(self.reactor.now(), &followed, leader_id);
        fetcher.changed.notify_all();
        if self.breaks_replication(BrokenReplication::TruncatesToHighWatermark) {
            response::truncate_to_high_watermark(self, followed);
        }
    }

    /// Closes a follower's lane, or removes it from the fetcher for `source`.
    pub(in crate::shard) fn stop_following(&self, replica: &Replica, source: Option<NodeId>) {
        replica.incoming_lane.close(self);
        if let Some(fetcher) = source.map(|id| self.replication.fetchers.of(id)) {
            let mut partitions = fetcher.partitions.borrow_mut();
            if partitions.remove(&replica.partition()).is_some() && partitions.is_empty() {
                fetcher.changed.notify_all();
            }
        }
    }
}

/// Fetches from one process of a leader until the future is dropped.
pub(super) async fn run(core: &Rc<Core>, leader: &Broker) {
    let fetcher = core.replication.fetchers.of(leader.node_id);
    let (mut session, mut failure_count) = (Session::default(), 0_u32);
    loop {
        let Err(reason) = round(core, &fetcher, &leader.for_fetches, &mut session).await else {
            failure_count = 0;
            continue;
        };
        session.restart();
        failure_count = failure_count.saturating_add(1);
        if failure_count == LOGGED_FAILURE {
            let broker = leader.node_id;
            logging::warn!(broker, %reason, "cannot fetch from the broker; retrying");
        }
        let pause = backoff(core, failure_count);
        core.reactor
            .timeout(pause, fetcher.changed.notified())
            .await;
    }
}

async fn round(
    core: &Rc<Core>,
    fetcher: &Fetcher,
    standing: &StandingConnection,
    session: &mut Session,
) -> Result<(), RoundError> {
    let connection = standing.open(core).await?;
    let (changed, returned) = (fetcher.changed.notified(), fetcher.returned.notified());
    if fetcher.partitions.borrow().is_empty() {
        session.restart();
        return Ok(standing
            .idle(core, &connection, future::or(changed, returned))
            .await?);
    }
    let changed = future::or(changed, async {
        returned.await;
        core.reactor.sleep(RETURN_WAIT_MAX).await;
    });
    let Selection {
        wanted,
        wait,
        response_size_max,
        reservation,
        backlog_reservation,
        waits_for_disk,
    } = select(core, fetcher);
    let began = core.reactor.recent();
    if wanted.is_empty() {
        let due = future::or(changed, core.reactor.sleep(wait));
        standing.idle(core, &connection, due).await?;
        fetcher.time_round(core, began, 0, waits_for_disk);
        return Ok(());
    }
    let size_max = fetcher.window.borrow_mut().size_max(began);
    let size_max = size_max.min(response_size_max);
    let request = complete(core, session.request(&wanted), wait, size_max);
    let timeout = wait + core.replication.config.replica_socket_timeout;
    let call = connection.call_within(fetch_version(&connection)?, &request, timeout);
    let responded = async { standing.watch(core, call).await.map(Some) };
    // A new partition cannot wait for the long poll, which ends when another request arrives.
    let replaced = async {
        changed.await;
        standing.ping(core, &connection).await.map(|()| None)
    };
    let Some(response) = future::or(responded, replaced).await? else {
        session.restart();
        return Ok(());
    };
    match KafkaErrorCode::from_code(response.error_code) {
        KafkaErrorCode::NONE => session.responded(response.session_id),
        error => return Err(RoundError::Rejected(error)),
    }
    let size = records_size(&response);
    fetcher.time_round(core, began, size, waits_for_disk);
    let is_paced = backlog_reservation.is_some();
    let appended = apply(core, fetcher, session, response, is_paced);
    drop(backlog_reservation);
    let reserved_size = reservation.map(|it| it.size);
    if !appended.is_empty() {
        fetcher.wait_until_stored(core, &appended).await;
    }
    if let Some(reserved_size) = reserved_size.filter(|_| size > 0) {
        fetcher.time_copy(core, began, size, reserved_size);
    }
    Ok(())
}

fn records_size(response: &FetchResponse) -> usize {
    let partitions = response.responses.iter().flat_map(|it| &it.partitions);
    partitions
        .flat_map(|it| &it.records)
        .map(|it| it.len())
        .sum()
}

fn fetch_version(connection: &Connection) -> Result<i16, RoundError> {
    match connection.version(Api::Fetch, FETCH_VERSION_MAX) {
        Ok(version @ FETCH_VERSION_MIN..) => Ok(version),
        _ => Err(RoundError::OldLeader {
            peer: connection.peer().to_string(),
        }),
    }
}

fn complete(core: &Core, request: FetchRequest, wait: Duration, size_max: usize) -> FetchRequest {
    let size_max = i32::try_from(size_max).unwrap_or(i32::MAX);
    let sender = ReplicaState::default()
        .with_replica_id(core.config.node_id.into())
        .with_replica_epoch(core.broker_epoch());
    request
        .with_replica_state(sender)
        .with_max_wait_ms(i32::try_from(wait.as_millis()).unwrap_or(i32::MAX))
        .with_min_bytes(1)
        .with_max_bytes(size_max)
}

/// Hands each partition its part of a response, and returns those that have something to store.
fn apply(
    core: &Rc<Core>,
    fetcher: &Fetcher,
    session: &mut Session,
    response: FetchResponse,
    is_paced: bool,
) -> Vec<Rc<Followed>> {
    let (mut storing, mut has_ignored_offsets) = (Vec::new(), false);
    for topic in response.responses {
        let topic_id = from_uuid(topic.topic_id);
        for data in topic.partitions {
            let partition = TopicIdPartition {
                topic_id,
                partition: data.partition_index,
            };
            let followed = fetcher.partitions.borrow().get(&partition).cloned();
            let (Some(followed), Some(position)) = (followed, session.position(&partition)) else {
                has_ignored_offsets = true;
                continue;
            };
            let replica = Rc::clone(&followed.replica);
            let size = data.records.as_ref().map_or(0, |it| it.len());
            let high_watermark = data.high_watermark;
            if data.error_code == 0 && high_watermark >= 0 {
                followed.record_high_watermark(core.reactor.recent(), high_watermark);
            }
            let limit = limit_of(core, &replica);
            let is_backlog = size > 0 && limit.is_none() && followed.copies_backlog(core);
            let throttles = core.throttles();
            let throttle = match limit {
                Some(Limit::Operator(_)) => Some(&throttles.follower),
                Some(Limit::Balancer(_)) => Some(&throttles.balancer),
                None => (is_backlog && is_paced).then_some(&throttles.backlogs),
            };
            let is_valid = data.error_code == 0 && data.diverging_epoch.end_offset < 0;
            let response = (position.offset, high_watermark);
            followed
                .last_response
                .set((is_valid && throttle.is_none()).then_some(response));
            throttle.into_iter().for_each(|it| it.charge(size));
            has_ignored_offsets |=
                data.diverging_epoch.end_offset >= 0 || !response::is_at(&replica, position);
            response::apply(
                core,
                Fetched {
                    followed: Rc::clone(&followed),
                    position,
                    data,
                },
            );
            if is_backlog {
                followed.received_backlog(core, position.offset, high_watermark, size);
            }
            if !followed.may_fetch(core) {
                storing.push(followed);
            }
        }
    }
    if has_ignored_offsets {
        // The session would not repeat them.
        session.restart();
    }
    storing
}

async fn stored(core: &Core, storing: &[Rc<Followed>]) {
    for followed in storing {
        let replica = &followed.replica;
        let follows = || {
            replica
                .state
                .role
                .follower()
                .is_some_and(|it| it.source.is_some())
        };
        while follows() && !replica.incoming_lane.is_open() && !followed.may_fetch(core) {
            replica.changed.notified().await;
        }
    }
}
