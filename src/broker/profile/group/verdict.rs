//! Names the main cause of a group's lag. `ringlog profile`, `ringlog group describe` and the
//! monitor all use it, and it performs no I/O.
//!
//! **Invariant:** a lag that grows has a finding, if only [`LagCause::Unknown`].

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;

use ringlog_client::client::Total;
use ringlog_protocol::group_evidence::{Gap, GroupEvidence, PARTITION_COUNT_MAX};
use ringlog_protocol::types::{NodeId, PartitionIndex, ProducerId};
use serde::Serialize;

use super::cause::LagCause;
use super::rules::{Loads, Reason, reason};
use super::sentences::{ambiguity_warning, evidence, gap_warning};
use super::standing::Standing;

/// A lag is steady if it changes by less than this share of the records that arrive.
const STEADY_SHARE_MAX: f64 = 0.05;

/// Whether a lag grows, apart from its rise between two commits.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Trend {
    Growing,
    Steady,
    Shrinking,
    Unknown,
}

/// A cause of a group's lag, with the partition that has the most of it.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct LagFinding {
    pub cause: LagCause,
    /// A sentence without its capital and its full stop. It can contain IDs that clients chose.
    pub evidence: String,
    pub advice: &'static str,
    pub topic: String,
    pub partition: PartitionIndex,
    /// All partitions that have this cause.
    pub partition_count: usize,
    pub member_id: Option<String>,
    pub client_id: Option<String>,
    /// The node that serves the member's fetches, or else the partition's leader.
    pub node_id: Option<NodeId>,
    /// For an open transaction. Its transactional ID is set only for users who may describe it.
    pub producer_id: Option<ProducerId>,
    pub transactional_id: Option<String>,
}

/// How far a group is behind, and why.
#[derive(Clone, PartialEq, Debug, Serialize)]
pub struct GroupVerdict {
    /// The sum over the partitions whose lag is known.
    pub lag_records: Option<u64>,
    /// Whether that sum lacks a partition that is unknown, or beyond the limit of the evidence.
    pub is_lag_partial: bool,
    pub trend: Trend,
    pub growth_per_second: Option<f64>,
    /// The main cause first. Empty if the group keeps up.
    pub findings: Vec<LagFinding>,
    /// What is missing or uncertain.
    pub warnings: Vec<String>,
    /// The nodes that did not respond.
    pub unreachable: Vec<NodeId>,
}

/// The partitions that have one cause.
struct Affected<'a> {
    example: (&'a Standing<'a>, Reason<'a>),
    count: usize,
    record_count: u64,
    arrivals: f64,
    growth: Option<f64>,
}

fn trend(growth: Option<f64>, arrivals: f64) -> Trend {
    match growth {
        None => Trend::Unknown,
        Some(growth) if growth.abs() <= STEADY_SHARE_MAX * arrivals => Trend::Steady,
        Some(growth) if growth > 0.0 => Trend::Growing,
        Some(_) => Trend::Shrinking,
    }
}

impl GroupVerdict {
    pub fn of(group: &GroupEvidence) -> GroupVerdict {
        let standings = Standing::all(group);
        let loads = Loads::new(group.members.len(), &standings);
        let mut affected = by_cause(&standings, &loads);
        // The lag of an offline partition is not known. An old lag must not hide one that grows.
        affected.sort_by_key(|it| {
            let is_offline = it.example.1 == Reason::Offline;
            let is_growing = trend(it.growth, it.arrivals) == Trend::Growing;
            Reverse((is_offline, is_growing, it.record_count))
        });
        let growths = affected.iter().filter_map(|it| it.growth);
        let mut growth = growths.reduce(|a, b| a + b);
        if affected.is_empty() {
            growth = Some(0.0);
        }
        let gaps = group.gaps.iter();
        let mut warnings = Vec::from_iter(gaps.clone().map(|it| gap_warning(it.0, it.1)));
        let main = affected.first().map(|it| it.example.0);
        warnings.extend(main.filter(|it| it.is_ambiguous).map(ambiguity_warning));
        let counted = standings.iter().filter(|it| !it.is_unused());
        let lag = Total::of(counted.map(Standing::lag), u64::saturating_add);
        GroupVerdict {
            lag_records: lag.value,
            is_lag_partial: lag.is_partial || standings.len() >= PARTITION_COUNT_MAX,
            trend: trend(growth, affected.iter().map(|it| it.arrivals).sum()),
            growth_per_second: growth,
            findings: affected.iter().map(|it| it.finding(&loads)).collect(),
            warnings,
            unreachable: Vec::from_iter(gaps.filter(|it| it.1 == Gap::Unreachable).map(|it| it.0)),
        }
    }

    pub fn main_cause(&self) -> Option<&LagFinding> {
        self.findings.first()
    }
}

fn by_cause<'a>(standings: &'a [Standing<'a>], loads: &Loads) -> Vec<Affected<'a>> {
    let mut all = BTreeMap::new();
    for standing in standings {
        let Some(reason) = reason(standing, loads) else {
            continue;
        };
        let affected = all.entry(reason.cause()).or_insert(Affected {
            example: (standing, reason),
            count: 0,
            record_count: 0,
            arrivals: 0.0,
            growth: None,
        });
        let record_count = standing.uncommitted_count();
        if record_count > affected.example.0.uncommitted_count() {
            affected.example = (standing, reason);
        }
        affected.count += 1;
        affected.record_count = affected.record_count.saturating_add(record_count);
        affected.arrivals += standing.arrivals_per_second();
        if let Some(growth) = standing.growth_per_second(reason.cause().halts()) {
            *affected.growth.get_or_insert(0.0) += growth;
        }
    }
    all.into_values().collect()
}

impl Affected<'_> {
    fn finding(&self, loads: &Loads) -> LagFinding {
        let (standing, reason) = self.example;
        let (mut partition, mut member) = (standing.partition, standing.member());
        let mut producer_id = None;
        match reason {
            Reason::Dead(dead) => member = Some(dead),
            Reason::HotPartition(_, index) => partition = &standing.group.partitions[index],
            Reason::Transaction(transaction) => producer_id = Some(transaction.producer_id),
            _ => {}
        }
        let node_id = standing.reader.map(|it| it.node_id);
        LagFinding {
            cause: reason.cause(),
            evidence: evidence(standing, reason, loads.of(standing)),
            advice: reason.cause().advice(),
            topic: partition.topic.clone(),
            partition: partition.index,
            partition_count: self.count,
            member_id: member.map(|it| it.id.clone()),
            client_id: member.map(|it| it.client_id.clone()),
            node_id: node_id.or(partition.leader),
            producer_id,
            transactional_id: None,
        }
    }
}

/// The cause and its evidence in one line, without a full stop.
impl fmt::Display for LagFinding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.cause)?;
        if self.partition_count > 1 {
            write!(f, " ({} partitions)", self.partition_count)?;
        }
        write!(f, ": {}", self.evidence)?;
        match &self.transactional_id {
            Some(id) => write!(f, "; its transactional ID is '{id}'"),
            None => Ok(()),
        }
    }
}
