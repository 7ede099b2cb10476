//! Decides whether the broker's slowest requests account for the client's p99.9.
//!
//! Percentiles of different measurements do not add up, so this compares their sizes and claims
//! no more than where most of the time goes.

use ringlog_broker::profile::{Cause, Limit, Verdict};
use ringlog_node_cli::escape_control;
use ringlog_node_cli::units::duration;

use crate::measurement::profiler::BrokerProfile;
use crate::output::report::ProduceReport;
use crate::output::validity;

/// A part accounts for a latency if it is at least this share of it.
const MOST: f64 = 0.5;

/// The p99.9 that a client measured, in microseconds.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ClientTail {
    /// `bench latency`, which sends each record at once.
    OneAtATime {
        acknowledged_us: f64,
    },
    Batched(Batched),
    /// `acks=0`
    Unacknowledged,
    /// The clients kept the broker from running.
    Starving,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Batched {
    record_us: f64,
    /// From sending a batch to its acknowledgement.
    batch_us: f64,
    end_to_end_us: Option<f64>,
    linger_ms: u64,
    is_full_speed: bool,
}

impl ClientTail {
    fn is_measured(self) -> bool {
        matches!(self, ClientTail::OneAtATime { .. } | ClientTail::Batched(_))
    }

    pub(crate) fn of(report: &ProduceReport) -> ClientTail {
        if report.settings.acks == "0" {
            return ClientTail::Unacknowledged;
        }
        if validity::starved_broker(report).is_some() {
            return ClientTail::Starving;
        }
        ClientTail::Batched(Batched {
            record_us: report.record_us.p999,
            batch_us: report.batch_us.p999,
            end_to_end_us: report.end_to_end.as_ref().map(|it| it.end_to_end_us.p999),
            linger_ms: report.settings.linger_ms,
            is_full_speed: report.settings.rate.is_none(),
        })
    }
}

/// The Produce requests of the slowest broker, in microseconds.
#[derive(Clone, Copy, Debug)]
struct BrokerTail {
    p999_us: f64,
    /// Of a request, a stall or a quota's pause.
    max_us: f64,
    /// Whether a quota or slow requests limit the producers' rate, so that their records queue.
    is_holding_back: bool,
}

/// Where most of the client's p99.9 goes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Attribution {
    /// The broker's slowest 0.1 % of requests.
    Broker,
    /// Possibly a stall, a few much slower requests, or a backlog behind them.
    BrokerStall,
    /// The time before a batch is sent.
    Producer,
    /// The time between sending and the response that the broker's clock does not see.
    Transport,
    #[default]
    Unknown,
}

/// The `explanation` object of a report.
#[derive(Clone, Debug, Default, PartialEq, serde::Serialize)]
pub(crate) struct Explanation {
    pub(crate) attributed_to: Attribution,
    /// The p99.9 of the slowest broker's Produce requests.
    pub(crate) broker_p999_us: Option<f64>,
    pub(crate) text: String,
    /// The causes of the longest waits in the brokers, as in `ringlog profile`.
    pub(crate) verdict: Option<Verdict>,
    /// Why records waited in this run's producers, if that is most of the p99.9.
    pub(crate) producer_cause: Option<Cause>,
    /// Whether the report names a limit, whose queue is most of the latency.
    #[serde(skip)]
    is_queued: bool,
}

impl Explanation {
    pub(crate) fn new(
        client: ClientTail,
        profiles: &[BrokerProfile],
        verdict: Option<Verdict>,
    ) -> Explanation {
        let produces = profiles.iter().filter(|it| it.is_produce());
        let fault = verdict.as_ref().filter(|it| it.is_fault);
        let fault = fault.and_then(|it| Some((&it.findings.first()?.origin, it.longest_us)));
        let requests = produces.clone().flat_map(|it| &it.slowest);
        // A fault of a consumer or of another client does not delay these producers.
        let fault = fault.filter(|(origin, _)| match origin.cause {
            Cause::ClientQuota => requests
                .clone()
                .any(|it| Some(&it.client_id) == origin.client_id.as_ref()),
            cause => !cause.is_client() && !matches!(cause, Cause::SlowRead | Cause::Remote),
        });
        let max_us = requests
            .map(|it| it.latency_us())
            .chain(fault.map(|it| it.1))
            .max();
        let p999_us = produces
            .clone()
            .map(|it| it.arrival_tail.threshold_us)
            .max();
        let slowest = p999_us.map(|us| BrokerTail {
            p999_us: us as f64,
            max_us: max_us.unwrap_or(0) as f64,
            is_holding_back: fault
                .is_some_and(|it| it.0.cause == Cause::ClientQuota || us >= Verdict::FAULT_US),
        });
        Explanation {
            broker_p999_us: produces
                .map(|it| it.tail.threshold_us)
                .max()
                .map(|it| it as f64)
                .filter(|_| client.is_measured()),
            verdict,
            ..explain(client, slowest)
        }
    }

    /// Replaces the brokers' own limit with the one that the run's requests queued for, if any.
    pub(crate) fn defer_to(&mut self, limit: Option<&Limit>) {
        self.is_queued = limit.is_some();
        if let Some(verdict) = &mut self.verdict {
            verdict.limit = limit.cloned();
        }
    }

    /// Returns a sentence about slow requests that the report's limit does not explain.
    pub(crate) fn alarm(&self) -> Option<String> {
        let verdict = self.verdict.as_ref()?;
        if self.is_queued {
            return verdict
                .outlier()
                .map(|it| format!("Beside the limit: {it}"));
        }
        verdict
            .alarm
            .as_ref()
            .and(verdict.lines().into_iter().next())
    }

    /// Returns the main cause and what to do, one sentence for each line.
    pub(crate) fn answer(&self) -> Vec<String> {
        if self.is_queued {
            return Vec::from_iter(self.alarm().map(|it| escape_control(&it)));
        }
        let mut lines = self
            .verdict
            .as_ref()
            .map(Verdict::lines)
            .unwrap_or_default();
        if let Some(cause) = self.producer_cause {
            if let Some(first) = lines.first_mut() {
                first.insert_str(0, "In the brokers' profile: ");
            }
            lines.insert(
                0,
                format!("Most of the p99.9 passes in this run's producers: {cause}."),
            );
        }
        lines.iter().map(|it| escape_control(it)).collect()
    }
}

fn explain(client: ClientTail, broker: Option<BrokerTail>) -> Explanation {
    let (total_us, batched) = match client {
        ClientTail::OneAtATime { acknowledged_us } => (acknowledged_us, None),
        ClientTail::Batched(batched) => (batched.record_us, Some(batched)),
        ClientTail::Starving => {
            return unexplained("The broker's times include waiting for the clients' cores.");
        }
        ClientTail::Unacknowledged => {
            let text = "With acks=0 the producers do not wait for a response, so the broker's \
                        request times are not part of their latency.";
            return unexplained(text);
        }
    };
    if total_us == 0.0 {
        return unexplained("No record was measured.");
    }
    let sent_us = batched.map_or(total_us, |it| it.batch_us.min(total_us));
    let attributed_to = match broker {
        Some(broker) if broker.p999_us >= MOST * total_us => Attribution::Broker,
        // A stall holds up a stream of records but only the few requests that are in flight.
        Some(broker) if broker.max_us >= MOST * total_us && batched.is_some() => {
            Attribution::BrokerStall
        }
        Some(broker)
            if broker.is_holding_back
                && batched.map(producer_cause) == Some(Cause::ClientQueue) =>
        {
            Attribution::BrokerStall
        }
        Some(broker) if total_us - sent_us < sent_us - broker.p999_us => Attribution::Transport,
        Some(_) => Attribution::Producer,
        None if sent_us < MOST * total_us => Attribution::Producer,
        None => Attribution::Unknown,
    };
    let mut sentences = vec![measurements(total_us, batched, broker)];
    sentences.push(verdict(attributed_to, total_us, broker));
    if let Some(batched) = batched {
        sentences.extend((attributed_to == Attribution::Producer).then(|| producer_wait(batched)));
        sentences.extend(batched.end_to_end_us.map(|us| consumer_wait(us, total_us)));
    }
    Explanation {
        attributed_to,
        text: sentences.join(" "),
        producer_cause: batched
            .filter(|_| attributed_to == Attribution::Producer)
            .map(producer_cause),
        ..Explanation::default()
    }
}

fn unexplained(text: &str) -> Explanation {
    Explanation {
        text: text.to_owned(),
        ..Explanation::default()
    }
}

fn measurements(total_us: f64, batched: Option<Batched>, broker: Option<BrokerTail>) -> String {
    let mut text = format!("p99.9 is {} for a record", duration(total_us));
    if let Some(batched) = batched {
        let joint = if broker.is_some() { "," } else { " and" };
        text += &format!("{joint} {} for a sent batch", duration(batched.batch_us));
    }
    if let Some(broker) = broker {
        text += &format!(
            " and {} for a request in the broker",
            duration(broker.p999_us)
        );
    }
    text + "."
}

fn verdict(attributed_to: Attribution, total_us: f64, broker: Option<BrokerTail>) -> String {
    let Some(broker) = broker else {
        return "The broker's slowest requests are not available; for an external Ringlog, \
                see the warnings or specify --metrics-url."
            .to_owned();
    };
    let percent = (100.0 * broker.p999_us / total_us).floor();
    let denial = format!("The broker's slowest 0.1 % of requests explain only {percent} % of it");
    match attributed_to {
        Attribution::Broker if percent >= 100.0 => {
            "The broker's slowest requests account for it.".to_owned()
        }
        Attribution::Broker => {
            format!("The broker's slowest requests account for most of it (about {percent} %).")
        }
        Attribution::BrokerStall => format!(
            "{denial}. However, its longest wait took {}, and records queue in the producer \
             behind a stall, a quota or slow requests, so that may be the cause.",
            duration(broker.max_us)
        ),
        Attribution::Transport => format!(
            "{denial}. Most of the rest passes before a request reaches the broker or after it \
             responds: on the network, or while a thread of the client waits for a core."
        ),
        Attribution::Producer | Attribution::Unknown => format!("{denial}."),
    }
}

fn producer_cause(batched: Batched) -> Cause {
    if batched.linger_ms as f64 * 1e3 >= MOST * (batched.record_us - batched.batch_us) {
        Cause::ClientLinger
    } else if batched.is_full_speed {
        Cause::ClientBuffer
    } else {
        Cause::ClientQueue
    }
}

fn producer_wait(batched: Batched) -> String {
    let reason = match producer_cause(batched) {
        Cause::ClientLinger => &format!("mostly for linger.ms={}", batched.linger_ms),
        Cause::ClientBuffer => {
            "because its buffer is always full at full speed; measure latency with --rate"
        }
        _ => "behind earlier requests, or while its thread waits for a core",
    };
    format!("Records wait in the producer before they are sent, {reason}.")
}

fn consumer_wait(end_to_end_us: f64, record_us: f64) -> String {
    let remark = if record_us >= MOST * end_to_end_us {
        "producing accounts for most of that"
    } else {
        "most of that passes after the acknowledgement, in fetching or as consumer lag"
    };
    format!(
        "End to end, p99.9 is {}; {remark}.",
        duration(end_to_end_us)
    )
}

#[cfg(test)]
mod tests;
