//! Names the side that limits the producers' throughput.

use crate::load::Watched;
use crate::load::clients::THREAD_NAME;
use crate::measurement::validity;
use crate::output::report::ProduceReport;

/// A thread or a set of cores counts as saturated from this share of its time.
pub(super) const SATURATED_SHARE: f64 = 0.85;
/// CPU times have a resolution of 10 ms.
pub(super) const ELAPSED_S_MIN: f64 = 0.5;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "snake_case")]
enum Side {
    Rate,
    Client,
    Consumers,
    Disk,
    SharedCores,
    Broker,
    Responses,
    #[default]
    Unknown,
}

/// The CPU time of the busiest thread of each side, as a share of the measured time.
#[derive(Clone, Copy, Debug, Default, PartialEq, serde::Serialize)]
pub(crate) struct Busiest {
    pub(crate) producer_share: f64,
    /// Known for the embedded broker.
    pub(crate) shard_share: Option<f64>,
}

impl Busiest {
    /// The first `producer_count` client threads are the producers.
    pub(crate) fn of(watched: &Watched, producer_count: usize) -> Busiest {
        let producers = shares(watched, THREAD_NAME).filter(|it| it.0 < producer_count);
        Busiest {
            producer_share: producers.map(|it| it.1).fold(0.0, f64::max),
            shard_share: shares(watched, "shard").map(|it| it.1).reduce(f64::max),
        }
    }

    /// Subtracts the share of its time in which each shard polled for work.
    pub(crate) fn without_polling(mut self, watched: &Watched, polling: &[f64]) -> Busiest {
        let busy = shares(watched, "shard")
            .map(|(shard, share)| share - polling.get(shard).unwrap_or(&0.0));
        self.shard_share = self.shard_share.map(|_| busy.fold(0.0, f64::max));
        self
    }
}

/// Returns the number and the CPU share of each thread that is named `kind-NUMBER`.
fn shares(watched: &Watched, kind: &str) -> impl Iterator<Item = (usize, f64)> {
    watched.threads.iter().filter_map(move |(name, seconds)| {
        let number = name.strip_prefix(kind)?.strip_prefix('-')?.parse().ok()?;
        Some((number, seconds / watched.elapsed.as_secs_f64().max(1e-9)))
    })
}

#[derive(Clone, Debug, Default, PartialEq, serde::Serialize)]
pub(crate) struct Bottleneck {
    side: Side,
    pub(crate) text: String,
}

impl Bottleneck {
    /// Call it once the report has its disk limit.
    pub(crate) fn of(report: &ProduceReport) -> Bottleneck {
        let (side, text) = find(report);
        Bottleneck { side, text }
    }
}

/// A run that clearly beats appends has written to used blocks, so their rate is its limit.
fn disk_share(report: &ProduceReport) -> Option<f64> {
    let of_appends = report.share_of_appends?;
    let has_beaten_appends = of_appends * SATURATED_SHARE > 1.0;
    Some(
        report
            .share_of_overwrites
            .filter(|_| has_beaten_appends)
            .unwrap_or(of_appends),
    )
}

fn find(report: &ProduceReport) -> (Side, String) {
    if report.rate.elapsed_s < ELAPSED_S_MIN {
        return (Side::Unknown, "unknown; the run was too short".to_owned());
    }
    if validity::starved_broker(report).is_some() {
        return (
            Side::Client,
            "the clients, which starved the broker".to_owned(),
        );
    }
    if report.settings.rate.is_some() && report.shortfall_warning().is_none() {
        if validity::slow_consumers(report).is_some() {
            return (
                Side::Consumers,
                "the consumers, which fell behind".to_owned(),
            );
        }
        return (Side::Rate, "the offered rate".to_owned());
    }
    for agent in &report.agents {
        let percent = 100.0 * agent.busy_cores / agent.cpu_count as f64;
        if percent >= 100.0 * SATURATED_SHARE {
            let text = format!(
                "agent {}, whose cores were {percent:.0} % busy",
                agent.address
            );
            return (Side::Client, text);
        }
    }
    let (cpu, sizing) = (&report.cpu, &report.sizing);
    let share_of = |cores: f64, count: usize| (count > 0).then(|| cores / count as f64);
    let total = cpu.client_cores + cpu.broker_cores.unwrap_or(0.0);
    // Time that the host gave to other guests was not available.
    let total = total / (1.0 - cpu.steal_percent / 100.0).max(0.5);
    let is_shared = sizing.client_cpus.is_empty() && report.agents.is_empty();
    let shared = share_of(total, sizing.cpu_count).filter(|_| is_shared);
    let candidates = [
        (
            Side::Client,
            share_of(cpu.client_cores, sizing.client_cpus.len()),
            "the client, whose cores were {} busy",
        ),
        (
            Side::Client,
            Some(report.busiest_threads.producer_share),
            "the client: a producer was {} busy; raise --producers if cores are free",
        ),
        (
            Side::Disk,
            disk_share(report),
            "the disk, at {} of its limit",
        ),
        (
            Side::SharedCores,
            shared,
            "the cores that client and broker share, which were {} busy",
        ),
        (
            Side::Broker,
            report.busiest_threads.shard_share,
            "the broker: a shard was {} busy",
        ),
    ];
    let found = candidates.into_iter().find_map(|(side, share, text)| {
        let share = share.filter(|it| *it >= SATURATED_SHARE)?;
        Some((side, text.replace("{}", &format!("{:.0} %", 100.0 * share))))
    });
    let waited = "the broker's responses, the network or other programs; no producer was saturated";
    found.unwrap_or((Side::Responses, waited.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::report::RateReport;

    fn side(change: fn(&mut ProduceReport)) -> Side {
        let mut report = ProduceReport {
            rate: RateReport::new(1000, 1000, 10.0, &[]),
            ..ProduceReport::default()
        };
        report.sizing.cpu_count = 8;
        (report.cpu.client_cores, report.cpu.broker_cores) = (1.9, Some(2.0));
        change(&mut report);
        Bottleneck::of(&report).side
    }

    #[test]
    fn a_polling_shard_does_not_count_as_busy() {
        let watched = Watched {
            elapsed: std::time::Duration::from_secs(2),
            threads: vec![("shard-0".to_owned(), 2.0), ("shard-1".to_owned(), 1.0)],
            ..Watched::default()
        };
        let busiest = Busiest::of(&watched, 1).without_polling(&watched, &[0.75, 0.0]);
        assert_eq!(busiest.shard_share, Some(0.5));
    }

    #[test]
    fn the_saturated_side_is_named() {
        assert_eq!(side(|_| {}), Side::Responses);
        assert_eq!(side(|it| it.rate.elapsed_s = 0.1), Side::Unknown);
        assert_eq!(side(|it| it.settings.rate = Some(100)), Side::Rate);
        assert_eq!(side(|it| it.settings.rate = Some(200)), Side::Responses);
        assert_eq!(side(|it| it.share_of_appends = Some(0.9)), Side::Disk);
        assert_eq!(side(|it| it.sizing.cpu_count = 4), Side::SharedCores);
        assert_eq!(side(|it| it.sizing.client_cpus = vec![6, 7]), Side::Client);
        let recycling =
            side(|it| (it.share_of_appends, it.share_of_overwrites) = (Some(1.3), Some(0.6)));
        assert_eq!(recycling, Side::Responses);
        let producer = side(|it| it.busiest_threads.producer_share = 0.99);
        let shard = side(|it| it.busiest_threads.shard_share = Some(0.99));
        assert_eq!([producer, shard], [Side::Client, Side::Broker]);
    }
}
