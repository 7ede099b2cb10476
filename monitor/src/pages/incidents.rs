//! The main causes and the incidents on the latency page.

use ringlog_broker::profile::{Finding, Incident, Origin, Verdict};
use serde::Serialize;

use crate::web::{Context, format};

const ROWS_MAX: usize = 20;

#[derive(Serialize)]
pub(super) struct Diagnosis {
    /// Of the whole cluster.
    pub(super) verdict: Verdict,
    pub(super) incidents: Vec<Incident>,
}

impl Diagnosis {
    /// `broker` is an ID, or empty for all brokers.
    pub(super) fn new(cx: &Context, broker: &str) -> Diagnosis {
        let waits = cx.app.history(&cx.cluster).waits();
        let (mut verdict, mut incidents) = (waits.verdict(), waits.incidents());
        incidents.retain(|it| broker.is_empty() || broker.parse() == Ok(it.origin.node_id));
        // Clients and requests can belong to hidden topics.
        if !cx.cluster.rights.sees_all() {
            verdict.findings.retain(|it| it.origin.client_id.is_none());
            verdict.alarm.take_if(|it| it.origin.client_id.is_some());
            verdict.spread = None;
            incidents.retain(|it| it.origin.client_id.is_none());
            for finding in verdict.findings.iter_mut().chain(&mut verdict.alarm) {
                finding.origin.requester = None;
            }
            for incident in &mut incidents {
                incident.slowest = None;
                incident.origin.requester = None;
            }
        }
        incidents.truncate(ROWS_MAX);
        Diagnosis { verdict, incidents }
    }

    /// Returns the causes of a fault, or else the one of a slow median or a wide tail.
    pub(super) fn alarms(&self) -> &[Finding] {
        if self.verdict.is_fault {
            &self.verdict.findings
        } else {
            self.verdict.alarm.as_slice()
        }
    }

    /// Returns the API and the percentiles that an alarm without a fault rests on.
    pub(super) fn percentiles(&self) -> Option<String> {
        let spread = self
            .verdict
            .spread
            .as_ref()
            .filter(|_| !self.verdict.is_fault)?;
        let levels = [&spread.median].into_iter().chain(&spread.tails);
        let levels = levels.map(|it| {
            format!(
                "p{} {}",
                it.percentile,
                format::duration(it.us as f64 / 1e6)
            )
        });
        Some(format!(
            "{} {}",
            spread.api,
            Vec::from_iter(levels).join(", ")
        ))
    }
}

/// Describes where a cause lies, in the user's language.
pub(super) fn place(cx: &Context, origin: &Origin) -> String {
    let id = origin.node_id;
    let place = match (&origin.client_id, origin.leader_id, origin.shard) {
        (Some(client_id), ..) => cx.t1("metrics.client_n", client_id),
        (_, Some(leader_id), _) => cx.t2("metrics.link", leader_id, id),
        (.., Some(shard)) => cx.t2("metrics.core_n", id, shard),
        _ => cx.t1("metrics.broker_n", id),
    };
    origin
        .disk
        .iter()
        .fold(place, |place, disk| format!("{place}, {disk}"))
}
