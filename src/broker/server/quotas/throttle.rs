//! Charges a connection's requests to its quotas, and pauses it.

use std::cell::{Cell, RefCell};
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ringlog_base::metrics::ShardCounter;
use ringlog_base::protocol::{Api, CheckedBody, FRAME_PREFIX_SIZE};
use ringlog_base::types::Monotonic;
use ringlog_machines::metadata::{ClientQuotas, QuotaKind};
use ringlog_runtime::io::timed;

use super::buckets::Bucket;
use crate::server::authorization::{AclOperation, Resource};
use crate::server::dispatch::{Call, CloseReason, ReplyFuture};
use crate::server::node::Node;
use crate::server::session::Session;
use crate::shard::REPLICA_CLIENT_ID;

/// The longest pause after one request.
const PAUSE_MAX: Duration = Duration::from_secs(300);

/// Pauses with a shorter break between them count as one in the profile.
const BREAK_MAX: Duration = Duration::from_millis(20);

/// The quota state of one connection.
#[derive(Default)]
pub(in crate::server) struct Throttle {
    paused_since: Cell<Monotonic>,
    paused_until: Cell<Monotonic>,
    meter: RefCell<Option<Rc<Meter>>>,
}

impl Throttle {
    /// Continues the pauses of a connection that has moved. Its next request finds its buckets.
    pub(in crate::server) fn with_pauses(paused: Range<Monotonic>) -> Throttle {
        Throttle {
            paused_since: Cell::new(paused.start),
            paused_until: Cell::new(paused.end),
            meter: RefCell::default(),
        }
    }

    /// Returns the latest series of pauses.
    pub(in crate::server) fn paused(&self) -> Range<Monotonic> {
        self.paused_since.get()..self.paused_until.get()
    }

    /// Returns how long the connection's next request must still wait.
    pub(in crate::server) fn time_left(&self, now: Monotonic) -> Duration {
        self.paused_until.get().since(now)
    }
}

/// The buckets of one user and client ID, valid until the quotas change.
pub(in crate::server) struct Meter {
    quotas: Arc<ClientQuotas>,
    client_id: String,
    produce: Option<Arc<Bucket>>,
    fetch: Option<Arc<Bucket>>,
    request_time: Option<Arc<Bucket>>,
}

impl Meter {
    /// Returns the meter of a request, or `None` if no quota applies.
    #[inline]
    pub(in crate::server) fn of(call: &Call) -> Option<Rc<Meter>> {
        let meter = call.node.shard.with_image(|image| {
            let quotas = image.client_quotas();
            let is_handshake = matches!(
                call.header.api_key,
                Api::ApiVersions | Api::SaslHandshake | Api::SaslAuthenticate
            );
            (quotas.limits_requests() && !is_handshake).then(|| Meter::current(call, quotas))
        })?;
        let buckets = [&meter.produce, &meter.fetch, &meter.request_time];
        let is_exempt = buckets.iter().all(|it| it.is_none())
            || meter.client_id == REPLICA_CLIENT_ID
                && call.header.api_key != Api::Produce
                && call.is_permitted(AclOperation::ClusterAction, Resource::Cluster);
        (!is_exempt).then_some(meter)
    }

    fn current(call: &Call, quotas: &Arc<ClientQuotas>) -> Rc<Meter> {
        let client_id = call.header.client_id.as_deref().unwrap_or_default();
        let mut cached = call.session.throttle.meter.borrow_mut();
        cached.take_if(|it| !Arc::ptr_eq(&it.quotas, quotas) || it.client_id != client_id);
        let meter = cached.get_or_insert_with(|| {
            let principal = call.session.principal();
            let user = principal.strip_prefix("User:").unwrap_or(principal);
            let bucket = |kind| {
                let quota = quotas.resolve(user, client_id, kind)?;
                let now = call.node.reactor.now();
                Some(call.node.quotas.get(now, kind, &quota, (user, client_id)))
            };
            Rc::new(Meter {
                quotas: Arc::clone(quotas),
                client_id: client_id.to_owned(),
                produce: bucket(QuotaKind::Produce),
                fetch: bucket(QuotaKind::Fetch),
                request_time: bucket(QuotaKind::RequestTime),
            })
        });
        Rc::clone(meter)
    }

    /// Starts `handler`, and charges the request.
    pub(in crate::server) async fn handle(
        self: Rc<Self>,
        mut call: Call,
        body: CheckedBody,
        handler: impl AsyncFnOnce(Call, CheckedBody) -> Result<ReplyFuture, CloseReason>,
    ) -> Result<ReplyFuture, CloseReason> {
        let (node, session) = (Rc::clone(&call.node), Rc::clone(&call.session));
        let (api, version) = (call.header.api_key, call.header.api_version);
        let now = node.reactor.now();
        let is_fetch = matches!(api, Api::Fetch | Api::ShareFetch);
        // A producer pipelines its requests, so it is paused before the next one is read.
        if api == Api::Produce {
            let size = (FRAME_PREFIX_SIZE + body.size()) as f64;
            let excess = self.produce.as_ref().map(|it| it.charge(now, size));
            call.quota.throttle_time = self.pause(&node, &session, excess);
        } else if let (true, Some(bucket)) = (is_fetch, &self.fetch) {
            call.quota.throttle_time = bucket.excess(now);
            call.quota.fetch_size_max = Some(bucket.amount_in(node.quotas.window) as usize);
        }
        let started = handler(call, body);
        let reply = timed(&node.reactor, started, |time| self.charge_time(&node, time)).await?;
        Ok(Box::pin(async move {
            let charge = |time| self.charge_time(&node, time);
            let mut answer = timed(&node.reactor, reply, charge).await?;
            if api != Api::Produce {
                let bucket = self.fetch.as_ref().filter(|_| is_fetch);
                let excess = bucket.map(|it| it.charge(node.reactor.now(), answer.size() as f64));
                let pause = self.pause(&node, &session, excess);
                if !pause.is_zero() {
                    answer.set_throttle_time(api, version, throttle_time_ms(pause));
                }
            }
            Ok(answer)
        }))
    }

    fn charge_time(&self, node: &Node, time: Duration) {
        if let Some(bucket) = &self.request_time {
            bucket.charge(node.reactor.now(), time.as_secs_f64());
        }
    }

    /// Pauses the connection for the excess of a byte quota or of the request time quota, whichever
    /// is longer, and returns that time. As in Kafka, the latter is limited to one window.
    fn pause(&self, node: &Node, session: &Session, excess: Option<Duration>) -> Duration {
        let now = node.reactor.now();
        let of_time = self.request_time.as_ref();
        let of_time = of_time.map(|it| it.excess(now).min(node.quotas.window));
        let pause = excess.max(of_time).unwrap_or_default().min(PAUSE_MAX);
        if !pause.is_zero() {
            let paused_until = &session.throttle.paused_until;
            if now > paused_until.get() + BREAK_MAX {
                session.throttle.paused_since.set(now);
            }
            node.shard.recorder().throttled(&self.client_id, now, pause);
            paused_until.update(|until| until.max(now + pause));
            let metrics = node.shard.metrics();
            metrics.count(ShardCounter::RequestsThrottled, 1);
            metrics.count(ShardCounter::ThrottleTime, pause.as_nanos() as u64);
        }
        pause
    }
}

/// Rounds up, so that a paused client always gets a nonzero throttle time.
pub(in crate::server) fn throttle_time_ms(time: Duration) -> i32 {
    i32::try_from(time.min(PAUSE_MAX).as_micros().div_ceil(1000)).unwrap_or(i32::MAX)
}
