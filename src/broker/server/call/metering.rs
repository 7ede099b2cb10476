//! Charges a request to its quotas, and pauses its connection.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ringlog_io::timed;
use ringlog_protocol::metrics::Counter;
use ringlog_protocol::{Api, CheckedBody, FRAME_PREFIX_SIZE};
use ringlog_state::metadata::{ClientQuotas, QuotaKind};

use super::Call;
use super::authorization::{AclOperation, Resource};
use crate::server::answer::ReplyFuture;
use crate::server::close_reason::CloseReason;
use crate::server::node::Node;
use crate::server::quotas::{Meter, PAUSE_MAX, throttle_time_ms};
use crate::server::session::Session;
use crate::shard::REPLICA_CLIENT_ID;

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
            let mut response = timed(&node.reactor, reply, charge).await?;
            if api != Api::Produce {
                let bucket = self.fetch.as_ref().filter(|_| is_fetch);
                let excess = bucket.map(|it| it.charge(node.reactor.now(), response.size() as f64));
                let pause = self.pause(&node, &session, excess);
                if !pause.is_zero() {
                    response.set_throttle_time(api, version, throttle_time_ms(pause));
                }
            }
            Ok(response)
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
            node.shard.recorder().throttled(&self.client_id, now, pause);
            session.throttle.pause(now, pause);
            let metrics = node.shard.metrics();
            metrics.count(Counter::RequestsThrottled, 1);
            metrics.count(Counter::ThrottleTime, pause.as_nanos() as u64);
        }
        pause
    }
}
