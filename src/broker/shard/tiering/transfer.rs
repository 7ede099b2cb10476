//! The puts of consecutive segments. They overlap, and each is retried without the others.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use ringlog_io::store::{Lane, StoreErrorKind};
use ringlog_io::{SharedPermit, Task};
use ringlog_protocol::metrics::{Counter, Work};
use ringlog_protocol::types::{Monotonic, Offset};
use ringlog_storage::remote::Claim;

use super::rounds::backoff;
use super::session::{Failure, Leadership};
use super::state::{Activity, Tiering};
use crate::shard::kernel::features::Feature;

/// A put is retried for this many times the longest backoff. Retention waits meanwhile.
const RETRY_TIME_FACTOR: u32 = 4;

/// Uploads pause for about six round trips around each manifest. A backlog is therefore uploaded
/// for this many round trips between two manifests, up to the time limit.
const ROUND_TRIP_COUNT: u32 = 100;
const UNCONFIRMED_TIME_MAX: Duration = Duration::from_secs(10);

/// The base offset of the first segment that lacks an object, and the cause.
pub(super) type Incomplete = (Offset, Failure);

/// Owned by a leader's round.
///
/// **Invariant:** its owner awaits [`Transfer::finish`], also after a failure, so that the
/// collection of orphans finds every object.
pub(super) struct Transfer {
    leadership: Leadership,
    permit: Option<SharedPermit>,
    commit_at: Monotonic,
    /// The base offset of the segment whose puts are being started.
    base_offset: Offset,
    requests: Vec<Task<()>>,
    incomplete: Rc<RefCell<Option<Incomplete>>>,
}

impl Transfer {
    pub(super) fn new(leadership: &Leadership) -> Transfer {
        Transfer {
            leadership: leadership.clone(),
            permit: None,
            commit_at: Monotonic(0),
            base_offset: 0,
            requests: Vec::new(),
            incomplete: Rc::default(),
        }
    }

    /// Checks the claim, because segments must not fill the mount point of a store that has gone.
    /// Only the first segment waits for the result.
    pub(super) async fn begin_segment(
        &mut self,
        claim: &Claim,
        base_offset: Offset,
    ) -> Result<(), Failure> {
        let this = self.leadership.clone();
        self.base_offset = base_offset;
        if self.permit.is_some() {
            self.spawn(async move { this.retry(|_| this.check_claim()).await });
            return Ok(());
        }
        let permit = Tiering::of(&this.core).node.uploads.acquire(1);
        self.permit = Some(this.unless_leaving(permit).await?);
        let started_at = this.core.reactor().now();
        this.unless_leaving(claim.check()).await??;
        let round_trip = this.core.reactor().now().since(started_at);
        self.commit_at = started_at + UNCONFIRMED_TIME_MAX.min(round_trip * ROUND_TRIP_COUNT);
        Ok(())
    }

    pub(super) fn is_commit_due(&self) -> bool {
        self.leadership.core.reactor().now() >= self.commit_at
    }

    /// Fails if a request has been given up.
    pub(super) fn check(&self) -> Result<(), Failure> {
        let incomplete = self.incomplete.borrow().clone();
        incomplete.map_or(Ok(()), |(_, failure)| Err(failure))
    }

    /// Starts a put of the current segment. `on_success` is dropped when the put ends.
    pub(super) fn put(
        &mut self,
        key: String,
        chunks: Vec<Bytes>,
        on_success: impl FnOnce() + 'static,
    ) {
        let this = self.leadership.clone();
        self.spawn(async move {
            let (this, key, chunks) = (&this, &key, &chunks);
            let put = |is_retry| async move {
                if is_retry {
                    this.check_claim().await?;
                }
                Ok(this
                    .store
                    .put(Lane::Copy, key.clone(), chunks.clone())
                    .await?)
            };
            this.retry(put).await.map(|()| on_success())
        });
    }

    fn spawn(&mut self, request: impl Future<Output = Result<(), Failure>> + 'static) {
        let (base_offset, incomplete) = (self.base_offset, Rc::clone(&self.incomplete));
        let this = self.leadership.clone();
        let request = this.core.working(Work::Uploads, request);
        let request = self.leadership.core.reactor().spawn_background(async move {
            if let Err(failure) | Ok(Err(failure)) = this.unless_leaving(request).await {
                let mut first = incomplete.borrow_mut();
                if first.as_ref().is_none_or(|it| base_offset < it.0) {
                    *first = Some((base_offset, failure));
                }
            }
        });
        self.requests.retain(|it| !it.is_finished());
        self.requests.push(request);
    }

    pub(super) async fn finish(self) -> Result<(), Incomplete> {
        for request in self.requests {
            request.await;
        }
        self.incomplete.take().map_or(Ok(()), Err)
    }
}

impl Leadership {
    async fn check_claim(&self) -> Result<(), Failure> {
        let claim = self.session.claim().ok_or(Failure::Interrupted)?;
        claim.check().await?;
        self.policy().map(drop)
    }

    /// Repeats `request` while the store is unavailable. Its argument is true for a retry.
    async fn retry<F: Future<Output = Result<(), Failure>>>(
        &self,
        request: impl Fn(bool) -> F,
    ) -> Result<(), Failure> {
        let (core, settings) = (&self.core, Tiering::of(&self.core).settings.get());
        let time_max = settings.retry_backoff_max.saturating_mul(RETRY_TIME_FACTOR);
        let (mut failure_count, mut first_failed_at) = (0, None);
        loop {
            let error = match request(failure_count > 0).await {
                Err(Failure::Remote(it)) if it.kind() == Some(StoreErrorKind::Unavailable) => it,
                outcome => return outcome,
            };
            let now = core.reactor().now();
            if now.since(*first_failed_at.get_or_insert(now)) >= time_max
                || Tiering::of(core).is_draining.get()
            {
                return Err(error.into());
            }
            self.policy()?;
            core.metrics().count(Counter::RemoteErrors, 1);
            if Tiering::of(core).may_log(Activity::Maintenance, now) {
                logging::warn!(partition = %self.replica.log().partition(), %error,
                    "the store is unavailable; retrying a part of an upload");
            }
            failure_count += 1;
            core.reactor()
                .sleep(backoff(core, settings, failure_count))
                .await;
        }
    }
}
