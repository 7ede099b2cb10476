//! Decides whether the broker's slowest requests account for the client's p99.9.
//!
//! Percentiles of different measurements do not add up, so this compares their sizes and claims
//! no more than where most of the time goes.

use crate::measurement::profiler::BrokerProfile;
use crate::measurement::validity;
use crate::output::html::units::duration;
use crate::output::report::ProduceReport;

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
    max_us: f64,
}

/// Where most of the client's p99.9 goes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Attribution {
    /// The broker's slowest 0.1 % of requests.
    Broker,
    /// Possibly a few much slower requests.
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
}

impl Explanation {
    pub(crate) fn new(client: ClientTail, profiles: &[BrokerProfile]) -> Explanation {
        let tails = profiles.iter().filter(|it| it.is_produce());
        let tails = tails.map(|profile| BrokerTail {
            p999_us: profile.tail.threshold_us as f64,
            max_us: profile.slowest.first().map_or(0.0, |it| it.total_us as f64),
        });
        let slowest = tails.reduce(|a, b| BrokerTail {
            p999_us: a.p999_us.max(b.p999_us),
            max_us: a.max_us.max(b.max_us),
        });
        explain(client, slowest)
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
        broker_p999_us: broker.map(|it| it.p999_us),
        text: sentences.join(" "),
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
            "{denial}. However, its slowest request took {}, and one stall delays many records \
             but few requests, so that request may be the cause.",
            duration(broker.max_us)
        ),
        Attribution::Transport => format!(
            "{denial}. Most of the rest passes before the broker starts to read a request or after \
             it responds: in socket buffers, on the network, or while a thread waits for a core."
        ),
        Attribution::Producer | Attribution::Unknown => format!("{denial}."),
    }
}

fn producer_wait(batched: Batched) -> String {
    let waited_us = batched.record_us - batched.batch_us;
    let reason = if batched.linger_ms as f64 * 1e3 >= MOST * waited_us {
        format!("mostly for linger.ms={}", batched.linger_ms)
    } else if batched.is_full_speed {
        "because its buffer is always full at full speed; measure latency with --rate".to_owned()
    } else {
        "behind earlier requests, or while its thread waits for a core".to_owned()
    };
    format!("Records wait in the producer before they are sent, {reason}.")
}

fn consumer_wait(end_to_end_us: f64, record_us: f64) -> String {
    let remark = match record_us >= MOST * end_to_end_us {
        true => "producing accounts for most of that",
        false => "most of that passes after the acknowledgement, in fetching or as consumer lag",
    };
    format!(
        "End to end, p99.9 is {}; {remark}.",
        duration(end_to_end_us)
    )
}

#[cfg(test)]
mod tests;
