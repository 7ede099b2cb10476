//! What a rule sees at present, so that a rule that watches nothing does not look healthy.

use serde::Serialize;

use super::Rule;
use super::conditions::{Observation, read};
use super::service::observe;
use crate::access::ClusterView;
use crate::app::App;
use crate::pattern::Pattern;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum RuleState {
    Paused,
    /// Its cluster is not in the configuration, usually because it was renamed.
    NoCluster,
    Firing,
    /// A condition holds, but not yet for the rule's duration.
    Pending,
    /// No subject has a current figure, or a cluster does not list its subjects.
    Unknown,
    NoMatch,
    Normal,
}

#[derive(Debug, Serialize)]
pub(crate) struct Status {
    pub(crate) state: RuleState,
    /// The number of subjects without a current figure.
    pub(crate) unknown: usize,
    /// The alternatives of the pattern that match no existing subject.
    pub(crate) unmatched: Vec<String>,
}

/// The clusters as one user sees them.
pub(crate) struct Overview(pub(super) Vec<Observation>);

impl Overview {
    pub(crate) fn new(app: &App, clusters: &[ClusterView]) -> Overview {
        let observations = clusters.iter().map(|view| Observation {
            snapshot: view.snapshot(),
            ..observe(app, view)
        });
        Overview(observations.collect())
    }

    pub(crate) fn status(&self, rule: &Rule, is_firing: bool) -> Status {
        let watched = self.0.iter().filter(|it| rule.watches(&it.cluster));
        let clusters: Vec<_> = watched.map(|it| read(rule, it, f64::INFINITY)).collect();
        let is_complete = clusters.iter().all(|it| it.is_complete);
        let subjects = || clusters.iter().flat_map(|it| &it.subjects);
        let is_violated = |value: f64| value > rule.threshold;
        let unknown = subjects().filter(|it| !it.1.is_exact && !is_violated(it.1.value));
        let unknown = unknown.count();
        let count = subjects().count();
        let state = if rule.is_paused {
            RuleState::Paused
        } else if clusters.is_empty() {
            RuleState::NoCluster
        } else if is_firing {
            RuleState::Firing
        } else if subjects().any(|it| is_violated(it.1.value)) {
            RuleState::Pending
        } else if !is_complete || (count > 0 && unknown == count) {
            RuleState::Unknown
        } else if count == 0 {
            RuleState::NoMatch
        } else {
            RuleState::Normal
        };
        let mut unmatched: Vec<Pattern> = Pattern::new(&rule.pattern).alternatives().collect();
        unmatched.retain(|pattern| {
            is_complete && !clusters.is_empty() && !subjects().any(|it| pattern.matches(it.0))
        });
        Status {
            state,
            unknown,
            unmatched: unmatched.iter().map(Pattern::to_string).collect(),
        }
    }
}
