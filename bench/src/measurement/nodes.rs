//! The cores, memory and CPU time of Ringlog brokers in other processes, read from their metrics.
//!
//! **Invariant:** a total covers every active broker, or is unknown.

use std::fmt::{self, Display, Formatter};
use std::time::Instant;

use anyhow::{Context, Result};
use ringlog_node_cli::escape_control;
use ringlog_node_cli::units::{binary_size, plural};

use crate::environment::target::Target;
use crate::measurement::counts::scrape;

/// Returns the labels and the value of each sample of a metric.
fn samples<'a>(text: &'a str, name: &'a str) -> impl Iterator<Item = (&'a str, f64)> {
    text.lines().filter_map(move |line| {
        let rest = line.strip_prefix("ringlog_")?.strip_prefix(name)?;
        let (labels, value) = rest.rsplit_once(' ')?;
        let value: f64 = value.parse().ok()?;
        (labels.is_empty() || labels.starts_with('{')).then_some((labels, value))
    })
}

/// One node's metrics. An older release lacks those of the process.
struct Reading {
    url: String,
    node_id: i32,
    version: Option<String>,
    active_broker_count: usize,
    uptime_s: f64,
    cpu_s: Option<f64>,
    /// The CPU time of each shard, without polling.
    shard_busy_s: Vec<f64>,
    cpu_count: Option<usize>,
    memory_bytes: Option<u64>,
    /// Of the fullest log directory.
    free_size: Option<u64>,
}

impl Reading {
    fn parse(url: &str, text: &str) -> Option<Reading> {
        let values = |name: &'static str| samples(text, name).map(|it| it.1);
        let value = |name: &'static str| values(name).next();
        let (labels, _) = samples(text, "build_info").next()?;
        let label = |name: &str| {
            let (_, rest) = labels.split_once(&format!("{name}=\""))?;
            Some(rest.split_once('"')?.0)
        };
        let shards = values("shard_cpu_seconds_total").zip(values("shard_polling_seconds_total"));
        Some(Reading {
            url: url.to_owned(),
            node_id: label("node_id")?.parse().ok()?,
            version: label("version").map(str::to_owned),
            active_broker_count: value("cluster_active_brokers").map_or(1, |it| it as usize),
            uptime_s: value("uptime_seconds")?,
            cpu_s: value("process_cpu_seconds_total"),
            shard_busy_s: shards.map(|(cpu, polling)| cpu - polling).collect(),
            cpu_count: value("process_cpus").map(|it| it as usize),
            memory_bytes: value("process_memory_limit_bytes").map(|it| it as u64),
            free_size: values("log_directory_free_bytes").map(|it| it as u64).min(),
        })
    }

    fn fetch(url: &str) -> Result<Reading> {
        Reading::parse(url, &scrape(url)?)
            .with_context(|| format!("the metrics of {url} do not identify a node"))
    }

    /// Reports the node's use until `later`, which was read at least `elapsed_s` afterwards.
    fn until(&self, later: Option<&Reading>, elapsed_s: f64) -> NodeReport {
        // A restart resets the counters.
        let later = later.filter(|it| it.uptime_s > self.uptime_s.max(elapsed_s));
        let mut report = NodeReport {
            node_id: self.node_id,
            version: self.version.clone(),
            cpu_count: self.cpu_count,
            memory_bytes: self.memory_bytes,
            shard_count: self.shard_busy_s.len(),
            is_lost: later.is_none(),
            ..NodeReport::default()
        };
        if let Some(later) = later {
            let seconds = later.uptime_s - self.uptime_s;
            let share = |from: f64, to: f64| (to - from).max(0.0) / seconds;
            let shards = self.shard_busy_s.iter().zip(&later.shard_busy_s);
            report.shard_share = shards.map(|it| share(*it.0, *it.1)).reduce(f64::max);
            report.busy_cores = self.cpu_s.zip(later.cpu_s).map(|it| share(it.0, it.1));
        }
        report
    }
}

/// The size of an external Ringlog cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Capacity {
    /// Of all brokers together, like `memory_bytes`.
    pub(crate) shard_count: usize,
    pub(crate) memory_bytes: u64,
    /// Of the fullest log directory.
    pub(crate) free_size: u64,
}

impl Capacity {
    /// Returns the default of `--steady`: what the page caches may hold dirty with Linux's default
    /// `vm.dirty_ratio` of 20 %.
    pub(crate) fn steady_size(self) -> u64 {
        self.memory_bytes / 5
    }
}

/// The metrics of all nodes at one time.
#[derive(Default)]
struct Readings {
    /// Ordered by node ID.
    nodes: Vec<Reading>,
    failures: Vec<String>,
}

impl Readings {
    /// Reads the nodes concurrently, so that one that hangs does not delay the others' readings.
    fn fetch(urls: &[String]) -> Readings {
        let mut all = Readings::default();
        std::thread::scope(|scope| {
            let threads = urls
                .iter()
                .map(|url| scope.spawn(move || Reading::fetch(url)));
            for thread in Vec::from_iter(threads) {
                match thread.join().expect("a scrape does not panic") {
                    Ok(reading) => all.nodes.push(reading),
                    Err(error) => all.failures.push(escape_control(&format!("{error:#}"))),
                }
            }
        });
        all.nodes.sort_by_key(|it| it.node_id);
        all.nodes.dedup_by_key(|it| it.node_id);
        all
    }

    fn is_complete(&self) -> bool {
        let expected = self.nodes.iter().map(|it| it.active_broker_count).max();
        expected.is_some_and(|count| count <= self.nodes.len())
    }

    fn capacity(&self) -> Option<Capacity> {
        let nodes = self.is_complete().then_some(&self.nodes)?;
        Some(Capacity {
            shard_count: nodes.iter().map(|it| it.shard_busy_s.len()).sum(),
            memory_bytes: nodes
                .iter()
                .map(|it| it.memory_bytes)
                .sum::<Option<u64>>()?,
            free_size: nodes.iter().filter_map(|it| it.free_size).min()?,
        })
    }

    fn until(&self, later: &Readings, elapsed_s: f64) -> Usage {
        let nodes = Vec::from_iter(self.nodes.iter().map(|node| {
            let same = later.nodes.iter().find(|it| it.node_id == node.node_id);
            node.until(same, elapsed_s)
        }));
        let mut warnings = self.failures.clone();
        for node in nodes.iter().filter(|it| it.is_lost) {
            warnings.push(format!(
                "node {} stopped, restarted or became unreachable during the run",
                node.node_id
            ));
        }
        if !nodes.is_empty() && !self.is_complete() {
            warnings.push(format!(
                "only {} of the active brokers returned metrics, which is too few for a total",
                nodes.len()
            ));
        }
        let busy_cores: Option<f64> = nodes.iter().map(|it| it.busy_cores).sum();
        Usage {
            busy_cores: busy_cores.filter(|_| self.is_complete()),
            nodes,
            warnings,
        }
    }
}

/// Returns the size of an external cluster, if all its brokers report theirs.
pub(crate) fn capacity(target: &Target) -> Option<Capacity> {
    Readings::fetch(&target.metrics_urls()).capacity()
}

/// One broker's resources, and its use of them after the warm-up.
#[derive(Clone, Debug, Default, PartialEq, serde::Serialize)]
pub(crate) struct NodeReport {
    pub(crate) node_id: i32,
    pub(crate) version: Option<String>,
    pub(crate) cpu_count: Option<usize>,
    pub(crate) memory_bytes: Option<u64>,
    pub(crate) shard_count: usize,
    pub(crate) busy_cores: Option<f64>,
    /// The CPU time of the busiest shard without polling, as a share of the measured time.
    pub(crate) shard_share: Option<f64>,
    /// Whether the node restarted during the run, or did not respond at its end.
    pub(crate) is_lost: bool,
}

impl Display for NodeReport {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.cpu_count.zip(self.memory_bytes) {
            Some((count, size)) => {
                let (memory, shards) = (binary_size(size), self.shard_count);
                write!(f, "{count} core{}, {memory}, ", plural(count == 1))?;
                write!(f, "{shards} shard{}", plural(shards == 1))?;
            }
            None => f.write_str("its release does not report cores, memory and CPU time")?,
        }
        if let Some(cores) = self.busy_cores {
            write!(f, "; used {cores:.2} cores")?;
        }
        if let Some(share) = self.shard_share {
            write!(f, "; busiest shard {:.0} %", 100.0 * share)?;
        }
        if self.is_lost {
            f.write_str("; lost during the run")?;
        }
        Ok(())
    }
}

/// The result of a [`NodeMeter`].
#[derive(Default)]
pub(crate) struct Usage {
    pub(crate) nodes: Vec<NodeReport>,
    /// Of all brokers.
    pub(crate) busy_cores: Option<f64>,
    pub(crate) warnings: Vec<String>,
}

/// Reads the nodes before and after the measured interval. A failure does not end the run.
pub(crate) struct NodeMeter {
    before: Readings,
    begun: Instant,
}

impl NodeMeter {
    /// Returns `None` for the embedded broker, whose process also runs the clients.
    pub(crate) fn begin(target: &Target) -> Option<NodeMeter> {
        (!target.is_embedded()).then(|| NodeMeter {
            before: Readings::fetch(&target.metrics_urls()),
            begun: Instant::now(),
        })
    }

    pub(crate) fn finish(self) -> Usage {
        let elapsed_s = self.begun.elapsed().as_secs_f64();
        let urls = Vec::from_iter(self.before.nodes.iter().map(|it| it.url.clone()));
        self.before.until(&Readings::fetch(&urls), elapsed_s)
    }
}

#[cfg(test)]
mod tests;
