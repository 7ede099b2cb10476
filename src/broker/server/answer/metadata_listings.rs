//! Keeps a crowd of clients that list many topics from occupying a shard: they share encoded
//! Metadata responses, and alternate with the shard's other work.
//!
//! **Invariant:** a response is reused only if the same bytes would be encoded again. Permissions
//! are checked for every request, and their result is part of the key.

use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use bytes::Bytes;
use futures_lite::future;
use ringlog_io::{CpuShare, Permit, Priority, Reactor, Semaphore, oneshot};
use ringlog_protocol::types::NodeId;
use ringlog_protocol::{FRAME_PREFIX_SIZE, StrBytes};
use ringlog_state::metadata::MetadataImage;

use super::ResponseParts;
use crate::server::close_reason::CloseReason;

/// The responses that a broker keeps, and their bytes including the keys.
const CACHED_COUNT_MAX: usize = 16;
const CACHED_SIZE_MAX: usize = 8 << 20;

/// This much of a shared response is copied. It includes the correlation ID and the throttle time.
const HEAD_SIZE: usize = 1 << 10;

/// The shard serves its other connections after each larger response.
const UNPACED_SIZE_MAX: usize = 16 << 10;

/// What a response for all topics depends on, besides the image.
#[derive(PartialEq, Eq)]
pub(in crate::server) struct ListingKey {
    pub(in crate::server) version: i16,
    /// The ID, host and port of each broker that the client can reach.
    pub(in crate::server) brokers: Vec<(NodeId, StrBytes, i32)>,
    pub(in crate::server) cluster_operations: i32,
    /// For each topic of the image, `topic_authorized_operations`, or `None` if it is hidden.
    pub(in crate::server) topics: Vec<Option<i32>>,
}

struct Listing {
    /// Keeps the address from being reused, without keeping the image's contents.
    image: Weak<MetadataImage>,
    key: ListingKey,
    frame: Bytes,
}

impl Listing {
    fn is_of(&self, image: &Arc<MetadataImage>) -> bool {
        self.image.as_ptr() == Arc::as_ptr(image)
    }

    fn size(&self) -> usize {
        self.frame.len() + size_of_val(self.key.topics.as_slice())
    }
}

/// The latest responses for all topics, oldest first. All shards share it.
#[derive(Clone, Default)]
pub(in crate::server) struct ListingCache(Arc<Mutex<VecDeque<Listing>>>);

impl ListingCache {
    pub(in crate::server) fn get(
        &self,
        image: &Arc<MetadataImage>,
        key: &ListingKey,
        correlation_id: i32,
    ) -> Option<ResponseParts> {
        let listings = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let frame = &listings
            .iter()
            .find(|it| it.is_of(image) && it.key == *key)?
            .frame;
        let mut head = frame[..frame.len().min(HEAD_SIZE)].to_vec();
        head[FRAME_PREFIX_SIZE..][..size_of::<i32>()]
            .copy_from_slice(&correlation_id.to_be_bytes());
        let mut response = ResponseParts::from(Bytes::from(head));
        if frame.len() > HEAD_SIZE {
            response.append(frame.slice(HEAD_SIZE..).into());
        }
        Some(response)
    }

    pub(in crate::server) fn insert(
        &self,
        image: &Arc<MetadataImage>,
        key: ListingKey,
        frame: Bytes,
    ) {
        let mut listings = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        listings.retain(|it| it.is_of(image) && it.key != key);
        let image = Arc::downgrade(image);
        listings.push_back(Listing { image, key, frame });
        while listings.len() > CACHED_COUNT_MAX
            || listings.iter().map(Listing::size).sum::<usize>() > CACHED_SIZE_MAX
        {
            listings.pop_front();
        }
    }
}

/// One shard's queue of large Metadata requests. A connection has at most one in it.
pub(in crate::server) struct Listings {
    pub(in crate::server) cache: ListingCache,
    queue: Semaphore,
    cpu: Rc<CpuShare>,
}

impl Listings {
    pub(in crate::server) fn new(cache: &ListingCache) -> Listings {
        Listings {
            cache: cache.clone(),
            queue: Semaphore::new(1),
            cpu: Rc::default(),
        }
    }

    /// Calls `respond` after the earlier requests, and within their share of the shard's time.
    ///
    /// **Invariant:** only other tasks wait for the permit or hold it across an await. A reply is
    /// not polled while its client leaves an earlier response unread.
    pub(in crate::server) async fn in_turn(
        &self,
        reactor: &Reactor,
        respond: impl FnOnce() -> Result<ResponseParts, CloseReason>,
    ) -> Result<ResponseParts, CloseReason> {
        let has_time = future::poll_once(self.cpu.wait(reactor, Priority::Started)).await;
        let permit = has_time.and_then(|()| self.queue.try_acquire(1));
        if permit.is_none() {
            self.wait_for_turn(reactor).await;
        }
        // It runs in the reply, so that it counts towards the client's quota.
        let response = self.cpu.charged(reactor, async move { respond() }).await?;
        if let Some(permit) = permit.filter(|_| response.size() > UNPACED_SIZE_MAX) {
            reactor.spawn(end_turn(reactor.clone(), permit)).detach();
        }
        Ok(response)
    }

    async fn wait_for_turn(&self, reactor: &Reactor) {
        let (begin, begun) = oneshot::<()>();
        let (acquired, cpu, own) = (self.queue.acquire(1), Rc::clone(&self.cpu), reactor.clone());
        let turn = async move {
            let permit = acquired.await;
            cpu.wait(&own, Priority::Started).await;
            begin.send(());
            end_turn(own, permit).await;
        };
        reactor.spawn(turn).detach();
        begun.await;
    }
}

/// Lets the shard's other work run before the next request.
async fn end_turn(reactor: Reactor, permit: Permit) {
    reactor.yield_now().await;
    drop(permit);
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ringlog_io::sim::{MachineId, SimOptions, Simulation};

    use super::*;

    fn large() -> Result<ResponseParts, CloseReason> {
        Ok(Bytes::from(vec![0_u8; UNPACED_SIZE_MAX + 1]).into())
    }

    #[test]
    fn large_responses_take_turns_and_an_unpolled_one_blocks_no_other() {
        let simulation = Simulation::new(SimOptions::with_seed(1));
        simulation.run(MachineId::FIRST, |reactor| async move {
            let listings = Listings::new(&ListingCache::default());
            assert!(listings.in_turn(&reactor, large).await.is_ok());
            let mut unpolled = Box::pin(listings.in_turn(&reactor, large));
            assert!(future::poll_once(unpolled.as_mut()).await.is_none());
            let next = listings.in_turn(&reactor, large);
            assert!(
                reactor
                    .timeout(Duration::from_secs(1), next)
                    .await
                    .is_some()
            );
            assert!(unpolled.await.is_ok());
        });
    }
}
