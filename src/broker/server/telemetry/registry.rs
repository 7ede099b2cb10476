//! The state of each client instance, with Kafka's rules for the order and pace of its requests.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ringlog_config::Overrides;
use ringlog_config::client_metrics::{INTERVAL_MS_DEFAULT, Subscription};
use ringlog_protocol::messages::PushTelemetryRequest;
use ringlog_protocol::types::{KafkaErrorCode, Monotonic, Timestamp};
use uuid::Uuid;

use super::otlp;
use crate::profile::ClientReport;

/// Another client displaces the one that has been silent longest, which can still return.
pub(super) const CLIENT_COUNT_MAX: usize = 4096;

/// A profile lists the clients with the longest delays.
const LISTED_COUNT_MAX: usize = 200;

type Stored = Arc<BTreeMap<Arc<str>, Arc<Overrides>>>;

/// The sender and the time of a request.
pub(in crate::server) struct Caller {
    pub(in crate::server) instance_id: Uuid,
    pub(in crate::server) client_id: String,
    /// Its name and version.
    pub(in crate::server) software: [String; 2],
    pub(in crate::server) peer: SocketAddr,
    pub(in crate::server) now: Monotonic,
    pub(in crate::server) now_ms: Timestamp,
}

/// The union of the subscriptions that match a client.
pub(in crate::server) struct Terms {
    /// The same on every broker, so that a client can change brokers.
    pub(in crate::server) id: i32,
    pub(in crate::server) metrics: BTreeSet<String>,
    pub(in crate::server) interval_ms: u32,
    pub(in crate::server) size_max: usize,
}

#[derive(Default)]
struct Instance {
    terms_id: i32,
    peer: Option<SocketAddr>,
    seen_at: Monotonic,
    next_subscribe_at: Monotonic,
    next_push_at: Monotonic,
    has_terminated: bool,
    report: Option<(Monotonic, ClientReport)>,
}

#[derive(Default)]
pub(in crate::server) struct Registry {
    size_max: usize,
    stored: Stored,
    subscriptions: Vec<Subscription>,
    instances: BTreeMap<Uuid, Instance>,
}

impl Registry {
    pub(super) fn new(size_max: usize) -> Registry {
        Registry {
            size_max,
            ..Registry::default()
        }
    }

    pub(in crate::server) fn configure(&mut self, stored: Stored) {
        if stored == self.stored {
            return;
        }
        let parsed = stored.iter().filter_map(|(name, values)| {
            let warn = |error| logging::warn!("ignoring client metrics {name:?}: {error}");
            Subscription::parse(values).map_err(warn).ok()
        });
        self.subscriptions = parsed.collect();
        self.stored = stored;
    }

    pub(in crate::server) fn subscribe(
        &mut self,
        caller: &Caller,
    ) -> Result<Terms, KafkaErrorCode> {
        let terms = self.terms(caller);
        let instance = self.instance(caller, &terms);
        if caller.now < instance.next_subscribe_at {
            return Err(KafkaErrorCode::THROTTLING_QUOTA_EXCEEDED);
        }
        instance.next_subscribe_at = caller.now + Duration::from_millis(terms.interval_ms.into());
        // Clients send their first push at a random time.
        instance.next_push_at = caller.now;
        Ok(terms)
    }

    pub(in crate::server) fn push(
        &mut self,
        caller: &Caller,
        request: &PushTelemetryRequest,
    ) -> Result<(), KafkaErrorCode> {
        // Kafka reserves the IDs 0 and 1.
        if caller.instance_id.as_u128() <= 1 {
            return Err(KafkaErrorCode::INVALID_REQUEST);
        }
        let terms = self.terms(caller);
        let instance = self.instance(caller, &terms);
        if instance.has_terminated {
            return Err(KafkaErrorCode::INVALID_REQUEST);
        }
        instance.has_terminated = request.terminating;
        if caller.now < instance.next_push_at && !request.terminating {
            return Err(KafkaErrorCode::THROTTLING_QUOTA_EXCEEDED);
        }
        instance.next_push_at = caller.now + Duration::from_millis(terms.interval_ms.into());
        // After the next two errors, the client must subscribe again at once.
        instance.next_subscribe_at = caller.now;
        if request.subscription_id != terms.id {
            return Err(KafkaErrorCode::UNKNOWN_SUBSCRIPTION_ID);
        }
        if request.compression_type != 0 {
            return Err(KafkaErrorCode::UNSUPPORTED_COMPRESSION_TYPE);
        }
        instance.next_subscribe_at = instance.next_push_at;
        if request.metrics.len() > terms.size_max {
            return Err(KafkaErrorCode::TELEMETRY_TOO_LARGE);
        }
        let figures = otlp::figures(&request.metrics).ok_or(KafkaErrorCode::INVALID_RECORD)?;
        // An idle interval does not replace the last one with requests.
        if figures.queue_mean_us.max(figures.request_mean_us) > Some(0) {
            let report = ClientReport {
                received_at_ms: caller.now_ms,
                client_id: caller.client_id.clone(),
                client_address: caller.peer.to_string(),
                software: caller.software.join(" "),
                ..figures
            };
            instance.report = Some((caller.now, report));
        }
        Ok(())
    }

    pub(super) fn reports_since(&self, start: Monotonic) -> Vec<ClientReport> {
        let reports = self.instances.values().filter_map(|it| it.report.as_ref());
        let mut reports = Vec::from_iter(reports.filter(|it| it.0 >= start).map(|it| &it.1));
        reports.sort_by_key(|it| Reverse((it.queue_mean_us, it.request_mean_us)));
        reports
            .into_iter()
            .take(LISTED_COUNT_MAX)
            .cloned()
            .collect()
    }

    fn terms(&self, caller: &Caller) -> Terms {
        let id = URL_SAFE_NO_PAD.encode(caller.instance_id);
        let (address, port) = (
            caller.peer.ip().to_canonical().to_string(),
            caller.peer.port().to_string(),
        );
        let [name, version] = &caller.software;
        let identity = [&id, &caller.client_id, name, version, &address, &port].map(String::as_str);
        let (mut metrics, mut interval_ms) = (BTreeSet::new(), INTERVAL_MS_DEFAULT);
        for subscription in self.subscriptions.iter().filter(|it| it.matches(&identity)) {
            metrics.extend(subscription.metrics.iter().cloned());
            interval_ms = interval_ms.min(subscription.interval_ms);
        }
        if metrics.contains("*") {
            metrics.retain(|it| it == "*");
        }
        let id = crc32c::crc32c(format!("{id} {interval_ms} {metrics:?}").as_bytes());
        Terms {
            id: id.cast_signed(),
            metrics,
            interval_ms,
            size_max: self.size_max,
        }
    }

    fn instance(&mut self, caller: &Caller, terms: &Terms) -> &mut Instance {
        if self.instances.len() == CLIENT_COUNT_MAX
            && !self.instances.contains_key(&caller.instance_id)
            && let Some((&oldest, _)) = self.instances.iter().min_by_key(|it| it.1.seen_at)
        {
            self.instances.remove(&oldest);
        }
        let instance = self.instances.entry(caller.instance_id).or_default();
        // Kafka forgets an instance when its connection closes.
        if (instance.terms_id, instance.peer) != (terms.id, Some(caller.peer)) {
            *instance = Instance {
                terms_id: terms.id,
                peer: Some(caller.peer),
                report: instance.report.take(),
                ..Instance::default()
            };
        }
        instance.seen_at = caller.now;
        instance
    }
}
