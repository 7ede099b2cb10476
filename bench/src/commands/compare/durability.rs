//! What each broker guaranteed in a workload's runs, as the heading of its table.
//!
//! **Invariant:** a heading comes from the runs' reports, never from the workload's name.

use serde_json::Value;

use super::results::{Comparison, WorkloadResult};
use crate::options::AckClass;

/// Tables appear in this order.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Heading {
    Equal(String),
    Unequal(String),
    Unknown(String),
    /// No run reports a mode.
    WithoutMode,
}

/// Describes what an acknowledgement meant in a run. Returns `None` if its mode is unknown.
fn guarantee(report: &Value) -> Option<String> {
    let mode = report["mode"].as_str()?;
    let acks = (report["settings"]["acks"].as_str()).or(report["acks"].as_str());
    Some(match acks.unwrap_or("all") {
        "all" if mode == AckClass::P.name() => format!("flushes before it acknowledges ({mode})"),
        "all" => format!("acknowledges without a flush ({mode})"),
        acks => format!("gets acks={acks} on a {mode} topic"),
    })
}

/// Returns `None` unless all of a broker's runs had the same, known guarantee.
fn common_guarantee(reports: &[Value]) -> Option<String> {
    let mut all = reports.iter().map(guarantee);
    let first = all.next()?;
    all.all(|it| it == first).then_some(first)?
}

impl Heading {
    pub(super) fn of(comparison: &Comparison, workload: &WorkloadResult) -> Heading {
        let has_mode = |name: &&str| {
            let mut reports = workload.reports_of(name).iter();
            reports.any(|it| it.get("mode").is_some())
        };
        let of_broker = |name| (name, common_guarantee(workload.reports_of(name)));
        let all = Vec::from_iter(comparison.names().filter(has_mode).map(of_broker));
        let Some((_, first)) = all.first() else {
            return Heading::WithoutMode;
        };
        let sentences = all.iter().map(|(name, guarantee)| {
            let guarantee = guarantee.as_deref().unwrap_or("does not report its mode");
            format!("{name} {guarantee}")
        });
        let text = Vec::from_iter(sentences).join("; ");
        match first {
            _ if all.iter().any(|it| it.1.is_none()) => {
                Heading::Unknown(format!("Unknown durability: {text}"))
            }
            _ if all.iter().any(|it| it.1 != *first) => {
                Heading::Unequal(format!("Unequal durability: {text}"))
            }
            Some(common) if all.len() > 1 => {
                Heading::Equal(format!("Equal durability: each broker {common}"))
            }
            _ => Heading::Equal(text),
        }
    }

    pub(super) fn into_text(self) -> String {
        match self {
            Heading::Equal(text) | Heading::Unequal(text) | Heading::Unknown(text) => text,
            Heading::WithoutMode => "Other workloads".to_owned(),
        }
    }
}
