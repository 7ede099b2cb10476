//! Measures a link or a disk with a fixed amount of work, which does not queue with records.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use ringlog_client::client::Connection;
use ringlog_io::Reactor;
use ringlog_protocol::messages::FetchRequest;
use ringlog_protocol::messages::fetch_request::ReplicaState;
use ringlog_protocol::speed_test::{SpeedTest, TAG, TEST_SIZE};
use ringlog_protocol::types::{DirectoryId, NodeId, ShardId};
use ringlog_storage::log::DiskProbe;

use crate::shard::kernel::broker_connection::BrokerCallError;
use crate::shard::kernel::calls::ReplyTo;
use crate::shard::kernel::core::{Core, Shard};
use crate::shard::kernel::links::{LinkCall, Links};

const FETCH_VERSION: i16 = 15;

/// The time after which a test counts as failed.
const TEST_TIME_MAX: Duration = Duration::from_secs(10);

/// The requests of a link's test. They grow as TCP's window does, and each exceeds a jumbo frame.
const CHUNK_SIZES: [usize; 4] = [16 << 10, 48 << 10, 64 << 10, 128 << 10];

/// The round trips that a link's test may need with any bandwidth. It begins with a ping, and each
/// piece can take two or three while TCP's window grows.
const ROUND_TRIP_COUNT_MAX: u32 = 12;

/// A link's test sends no further request once it has taken this much longer than its round trips,
/// so that it does not clog a slow link.
const SENDING_TIME_MAX: Duration = Duration::from_secs(1);

/// Further tests of a hung disk fail at once.
const DISK_WAITERS_MAX: usize = 1024;

#[derive(Default)]
pub(super) struct SpeedTests {
    /// Responses return in order, so these have connections of their own.
    of_links: Links<TestCall>,
    others: Links<TestCall>,
    disk_waiters: RefCell<BTreeMap<DirectoryId, Vec<ReplyTo<Option<Duration>>>>>,
}

impl SpeedTests {
    pub(super) fn stop(&self) {
        self.of_links.stop();
        self.others.stop();
    }
}

struct TestCall {
    sender: NodeId,
    work: Work,
}

#[derive(Clone, Copy)]
enum Work {
    Ping,
    /// Sends the pieces of a link's test, for about this time at most.
    Pieces(Duration),
    /// The other broker runs and times this test.
    Remote(SpeedTest),
}

impl TestCall {
    async fn send(
        &self,
        connection: &Connection,
        test: SpeedTest,
        padding_size: usize,
    ) -> Result<Option<Duration>, BrokerCallError> {
        let request = FetchRequest::default()
            .with_replica_state(ReplicaState::default().with_replica_id(self.sender.into()))
            .with_unknown_tagged_fields(test.to_tags(padding_size));
        let response = connection.call_within(FETCH_VERSION, &request, TEST_TIME_MAX);
        let micros = TAG.read(&response.await?.unknown_tagged_fields);
        Ok(micros.and_then(Result::ok).map(Duration::from_micros))
    }

    async fn time_ping(
        &self,
        reactor: &Reactor,
        connection: &Connection,
    ) -> Result<Option<Duration>, BrokerCallError> {
        let began = reactor.now();
        let response = self.send(connection, SpeedTest::Link, 0).await?;
        Ok(response.map(|_| reactor.now().since(began)))
    }

    /// Returns the time that the link needs for [`TEST_SIZE`] bytes.
    async fn time_link(
        &self,
        reactor: &Reactor,
        connection: &Connection,
        time_max: Duration,
    ) -> Result<Option<Duration>, BrokerCallError> {
        let began = reactor.now();
        let mut sent_size = 0;
        for size in CHUNK_SIZES {
            let response = self.send(connection, SpeedTest::Link, size).await?;
            if response.is_none() {
                return Ok(None);
            }
            sent_size += size;
            if reactor.now().since(began) >= time_max {
                break;
            }
        }
        let factor = TEST_SIZE as f64 / sent_size as f64;
        Ok(Some(reactor.now().since(began).mul_f64(factor)))
    }
}

impl LinkCall for TestCall {
    type Outcome = Option<Duration>;

    async fn exchange(
        reactor: &Reactor,
        connection: &Connection,
        calls: Vec<TestCall>,
    ) -> Result<Vec<Option<Duration>>, BrokerCallError> {
        let mut times = Vec::new();
        for call in calls {
            times.push(match call.work {
                Work::Ping => call.time_ping(reactor, connection).await?,
                Work::Pieces(time_max) => call.time_link(reactor, connection, time_max).await?,
                Work::Remote(test) => call.send(connection, test, 0).await?,
            });
        }
        Ok(times)
    }
}

impl Core {
    /// On shard 0: times a write. All brokers that ask meanwhile get its time, so that their number
    /// does not slow the disk down.
    fn test_disk(self: &Rc<Core>, id: DirectoryId, to: ReplyTo<Option<Duration>>) {
        let mut directories = self.online_directories().into_iter();
        let Some((_, directory)) = directories.find(|it| it.0 == id) else {
            return self.send_reply(to, None);
        };
        let mut all = self.replication.speed_tests.disk_waiters.borrow_mut();
        let waiters = all.entry(id).or_default();
        if waiters.len() >= DISK_WAITERS_MAX {
            return self.send_reply(to, None);
        }
        waiters.push(to);
        if waiters.len() > 1 {
            return;
        }
        let core = Rc::clone(self);
        let testing = async move {
            let began = core.reactor.now();
            let has_written = DiskProbe::new(directory).write_more(TEST_SIZE).await;
            let time = has_written.then(|| core.reactor.now().since(began));
            let waiters = &core.replication.speed_tests.disk_waiters;
            let waiters = waiters.borrow_mut().remove(&id).unwrap_or_default();
            waiters.into_iter().for_each(|to| core.send_reply(to, time));
        };
        self.reactor.spawn(testing).detach();
    }

    /// Returns how much of a link's test the distance to a broker can explain.
    pub(in crate::shard) fn distance_time(&self, node_id: NodeId) -> Duration {
        let round_trip = self.replication.brokers.round_trip(node_id);
        round_trip.unwrap_or_default() * ROUND_TRIP_COUNT_MAX
    }

    async fn call_for_test(self: &Rc<Core>, to: NodeId, work: Work) -> Option<Duration> {
        self.image().broker(to)?;
        let tests = &self.replication.speed_tests;
        let links = match work {
            Work::Ping | Work::Pieces(_) => &tests.of_links,
            Work::Remote(_) => &tests.others,
        };
        let sender = self.config.node_id;
        links.call(self, to, TestCall { sender, work }).await?
    }

    async fn test_link(self: &Rc<Core>, to: NodeId) -> Option<Duration> {
        let ping_time = self.call_for_test(to, Work::Ping).await?;
        self.replication.brokers.record_ping(self, to, ping_time);
        let time_max = SENDING_TIME_MAX + self.distance_time(to);
        let time = self.call_for_test(to, Work::Pieces(time_max)).await?;
        Some(ping_time + time)
    }

    /// Returns how long a broker, which may be this one, needs for a test. `None` if it fails.
    pub(in crate::shard) async fn test_speed(
        self: &Rc<Core>,
        node_id: NodeId,
        test: SpeedTest,
    ) -> Option<Duration> {
        let is_own = node_id == self.config.node_id;
        match test {
            SpeedTest::Link if is_own => Some(Duration::ZERO),
            SpeedTest::Link => self.test_link(node_id).await,
            _ if !is_own => self.call_for_test(node_id, Work::Remote(test)).await,
            SpeedTest::LinkTo(peer) => self.test_link(peer).await,
            SpeedTest::Disk(id) => {
                let start = move |core: &Rc<Core>, to| core.test_disk(id, to);
                self.ask(ShardId(0), start).await?
            }
        }
    }
}

impl Shard {
    /// Runs a test for another broker.
    pub(crate) async fn run_speed_test(&self, test: SpeedTest) -> Option<Duration> {
        self.core.test_speed(self.core.config.node_id, test).await
    }
}
