//! What each kind of rule finds in a snapshot.

use std::collections::BTreeMap;

use super::pattern::Pattern;
use super::{Rule, RuleKind};
use crate::cluster::Snapshot;

/// The subject of a `BrokerDown` alert when no broker has ever responded.
pub(super) const ALL_BROKERS: &str = "all";

/// Returns the subjects whose values exceed the rule's threshold.
pub(super) fn violations(rule: &Rule, snapshot: &Snapshot) -> BTreeMap<String, f64> {
    let (pattern, mut found) = (Pattern::new(&rule.pattern), BTreeMap::new());
    let mut check = |subject: &str, value: f64| {
        if value > rule.threshold && pattern.matches(subject) {
            found.insert(subject.to_owned(), value);
        }
    };
    let (groups, brokers) = (snapshot.groups.values(), snapshot.brokers.values());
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
    }
    found
}

/// Returns whether the snapshot says nothing about a subject, so that its alert must not resolve.
/// `observed_seconds` is the time since the monitor's first snapshot of the cluster.
pub(super) fn is_unknown(
    rule: &Rule,
    snapshot: &Snapshot,
    subject: &str,
    observed_seconds: f64,
) -> bool {
    if snapshot.error.is_some() || snapshot.taken_at == 0 {
        return true;
    }
    match (rule.kind, snapshot.groups.get(subject)) {
        (RuleKind::BrokerDown | RuleKind::UnderReplicated, _) => false,
        (RuleKind::Disk, _) => {
            let id = subject.split_once(':').and_then(|it| it.0.parse().ok());
            let broker = id.and_then(|id| snapshot.brokers.get(&id));
            broker.is_some_and(|broker| !broker.is_up || broker.disks.is_empty())
        }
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
