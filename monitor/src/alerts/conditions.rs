//! What each kind of rule finds in a snapshot.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ringlog_protocol::types::NodeId;

use super::{Rule, RuleKind, Subject};
use crate::cluster::{Broker, Group, Snapshot, Topic};
use crate::history::Signals;
use crate::pattern::Pattern;

/// The subject of a `BrokerDown` alert when no broker has ever responded.
pub(crate) const ALL_BROKERS: &str = "all";

/// How long after its threshold a stalled group may take to show again, after a restart.
const STALL_GRACE_SECONDS: f64 = 60.0;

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

/// The figure of one subject. A lower bound can fire an alert, but cannot resolve one.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Reading {
    pub(super) value: f64,
    pub(super) is_exact: bool,
}

impl Reading {
    /// An absent value is unknown.
    fn new(value: Option<f64>, is_exact: bool) -> Reading {
        Reading {
            value: value.unwrap_or(0.0),
            is_exact: is_exact && value.is_some(),
        }
    }

    pub(super) fn is_partial_lag(self, kind: RuleKind) -> bool {
        !self.is_exact && matches!(kind, RuleKind::Lag | RuleKind::LagSeconds)
    }
}

/// The figures of the subjects that a rule's pattern selects in one cluster.
#[derive(Default)]
pub(super) struct Readings<'a> {
    pub(super) subjects: BTreeMap<Cow<'a, str>, Reading>,
    /// Whether every other subject is known not to exist.
    pub(super) is_complete: bool,
}

impl Readings<'_> {
    /// A subject that no longer exists has the value zero.
    pub(super) fn of(&self, subject: &str) -> Reading {
        let absent = Reading::new(Some(0.0), self.is_complete);
        self.subjects.get(subject).copied().unwrap_or(absent)
    }

    pub(super) fn violations(&self, threshold: f64) -> BTreeMap<String, f64> {
        let above = self.subjects.iter().filter(|it| it.1.value > threshold);
        above.map(|it| (it.0.to_string(), it.1.value)).collect()
    }
}

/// `observed_seconds` is the time since the monitor's first snapshot of the cluster.
pub(super) fn read<'a>(
    rule: &Rule,
    observation: &'a Observation,
    observed_seconds: f64,
) -> Readings<'a> {
    let snapshot = &*observation.snapshot;
    let is_current = snapshot.error.is_none() && snapshot.taken_at > 0;
    if !is_current && rule.kind != RuleKind::BrokerDown {
        return Readings::default();
    }
    if snapshot.error.is_some() && snapshot.brokers.is_empty() {
        return Readings {
            subjects: BTreeMap::from([(ALL_BROKERS.into(), Reading::new(Some(1.0), true))]),
            is_complete: false,
        };
    }
    let (all, is_complete): (Vec<(Cow<str>, Reading)>, bool) = match rule.kind.subject() {
        Subject::Group => {
            let reading = |group| read_group(rule, group, observed_seconds);
            let groups = snapshot.groups.values();
            let groups = groups.map(|it| (Cow::Borrowed(&*it.id), reading(it)));
            (groups.collect(), snapshot.totals.has_all_groups)
        }
        Subject::Topic => {
            let topics = snapshot.topics.values();
            let topics = topics.filter(|it| rule.kind != RuleKind::Silent || !it.is_internal);
            let topics =
                topics.map(|it| (Cow::Borrowed(&*it.name), read_topic(rule, it, snapshot)));
            (topics.collect(), true)
        }
        Subject::Broker => {
            let mut ids: BTreeSet<NodeId> = snapshot.brokers.keys().copied().collect();
            // `metrics_urls` can also name dedicated controllers.
            let nodes = observation.signals.keys();
            ids.extend(nodes.filter(|_| rule.kind.needs_metrics()));
            let reading = |id| read_broker(rule.kind, id, observation);
            let brokers = ids
                .into_iter()
                .map(|id| (id.to_string().into(), reading(id)));
            (brokers.collect(), is_current)
        }
        Subject::Disk => {
            let brokers = snapshot.brokers.values();
            let is_complete = brokers.clone().all(|it| it.is_up && !it.disks.is_empty());
            (brokers.flat_map(read_disks).collect(), is_complete)
        }
    };
    let pattern = Pattern::new(&rule.pattern);
    let subjects = all.into_iter().filter(|it| pattern.matches(&it.0));
    Readings {
        subjects: subjects.collect(),
        is_complete,
    }
}

fn read_group(rule: &Rule, group: &Group, observed_seconds: f64) -> Reading {
    // A group whose topics were deleted has no lag left.
    let lag = group.lag.or(group.partitions.is_empty().then_some(0));
    // A partition without a commit does not count, or its alert might never resolve.
    let is_exact = group.is_measured() && lag.is_some();
    match rule.kind {
        _ if lag == Some(0) => Reading::new(Some(0.0), is_exact),
        RuleKind::LagSeconds => Reading::new(group.lag_seconds, group.is_age_measured()),
        RuleKind::Stalled => {
            // After a restart of the monitor, the stalled time starts again from zero.
            let is_settled = observed_seconds > rule.threshold + STALL_GRACE_SECONDS;
            Reading::new(Some(group.stalled_seconds), is_exact && is_settled)
        }
        _ => Reading::new(lag.map(|lag| lag as f64), is_exact),
    }
}

fn read_topic(rule: &Rule, topic: &Topic, snapshot: &Snapshot) -> Reading {
    let partitions = topic.partitions.iter();
    if rule.kind == RuleKind::UnderReplicated {
        let at_risk = partitions.filter(|it| it.is_under_replicated() || it.leader.is_none());
        // Without a quorum, ISRs and leaders do not change.
        return Reading::new(Some(at_risk.count() as f64), !snapshot.is_quorum_lost());
    }
    let is_up = |id| snapshot.brokers.get(&id).is_some_and(|broker| broker.is_up);
    let is_measured = partitions.clone().all(|it| it.leader.is_none_or(is_up));
    let mut rates = partitions.map(|it| it.records_per_second);
    let idle_seconds = rates.clone().map(|it| it.idle_seconds()).reduce(f64::min);
    // The silent time starts from zero after a restart of the monitor, and in a new partition.
    if rates.any(|it| it.has_increased() && it.idle_seconds() <= rule.threshold) {
        Reading::new(idle_seconds, true)
    } else {
        Reading::new(idle_seconds.filter(|_| is_measured), false)
    }
}

fn read_broker(kind: RuleKind, id: NodeId, observation: &Observation) -> Reading {
    let snapshot = &observation.snapshot;
    let signals = observation.signals.get(&id);
    let value = match kind {
        RuleKind::Latency => observation.latency_ms.get(&id).copied(),
        RuleKind::RemoteFailing => observation.remote_failing.get(&id).copied(),
        RuleKind::Delay => signals.map(|it| it.delay_ms),
        RuleKind::MirrorFailing => signals.map(|it| it.mirror_failures),
        RuleKind::StuckMoves => signals.map(|it| it.stuck_moves),
        RuleKind::CopyHold => signals.map(|it| it.copy_holds),
        _ if snapshot.error.is_none() && snapshot.brokers[&id].is_up => Some(0.0),
        _ => Some(1.0),
    };
    Reading::new(value, true)
}

fn read_disks(broker: &Broker) -> impl Iterator<Item = (Cow<'_, str>, Reading)> {
    broker.disks.iter().map(|disk| {
        let has_space = disk.is_online && !disk.is_full;
        let used = if has_space {
            disk.used_percent()
        } else {
            Some(100.0)
        };
        let subject = format!("{}:{}", broker.id, disk.path);
        (
            subject.into(),
            Reading::new(used.filter(|_| broker.is_up), true),
        )
    })
}
