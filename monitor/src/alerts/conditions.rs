//! What each kind of rule finds in a snapshot.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringlog_protocol::types::NodeId;

use super::{Rule, RuleKind};
use crate::cluster::{Snapshot, Topic};
use crate::history::Signals;
use crate::pattern::Pattern;

/// The subject of a `BrokerDown` alert when no broker has ever responded.
pub(super) const ALL_BROKERS: &str = "all";

/// What rules see of one cluster.
#[derive(Default)]
pub(super) struct Observation {
    pub(super) cluster: String,
    pub(super) snapshot: Arc<Snapshot>,
    /// The 99th percentile of Produce requests over the last minute, of the brokers whose metrics
    /// can be read. It is zero without requests.
    pub(super) latency_ms: BTreeMap<NodeId, f64>,
    /// The partitions that cannot use the remote store, of the brokers whose metrics can be read.
    pub(super) remote_failing: BTreeMap<NodeId, f64>,
    /// Of the same brokers.
    pub(super) signals: BTreeMap<NodeId, Signals>,
}

/// Returns the subjects whose values exceed the rule's threshold.
pub(super) fn violations(rule: &Rule, observation: &Observation) -> BTreeMap<String, f64> {
    let snapshot = &observation.snapshot;
    let (pattern, mut found) = (Pattern::new(&rule.pattern), BTreeMap::new());
    let mut check = |subject: &str, value: f64| {
        if value > rule.threshold && pattern.matches(subject) {
            found.insert(subject.to_owned(), value);
        }
    };
    let (groups, brokers) = (snapshot.groups.values(), snapshot.brokers.values());
    let signals = observation
        .signals
        .iter()
        .map(|(id, it)| (id.to_string(), it));
    match rule.kind {
        RuleKind::BrokerDown if snapshot.error.is_some() && snapshot.brokers.is_empty() => {
            return BTreeMap::from([(ALL_BROKERS.to_owned(), 1.0)]);
        }
        RuleKind::BrokerDown => {
            let down = brokers.filter(|it| !it.is_up || snapshot.error.is_some());
            down.for_each(|broker| check(&broker.id.to_string(), 1.0));
        }
        // The other figures are out of date.
        _ if snapshot.error.is_some() => {}
        RuleKind::Lag => groups.for_each(|it| check(&it.id, it.lag as f64)),
        RuleKind::LagSeconds => groups.for_each(|it| check(&it.id, it.lag_seconds.unwrap_or(0.0))),
        RuleKind::Stalled => groups.for_each(|it| check(&it.id, it.stalled_seconds)),
        RuleKind::UnderReplicated => {
            for topic in snapshot.topics.values() {
                let partitions = topic.partitions.iter();
                let at_risk =
                    partitions.filter(|it| it.is_under_replicated() || it.leader.is_none());
                check(&topic.name, at_risk.count() as f64);
            }
        }
        RuleKind::Disk => {
            for broker in brokers.filter(|broker| broker.is_up) {
                for disk in &broker.disks {
                    // An offline directory has no usable space.
                    let used = disk.used_percent().unwrap_or_default();
                    let used = if disk.is_online { used } else { 100.0 };
                    check(&format!("{}:{}", broker.id, disk.path), used);
                }
            }
        }
        RuleKind::Latency => {
            for (id, latency_ms) in &observation.latency_ms {
                check(&id.to_string(), *latency_ms);
            }
        }
        RuleKind::RemoteFailing => {
            for (id, partition_count) in &observation.remote_failing {
                check(&id.to_string(), *partition_count);
            }
        }
        RuleKind::Delay => signals.for_each(|(id, it)| check(&id, it.delay_ms)),
        RuleKind::MirrorFailing => signals.for_each(|(id, it)| check(&id, it.mirror_failures)),
        RuleKind::StuckMoves => signals.for_each(|(id, it)| check(&id, it.stuck_moves)),
        RuleKind::CopyHold => signals.for_each(|(id, it)| check(&id, it.copy_holds)),
        RuleKind::Silent => {
            for topic in snapshot.topics.values().filter(|it| !it.is_internal) {
                check(&topic.name, silent_seconds(topic, snapshot).unwrap_or(0.0));
            }
        }
    }
    found
}

/// Returns for how long no end offset has grown, unless a leader does not respond to the monitor.
fn silent_seconds(topic: &Topic, snapshot: &Snapshot) -> Option<f64> {
    let is_up = |id| snapshot.brokers.get(&id).is_some_and(|broker| broker.is_up);
    let is_measured = topic
        .partitions
        .iter()
        .all(|it| it.leader.is_none_or(is_up));
    let idle = topic
        .partitions
        .iter()
        .map(|it| it.records_per_second.idle_seconds());
    idle.reduce(f64::min).filter(|_| is_measured)
}

/// Returns whether the snapshot says nothing about a subject, so that its alert must not resolve.
/// `observed_seconds` is the time since the monitor's first snapshot of the cluster.
pub(super) fn is_unknown(
    rule: &Rule,
    observation: &Observation,
    subject: &str,
    observed_seconds: f64,
) -> bool {
    let snapshot = &observation.snapshot;
    if snapshot.error.is_some() || snapshot.taken_at == 0 {
        return true;
    }
    let broker_id = subject
        .parse()
        .ok()
        .filter(|id| snapshot.brokers.contains_key(id));
    let lacks_metrics =
        |values: &BTreeMap<NodeId, f64>| broker_id.is_some_and(|id| !values.contains_key(&id));
    match (rule.kind, snapshot.groups.get(subject)) {
        (RuleKind::BrokerDown | RuleKind::UnderReplicated, _) => false,
        (RuleKind::Disk, _) => {
            let id = subject.split_once(':').and_then(|it| it.0.parse().ok());
            let broker = id.and_then(|id| snapshot.brokers.get(&id));
            broker.is_some_and(|broker| !broker.is_up || broker.disks.is_empty())
        }
        (RuleKind::Latency, _) => lacks_metrics(&observation.latency_ms),
        (RuleKind::RemoteFailing, _) => lacks_metrics(&observation.remote_failing),
        (
            RuleKind::Delay | RuleKind::MirrorFailing | RuleKind::StuckMoves | RuleKind::CopyHold,
            _,
        ) => broker_id.is_some_and(|id| !observation.signals.contains_key(&id)),
        // The silent time starts from zero after a restart of the monitor, and in a new partition.
        (RuleKind::Silent, _) => snapshot.topics.get(subject).is_some_and(|topic| {
            let mut rates = topic.partitions.iter().map(|it| it.records_per_second);
            let has_records =
                rates.any(|it| it.has_increased() && it.idle_seconds() <= rule.threshold);
            !has_records && Pattern::new(&rule.pattern).matches(subject)
        }),
        // Its coordinator may not have responded.
        (_, None) => !snapshot.warnings.is_empty(),
        (_, Some(group)) if group.partitions.iter().any(|it| it.end_offset.is_none()) => true,
        (RuleKind::Lag, _) => false,
        (RuleKind::LagSeconds, Some(group)) => group.lag > 0 && group.lag_seconds.is_none(),
        // After a restart of the monitor, the stalled time starts again from zero.
        (RuleKind::Stalled, Some(group)) => {
            group.lag > 0 && observed_seconds <= rule.threshold + 60.0
        }
    }
}
