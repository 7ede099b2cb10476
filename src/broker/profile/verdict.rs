//! Names the main causes in the reports of a cluster. `ringlog profile`, `bench` and the monitor
//! all use it, and it performs no I/O.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;

use ringlog_base::types::{NodeId, Timestamp};
use serde::Serialize;

use super::cause::Cause;
use super::clients::ClientReport;
use super::explanation::format_us;
use super::followers::Followers;
use super::report::{CauseTime, Origin, Profile, SlowRequest, SlowRequests, Stall};

/// A verdict rests on at most this many of the longest waits.
const EXAMINED_COUNT_MAX: usize = 20;

/// A wait below this fraction of the longest is not examined.
const LENGTH_RATIO_MAX: u64 = 10;

/// A smaller share makes no second cause.
const SHARE_MIN: f64 = 0.1;

/// Brokers keep only the slowest requests of each minute, so an incident can have such a gap.
const INCIDENT_GAP_MS_MAX: i64 = 120_000;

/// The client ID of followers. Their delays count through the producers that wait for them.
pub(crate) const REPLICA_CLIENT_ID: &str = "ringlog-replica";

/// A Produce or Fetch request, a stall, or a client's queue.
#[derive(Clone, Debug)]
struct Wait {
    at_ms: Timestamp,
    us: u64,
    /// At least one, the longest first.
    causes: Vec<CauseTime>,
    request: Option<SlowRequest>,
}

/// Everything that delayed the records of a cluster.
#[derive(Clone, Debug, Default)]
pub struct Waits(Vec<Wait>);

/// The causes of the longest waits.
#[derive(Clone, PartialEq, Debug, Default, Serialize)]
#[non_exhaustive]
pub struct Verdict {
    /// Whether anything waited for [`Verdict::FAULT_US`].
    pub is_fault: bool,
    pub longest_us: u64,
    pub examined_count: usize,
    /// The largest share first. Empty if nothing waited for a millisecond.
    pub findings: Vec<Finding>,
}

/// One cause in a [`Verdict`].
#[derive(Clone, PartialEq, Debug, Serialize)]
#[non_exhaustive]
pub struct Finding {
    #[serde(flatten)]
    pub origin: Origin,
    /// Of the examined waits' time, from 0 to 1.
    pub share: f64,
    /// The examined waits of which it is the main cause.
    pub count: usize,
    pub advice: &'static str,
}

/// Waits of at least [`Verdict::FAULT_US`] that have the same main cause and follow each other.
#[derive(Clone, PartialEq, Debug, Serialize)]
#[non_exhaustive]
pub struct Incident {
    #[serde(flatten)]
    pub origin: Origin,
    pub first_at_ms: Timestamp,
    pub last_at_ms: Timestamp,
    pub longest_us: u64,
    /// Only the requests that the brokers have kept.
    pub request_count: usize,
    pub slowest: Option<SlowRequest>,
}

impl Waits {
    /// Takes the recent requests of each broker.
    pub fn of_recent<'a>(brokers: impl IntoIterator<Item = &'a SlowRequests> + Clone) -> Waits {
        let (followers, mut waits) = (Followers::of_recent(brokers.clone()), Waits::default());
        for broker in brokers {
            waits.add_requests(broker.node_id, &broker.requests, &followers);
            waits.add_others(broker.node_id, &broker.stalls, &broker.clients);
        }
        waits
    }

    /// Takes each broker's profile of the same interval.
    pub fn of_profiles<'a>(brokers: impl IntoIterator<Item = &'a Profile> + Clone) -> Waits {
        let (followers, mut waits) = (Followers::of_profiles(brokers.clone()), Waits::default());
        for broker in brokers {
            for api in &broker.apis {
                waits.add_requests(broker.node_id, &api.slowest, &followers);
            }
            waits.add_others(broker.node_id, &broker.stalls, &broker.clients);
        }
        waits
    }

    fn add_requests(&mut self, node_id: NodeId, requests: &[SlowRequest], followers: &Followers) {
        let relevant = requests.iter().filter(|it| {
            let is_data = matches!(it.api.as_str(), "Produce" | "Fetch");
            is_data && it.cause != Cause::NotSlow && it.client_id != REPLICA_CLIENT_ID
        });
        self.0.extend(relevant.map(|it| Wait {
            at_ms: it.finished_at_ms,
            us: it.latency_us(),
            causes: followers.causes(node_id, it),
            request: Some(it.clone()),
        }));
    }

    fn add_others(&mut self, node_id: NodeId, stalls: &[Stall], clients: &[ClientReport]) {
        let queues = clients.iter().filter_map(|it| {
            let origin = Origin {
                client_id: Some(it.client_id.clone()),
                ..Origin::new(it.cause()?, node_id)
            };
            Some(Stall {
                at_ms: it.received_at_ms,
                us: it.queue_mean_us?,
                origin,
            })
        });
        for Stall { at_ms, us, origin } in stalls.iter().cloned().chain(queues) {
            self.0.push(Wait {
                at_ms,
                us,
                causes: vec![CauseTime { origin, us }],
                request: None,
            });
        }
    }

    /// Returns the waits from `start_ms` on.
    pub fn since(&self, start_ms: Timestamp) -> Waits {
        Waits(
            self.0
                .iter()
                .filter(|it| it.at_ms >= start_ms)
                .cloned()
                .collect(),
        )
    }

    /// Divides the time of the longest waits among their causes.
    pub fn verdict(&self) -> Verdict {
        let mut examined = Vec::from_iter(&self.0);
        examined.sort_by_key(|it| Reverse(it.us));
        examined.truncate(EXAMINED_COUNT_MAX);
        let longest_us = examined.first().map_or(0, |it| it.us);
        let is_fault = longest_us >= Verdict::FAULT_US;
        // Many normal waits must not outweigh the few that make the fault.
        examined.retain(|it| {
            it.us >= longest_us / LENGTH_RATIO_MAX && (it.us >= Verdict::FAULT_US) == is_fault
        });
        let total_us = examined.iter().map(|it| it.us as f64).sum::<f64>().max(1.0);
        let mut findings = BTreeMap::<Origin, Finding>::new();
        for wait in &examined {
            for (index, part) in wait.causes.iter().enumerate() {
                let origin = self.root(&part.origin, wait.at_ms);
                let finding = findings.entry(key(origin)).or_insert_with(|| Finding {
                    origin: origin.clone(),
                    share: 0.0,
                    count: 0,
                    advice: origin.cause.advice(),
                });
                finding.share += part.us as f64 / total_us;
                finding.count += usize::from(index == 0);
            }
        }
        let mut findings = Vec::from_iter(findings.into_values());
        findings.sort_by(|a, b| b.share.total_cmp(&a.share));
        findings.truncate(findings.partition_point(|it| it.share >= SHARE_MIN).max(1));
        Verdict {
            is_fault,
            longest_us,
            examined_count: examined.len(),
            findings,
        }
    }

    /// Returns the incidents, the one with the longest wait first.
    pub fn incidents(&self) -> Vec<Incident> {
        let mut waits = Vec::from_iter(self.0.iter().filter(|it| it.us >= Verdict::FAULT_US));
        waits.sort_by_key(|it| it.at_ms);
        let mut by_origin = BTreeMap::<Origin, Vec<&Wait>>::new();
        for wait in waits {
            by_origin
                .entry(key(self.root(&wait.causes[0].origin, wait.at_ms)))
                .or_default()
                .push(wait);
        }
        let series = by_origin.values().flat_map(|waits| {
            waits.chunk_by(|a, b| b.at_ms.saturating_sub(a.at_ms) <= INCIDENT_GAP_MS_MAX)
        });
        let mut incidents = Vec::from_iter(series.map(|waits| {
            let requests = waits.iter().filter_map(|it| it.request.as_ref());
            let longest = waits.iter().max_by_key(|it| it.us).unwrap_or(&waits[0]);
            Incident {
                origin: self.root(&longest.causes[0].origin, longest.at_ms).clone(),
                first_at_ms: waits[0].at_ms,
                last_at_ms: waits[waits.len() - 1].at_ms,
                longest_us: longest.us,
                request_count: requests.clone().count(),
                slowest: requests.max_by_key(|it| it.latency_us()).cloned(),
            }
        }));
        incidents.sort_by_key(|it| Reverse(it.longest_us));
        incidents
    }

    /// Counts a slow read as part of a backlog read that delayed writes to the same disk.
    fn root<'a>(&'a self, origin: &'a Origin, at_ms: Timestamp) -> &'a Origin {
        if origin.cause != Cause::SlowRead {
            return origin;
        }
        let backlog = Origin {
            cause: Cause::BacklogRead,
            ..origin.clone()
        };
        let near = self
            .0
            .iter()
            .filter(|it| it.at_ms.abs_diff(at_ms) <= INCIDENT_GAP_MS_MAX as u64);
        let mut origins = near
            .filter(|it| it.us >= Verdict::FAULT_US)
            .map(|it| &it.causes[0].origin);
        origins.find(|it| **it == backlog).unwrap_or(origin)
    }
}

/// A client is one cause on every node, and so are the writes and flushes of a disk.
fn key(origin: &Origin) -> Origin {
    let node_id = if origin.client_id.is_some() {
        -1
    } else {
        origin.node_id
    };
    let cause = match origin.cause {
        Cause::SlowWrite => Cause::SlowFlush,
        cause => cause,
    };
    Origin {
        node_id,
        cause,
        ..origin.clone()
    }
}

impl Verdict {
    /// A shorter wait occurs in a healthy cluster.
    pub const FAULT_US: u64 = 100_000;

    /// Returns the answer as sentences, one for each line. They can contain a client's ID.
    pub fn lines(&self) -> Vec<String> {
        let longest = format_us(self.longest_us);
        let Some((main, others)) = self.findings.split_first() else {
            return vec!["No fault: no Produce or Fetch request waited for 1 ms.".to_owned()];
        };
        if !self.is_fault {
            return vec![format!(
                "No fault: the longest wait was {longest}. Largest part of the tail: {main}."
            )];
        }
        let mut lines = vec![
            format!("Main cause: {main} of the longest waits, which took up to {longest}."),
            format!("What to do: {}", main.advice),
        ];
        lines.extend(others.iter().map(|it| {
            if it.advice == main.advice {
                format!("Also: {it}.")
            } else {
                format!("Also: {it}. {}", it.advice)
            }
        }));
        lines
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, for {:.0} %", self.origin, 100.0 * self.share)
    }
}
