//! The audit log: denials, failed authentications and administrative changes, as JSON lines.
//!
//! A shard only formats an entry and queues it. Entries that a client can cause without permission
//! are rate-limited, each kind separately, and a `dropped` entry counts the missing ones.

use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use ringlog_config::security::acl::{AclOperation, CLUSTER_NAME, ResourceType};
use ringlog_config::{BrokerConfig, SecurityProtocol};
use ringlog_io::LineWriter;
use ringlog_protocol::types::{KafkaErrorCode, Timestamp, date_time_text, error_name};
use serde::Serialize;
use serde_json::Value;

const FILE_KEY: &str = "audit.log.file";
const THREAD_NAME: &str = "audit";

/// The entries of each rate-limited kind that are written per second.
const ENTRIES_PER_SECOND_MAX: u32 = 100;

/// Longer texts are truncated, in bytes.
const TEXT_SIZE_MAX: usize = 1024;

/// Longer lists in an entry's details are truncated.
const LIST_LENGTH_MAX: usize = 100;

/// The broker's audit log. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Audit(Option<Arc<AuditLog>>);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Denial,
    AuthenticationFailure,
    FailedChange,
    /// Not rate-limited.
    Change,
}

#[derive(Default, Serialize)]
struct Entry<'a> {
    time: String,
    event: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    principal: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    address: Option<IpAddr>,
    #[serde(skip_serializing_if = "Option::is_none")]
    client_id: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    api: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    operation: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    resource_type: Option<&'static str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    resource: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    outcome: Option<String>,
    #[serde(skip_serializing_if = "Value::is_null")]
    details: Value,
}

/// A client's request for a resource.
pub(super) struct Access<'a> {
    pub(super) principal: &'a str,
    pub(super) address: IpAddr,
    pub(super) client_id: Option<&'a str>,
    pub(super) api: &'static str,
    pub(super) resource_type: ResourceType,
    pub(super) resource: &'a str,
}

impl<'a> Access<'a> {
    fn entry(self) -> Entry<'a> {
        Entry {
            principal: Some(bounded(self.principal)),
            address: Some(self.address),
            client_id: self.client_id.map(bounded),
            api: Some(self.api),
            resource_type: Some(self.resource_type.name()),
            resource: Some(bounded(self.resource)),
            ..Entry::default()
        }
    }
}

#[derive(Default)]
struct Rates {
    /// The time of the latest entry.
    now: Timestamp,
    /// The entries in that second, by [`Kind`].
    counts: [u32; 4],
    /// The entries that no `dropped` entry has counted yet.
    dropped: u64,
}

struct AuditLog {
    writer: LineWriter,
    rates: Mutex<Rates>,
}

impl Audit {
    /// Opens `audit.log.file`, or writes to the broker's log. A broker that has no such file, no
    /// authorizer and only PLAINTEXT listeners records nothing.
    pub(crate) fn open(config: &BrokerConfig) -> Result<Audit, String> {
        let path = config.settings.text_if_set(FILE_KEY);
        let writer = match path.filter(|path| !path.is_empty()) {
            Some(path) => LineWriter::to_file(THREAD_NAME, Path::new(path)).map_err(|error| {
                format!(
                    "{FILE_KEY}: cannot open {path}: {error}; create its directory and make it \
                     writable, or unset the key to use the broker's log"
                )
            })?,
            None if !is_secured(config) => return Ok(Audit(None)),
            None => LineWriter::to_function(THREAD_NAME, |line| logging::info!("{line}"))
                .map_err(|error| format!("cannot start the audit log's thread: {error}"))?,
        };
        let rates = Mutex::default();
        Ok(Audit(Some(Arc::new(AuditLog { writer, rates }))))
    }

    /// Records a failed TLS handshake or SASL exchange. `user` is the name that the client claimed.
    pub(crate) fn authentication_failed(
        &self,
        now: Timestamp,
        peer: SocketAddr,
        listener: &str,
        user: Option<&str>,
        reason: &str,
    ) {
        self.record(now, Kind::AuthenticationFailure, || Entry {
            address: Some(peer.ip().to_canonical()),
            details: serde_json::json!({ "listener": listener, "user": user, "reason": reason }),
            ..Entry::default()
        });
    }

    /// Records that a peer of the controller listener lacks CLUSTER_ACTION.
    pub(crate) fn cluster_action_denied(&self, now: Timestamp, principal: &str, peer: SocketAddr) {
        self.record(now, Kind::Denial, || Entry {
            principal: Some(bounded(principal)),
            address: Some(peer.ip().to_canonical()),
            operation: Some(AclOperation::ClusterAction.name()),
            resource_type: Some(ResourceType::Cluster.name()),
            resource: Some(CLUSTER_NAME),
            ..Entry::default()
        });
    }

    /// Calls `entry` only if the entry is within its rate.
    pub(super) fn denied(&self, now: Timestamp, access: Access<'_>, operation: AclOperation) {
        self.record(now, Kind::Denial, || Entry {
            operation: Some(operation.name()),
            ..access.entry()
        });
    }

    /// Records an administrative change with its error code. An authorization failure is skipped,
    /// because its denial is recorded.
    pub(super) fn changed(
        &self,
        now: Timestamp,
        access: Access<'_>,
        error_code: i16,
        details: impl FnOnce() -> Value,
    ) {
        let kind = match KafkaErrorCode::error_of(error_code) {
            None => Kind::Change,
            Some(
                KafkaErrorCode::CLUSTER_AUTHORIZATION_FAILED
                | KafkaErrorCode::GROUP_AUTHORIZATION_FAILED
                | KafkaErrorCode::TOPIC_AUTHORIZATION_FAILED,
            ) => return,
            Some(_) => Kind::FailedChange,
        };
        self.record(now, kind, || Entry {
            outcome: Some(match error_code {
                0 => "OK".to_owned(),
                code => error_name(code),
            }),
            details: details(),
            ..access.entry()
        });
    }

    fn record<'a>(&self, now: Timestamp, kind: Kind, entry: impl FnOnce() -> Entry<'a>) {
        let Some(log) = self.0.as_ref().filter(|log| log.admit(now, kind)) else {
            return;
        };
        let event = match kind {
            Kind::Denial => "denied",
            Kind::AuthenticationFailure => "authentication_failed",
            Kind::FailedChange | Kind::Change => "change",
        };
        if !log.write(now, event, entry()) {
            let mut rates = log.rates.lock().unwrap_or_else(PoisonError::into_inner);
            rates.dropped += 1;
        }
    }
}

impl AuditLog {
    fn admit(&self, now: Timestamp, kind: Kind) -> bool {
        let mut rates = self.rates.lock().unwrap_or_else(PoisonError::into_inner);
        // Shards read the clock before they take the lock, so the previous second may come again.
        if !(0..=1).contains(&(rates.now / 1000 - now / 1000)) {
            (rates.now, rates.counts) = (now, [0; 4]);
        }
        if kind != Kind::Change {
            if rates.counts[kind as usize] == ENTRIES_PER_SECOND_MAX {
                rates.dropped += 1;
                return false;
            }
            rates.counts[kind as usize] += 1;
        }
        if rates.dropped > 0 && self.write_dropped(now, rates.dropped) {
            rates.dropped = 0;
        }
        true
    }

    fn write_dropped(&self, now: Timestamp, count: u64) -> bool {
        let entry = Entry {
            details: serde_json::json!({ "count": count }),
            ..Entry::default()
        };
        self.write(now, "dropped", entry)
    }

    fn write(&self, now: Timestamp, event: &'static str, mut entry: Entry<'_>) -> bool {
        (entry.time, entry.event) = (date_time_text(now), event);
        truncate(&mut entry.details);
        serde_json::to_string(&entry).is_ok_and(|line| self.writer.write(&line))
    }
}

impl Drop for AuditLog {
    fn drop(&mut self) {
        let rates = self.rates.get_mut().unwrap_or_else(PoisonError::into_inner);
        let (now, dropped) = (rates.now, rates.dropped);
        if dropped > 0 {
            self.write_dropped(now, dropped);
        }
    }
}

fn is_secured(config: &BrokerConfig) -> bool {
    let controller = config.cluster().controller_listener;
    let mut listeners = config.listeners.iter().chain(&controller);
    config.authorizer().is_some()
        || listeners.any(|it| config.security_protocol(&it.name) != SecurityProtocol::Plaintext)
}

fn bounded(text: &str) -> &str {
    &text[..text.floor_char_boundary(TEXT_SIZE_MAX)]
}

/// Bounds the texts and lists in an entry's details, which come from a request.
fn truncate(value: &mut Value) {
    match value {
        Value::String(text) => text.truncate(bounded(text).len()),
        Value::Object(fields) => fields.values_mut().for_each(truncate),
        Value::Array(values) => {
            if values.len() > LIST_LENGTH_MAX {
                let omitted = values.len() - LIST_LENGTH_MAX;
                values.truncate(LIST_LENGTH_MAX);
                values.push(format!("and {omitted} more").into());
            }
            values.iter_mut().for_each(truncate);
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests;
