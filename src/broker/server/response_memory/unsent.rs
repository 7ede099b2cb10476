//! One shard's limit on the responses that are being built or wait to be read.
//!
//! A request reserves memory by its own size, but a few bytes can ask for megabytes. So a response
//! counts with its real size, even above the limit. While the limit is exceeded:
//! - no *listing* begins, which is a response that grows with the cluster;
//! - connections that hold responses and do not read are closed.
//!
//! Other requests never wait here. The responses of Produce, Fetch and ShareFetch do not count,
//! because their memory is reserved before they are built.

use std::cell::Cell;
use std::future::Future;
use std::time::Duration;

use futures_lite::future;
use ringlog_io::{Notify, Reactor, Semaphore};
use ringlog_protocol::Api;
use ringlog_protocol::types::Monotonic;

/// The limit is `shard.request.memory.bytes` divided by this.
const REQUEST_MEMORY_DIVISOR: usize = 2;

/// The listings of a class that are built at a time. All can be added to a limit that is just
/// reached.
const PERMIT_COUNT: usize = 2;

/// A listing that waits for a hung disk or another node holds up the others at most this long.
const PERMIT_TIME_MAX: Duration = Duration::from_millis(500);

/// How long a client may read nothing while the limit is exceeded.
const STALL_TIME_MAX: Duration = Duration::from_secs(2);

/// The same while others suffer, so that a queue of silent clients is soon cleared.
const URGENT_STALL_TIME_MAX: Duration = Duration::from_millis(500);

/// A connection with no more bytes than this stays open, unless such connections fill the limit. A
/// consumer that is busy with its records often leaves a small response unread.
const NEGLIGIBLE_SIZE_MAX: usize = 4 << 10;

/// How a response counts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::server) enum ResponseClass {
    Immediate,
    Listing,
    /// A listing that producers and consumers need, so it does not queue behind the others.
    LargeMetadata,
}

impl ResponseClass {
    /// Returns `None` if an API's responses do not count. The handler of Metadata decides by the
    /// request. Coordinators' responses reserve request memory, and get an error instead of a wait.
    #[inline]
    pub(in crate::server) fn of(api: Api) -> Option<ResponseClass> {
        match api {
            Api::Produce | Api::Fetch | Api::ShareFetch => None,
            Api::DescribeAcls
            | Api::DescribeClientQuotas
            | Api::DescribeConfigs
            | Api::DescribeDelegationToken
            | Api::DescribeLogDirs
            | Api::DescribeProducers
            | Api::DescribeTopicPartitions
            | Api::DescribeUserScramCredentials
            | Api::ListConfigResources
            | Api::ListPartitionReassignments => Some(ResponseClass::Listing),
            _ => Some(ResponseClass::Immediate),
        }
    }
}

/// Which connections must give up their responses.
pub(in crate::server) struct Eviction {
    /// Connections with at most these bytes are left alone.
    pub(in crate::server) spared_size_max: usize,
    pub(in crate::server) stall_time_max: Duration,
}

/// The responses of one shard's connections.
pub(in crate::server) struct UnsentResponses {
    limit: usize,
    size: Cell<usize>,
    /// Like `size`, but no response weighs more than three quarters of the limit. One alone
    /// therefore neither holds up others nor endangers its connection.
    weight: Cell<usize>,
    /// Notified when the weight crosses the limit.
    crossed: Notify,
    listing_permits: Semaphore,
    metadata_permits: Semaphore,
    /// When the oldest listing that now waits for memory began to wait for its turn.
    waiting_since: Cell<Option<Monotonic>>,
}

impl UnsentResponses {
    pub(in crate::server) fn new(request_memory_size: usize) -> UnsentResponses {
        UnsentResponses {
            limit: request_memory_size / REQUEST_MEMORY_DIVISOR,
            size: Cell::new(0),
            weight: Cell::new(0),
            crossed: Notify::new(),
            listing_permits: Semaphore::new(PERMIT_COUNT),
            metadata_permits: Semaphore::new(PERMIT_COUNT),
            waiting_since: Cell::new(None),
        }
    }

    /// Returns the bytes of all responses.
    pub(in crate::server) fn size(&self) -> usize {
        self.size.get()
    }

    fn is_exceeded(&self) -> bool {
        self.weight.get() > self.limit
    }

    /// Changes the size of one response.
    pub(in crate::server) fn resize(&self, before: usize, after: usize) {
        let weigh = |size: usize| size.min(self.limit / 4 * 3);
        let was_exceeded = self.is_exceeded();
        self.size.update(|size| size - before + after);
        self.weight
            .update(|weight| weight - weigh(before) + weigh(after));
        if self.is_exceeded() != was_exceeded {
            self.crossed.notify_all();
        }
    }

    /// Completes when the limit is exceeded.
    pub(in crate::server) async fn exceeded(&self) {
        while !self.is_exceeded() {
            self.crossed.notified().await;
        }
    }

    /// Runs `listing` after the earlier ones of its class, once the limit is not exceeded. The
    /// caller must count the response before it yields.
    ///
    /// **Invariant:** this future is polled to its end. It holds up the others until then.
    pub(in crate::server) async fn in_turn<T>(
        &self,
        reactor: &Reactor,
        class: ResponseClass,
        listing: impl Future<Output = T>,
    ) -> T {
        let began = reactor.recent();
        let turn = match class {
            ResponseClass::LargeMetadata => self.metadata_permits.acquire(1).await,
            _ => self.listing_permits.acquire(1).await,
        };
        while self.is_exceeded() {
            let earliest = self.waiting_since.get().map_or(began, |it| it.min(began));
            self.waiting_since.set(Some(earliest));
            self.crossed.notified().await;
        }
        self.waiting_since.set(None);
        let give_up_turn = async move {
            reactor.sleep(PERMIT_TIME_MAX).await;
            drop(turn);
            future::pending().await
        };
        future::or(listing, give_up_turn).await
    }

    /// Returns which connections to close now, or `None` within the limit. `held_sizes` has the
    /// bytes of each connection, and `others_wait` says that requests wait for their memory.
    pub(in crate::server) fn eviction(
        &self,
        now: Monotonic,
        held_sizes: impl Iterator<Item = usize>,
        others_wait: bool,
    ) -> Option<Eviction> {
        if !self.is_exceeded() {
            return None;
        }
        let waited = self.waiting_since.get().map(|since| now.since(since));
        let is_urgent =
            others_wait || waited > Some(STALL_TIME_MAX) || self.weight.get() > 2 * self.limit;
        let negligible: usize = held_sizes.filter(|&it| it <= NEGLIGIBLE_SIZE_MAX).sum();
        Some(Eviction {
            spared_size_max: if negligible > self.limit / 4 {
                0
            } else {
                NEGLIGIBLE_SIZE_MAX
            },
            stall_time_max: if is_urgent {
                URGENT_STALL_TIME_MAX
            } else {
                STALL_TIME_MAX
            },
        })
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use ringlog_io::sim::{MachineId, SimOptions, Simulation};

    use super::*;

    const LIMIT: usize = 1 << 20;

    fn holding(sizes: &[usize]) -> UnsentResponses {
        let unsent = UnsentResponses::new(LIMIT * REQUEST_MEMORY_DIVISOR);
        sizes.iter().for_each(|&size| unsent.resize(0, size));
        unsent
    }

    fn eviction(sizes: &[usize]) -> Option<(usize, Duration)> {
        let eviction = holding(sizes).eviction(Monotonic(0), sizes.iter().copied(), false)?;
        Some((eviction.spared_size_max, eviction.stall_time_max))
    }

    #[test]
    fn connections_get_less_time_the_more_the_limit_is_exceeded() {
        let spared = NEGLIGIBLE_SIZE_MAX;
        assert_eq!(eviction(&[100 * LIMIT, 1000]), None);
        assert_eq!(eviction(&[LIMIT; 2]), Some((spared, STALL_TIME_MAX)));
        assert_eq!(eviction(&[LIMIT; 3]), Some((spared, URGENT_STALL_TIME_MAX)));
        assert_eq!(eviction(&[spared; 300]), Some((0, STALL_TIME_MAX)));
    }

    #[test]
    fn a_listing_waits_for_memory_but_not_for_hung_listings() {
        let simulation = Simulation::new(SimOptions::with_seed(1));
        simulation.run(MachineId::FIRST, |reactor| async move {
            let unsent = holding(&[LIMIT; 2]);
            let hung = || unsent.in_turn(&reactor, ResponseClass::Listing, future::pending::<()>());
            let next = unsent.in_turn(&reactor, ResponseClass::Listing, ready(()));
            let mut all = Box::pin(future::or(future::or(hung(), hung()), next));
            assert_eq!(reactor.timeout(2 * STALL_TIME_MAX, &mut all).await, None);
            let eviction = unsent.eviction(reactor.now(), [].into_iter(), false);
            assert_eq!(eviction.unwrap().stall_time_max, URGENT_STALL_TIME_MAX);
            unsent.resize(LIMIT, 0);
            assert_eq!(future::poll_once(&mut all).await, None);
            let metadata = unsent.in_turn(&reactor, ResponseClass::LargeMetadata, ready(()));
            assert_eq!(future::poll_once(metadata).await, Some(()));
            assert_eq!(reactor.timeout(2 * PERMIT_TIME_MAX, all).await, Some(()));
        });
    }
}
