//! Turns the brokers' measurements into one gauge for each resource.
//!
//! # Non-obvious
//! - A disk that always has a request in flight may still take more. Its time counts as used only
//!   if its transfers take much longer than one does without a queue.
//! - Flushes and transfers alternate on a disk. If each takes about half of its time, more bytes
//!   for each flush still raise the rate, so neither is used up.

use ringlog_protocol::Api;
use ringlog_protocol::metrics::Work;
use ringlog_protocol::types::NodeId;

use super::choice::{Limit, MeasuredDisk, Resource};
use super::usage::{DiskUsage, LinkUsage, ShardUsage, Usage};
use crate::profile::cause::Cause;
use crate::profile::findings::Finding;
use crate::profile::report::{DiskLoad, Origin, Profile};
use crate::profile::spread::Spread;
use crate::profile::work::records_advice;

/// Transfers have queued if they took this many round trips.
const QUEUED_TRIPS_MIN: f64 = 3.0;

/// A disk with a measured bandwidth to spare can lack only operations, and only for smaller
/// transfers than those of that measurement.
const SMALL_TRANSFER_SIZE_MAX: u64 = 128 << 10;

/// Below this, a shard has time to accept more connections and partitions.
const SPARE_SHARD_PERCENT_MAX: u8 = 50;

const FLUSH_ADVICE: &str =
    "Send more for each flush, or use a disk with power-loss protection, which needs no flushes.";
const LINK_ADVICE: &str =
    "Compress the records, or use a faster link; `ringlog tune link` measures it.";

/// What the brokers of a cluster have measured in one window.
#[derive(Clone, PartialEq, Debug, Default)]
pub struct Gauges {
    nodes: Vec<(NodeId, Usage)>,
    has_older_broker: bool,
    /// The producers that a quota has paused in most seconds.
    throttled: Vec<Origin>,
    /// Those of Produce come first.
    spreads: Vec<Spread>,
}

impl Gauges {
    pub(in crate::profile) fn new(brokers: &[&Profile], spreads: &[Spread]) -> Gauges {
        let nodes = brokers
            .iter()
            .map(|it| Some((it.node_id, it.usage.clone()?)));
        let nodes = Vec::from_iter(nodes.flatten());
        let mut spreads = spreads.to_vec();
        spreads.sort_by_key(|it| it.api != Api::Produce.name());
        Gauges {
            has_older_broker: nodes.len() < brokers.len(),
            nodes,
            throttled: brokers.iter().filter_map(|it| throttled(it)).collect(),
            spreads,
        }
    }

    /// Returns whether every broker has measured its resources.
    pub fn is_complete(&self) -> bool {
        !self.nodes.is_empty() && !self.has_older_broker
    }

    pub(super) fn read(&self, measured: Option<MeasuredDisk>) -> Vec<Limit> {
        let mut gauges = Vec::from_iter(self.throttled.iter().map(|origin| {
            let id = origin.client_id.as_deref().unwrap_or_default();
            let text = format!("the quota of client '{id}' on node {}", origin.node_id);
            Limit::new(Resource::ClientQuota, text, origin.advice()).on(origin.node_id)
        }));
        gauges.extend(self.spreads.iter().filter_map(of_median));
        for (id, usage) in &self.nodes {
            for disk in &usage.disks {
                gauges.extend([self.transfers(*id, disk, measured), flushes(*id, disk)]);
            }
            gauges.extend(self.busiest_shard(*id, &usage.shards));
            gauges.extend(self.shared_core(*id, &usage.shards));
            gauges.extend(usage.links.iter().map(|it| link(*id, it, usage)));
        }
        let has_device = self.nodes.iter().any(|it| !it.1.disks.is_empty());
        if let Some(measured) = measured.filter(|_| !has_device) {
            let text = format!("the disk's bandwidth: {}", measured.text(measured.share));
            let advice = records_advice(Some(DiskLoad::BYTES));
            gauges.push(Limit::new(Resource::DiskBandwidth, text, advice).at(measured.share));
        }
        gauges
    }

    /// Returns whether a slow median or a wide tail has waited for the resource.
    pub(super) fn delays_requests(&self, gauge: &Limit) -> bool {
        use Cause::*;
        let levels = self.spreads.iter().flat_map(Spread::slow_levels);
        let mut findings = levels.flat_map(|it| &it.findings);
        let is_local = |it: &Finding| Some(it.origin.node_id) == gauge.node_id;
        findings.any(|it| match (gauge.resource, it.origin.cause) {
            (Resource::Link, cause) => matches!(cause, SlowClient | SlowLink | SlowFollower),
            _ if !is_local(it) => false,
            // A full shard sees the end of every wait late, so it can look like a slow disk.
            (Resource::Shard | Resource::SharedCores, _) => true,
            (Resource::DiskFlushes, SlowFlush | SlowWrite)
            | (Resource::ClientQuota, ClientQuota)
            | (Resource::WriteQuota, WriteQuota)
            | (Resource::RequestMemory, RequestMemory) => true,
            // A disk that has become slow seems to have a queue too, but has no load.
            (Resource::DiskBandwidth | Resource::DiskOperations | Resource::DiskTransfers, _) => {
                it.load.is_some()
            }
            _ => false,
        })
    }

    /// Returns the first cause on a node that is selected, from the median to the tail.
    fn finding(&self, node_id: NodeId, selects: impl Fn(&Finding) -> bool) -> Option<&Finding> {
        let medians = self.spreads.iter().map(|it| &it.median);
        let levels = medians.chain(self.spreads.iter().flat_map(|it| &it.tails));
        let mut findings = levels.flat_map(|it| &it.findings);
        findings.find(|it| it.origin.node_id == node_id && selects(it))
    }

    fn transfers(&self, id: NodeId, disk: &DiskUsage, measured: Option<MeasuredDisk>) -> Limit {
        let (bytes, operations) = (disk.bytes_per_second, disk.operations_per_second);
        let (mut share, mut limit) = (disk.transfer_share(), disk.limit.as_deref());
        let mut figure = format!("busy {} % of the time", disk.busy_percent);
        if let Some(measured) = measured {
            let used = measured.share.max(bytes as f64 / measured.bytes_per_second);
            let threshold = f64::from(Limit::USED_UP_PERCENT) / 100.0;
            let is_small = bytes < operations * SMALL_TRANSFER_SIZE_MAX;
            if used < threshold && share >= threshold && is_small {
                limit = Some(DiskLoad::OPERATIONS);
            } else {
                (share, limit) = (used, Some(DiskLoad::BYTES));
                figure = measured.text(used);
            }
        }
        let rate = format!("{:.1} MB/s", bytes as f64 / 1e6);
        let (resource, name, rate) = match limit {
            Some(DiskLoad::BYTES) => (Resource::DiskBandwidth, "bandwidth", rate),
            Some(_) => (
                Resource::DiskOperations,
                "operations",
                format!("{operations}/s"),
            ),
            None => {
                let rate = format!("{rate} in {operations} operations/s");
                (Resource::DiskTransfers, "bandwidth or operations", rate)
            }
        };
        let mut text = format!(
            "the {name} of disk {} on node {id}: {rate}, {figure}",
            disk.device
        );
        let mut advice = records_advice(limit);
        let is_other_work = |it: &Finding| {
            let devices = it.origin.disk.as_ref().map(|it| &it.devices);
            it.load.is_some()
                && it.origin.work.as_deref() != Some(Work::Records.name())
                && devices.is_none_or(|it| it.contains(&disk.device))
        };
        if let Some(other) = self.finding(id, is_other_work)
            && let Some((load, work)) = other.load.as_ref().zip(other.origin.work_text())
        {
            text += &format!("; {} % of its load was for {work}", load.work_percent);
            advice = other.advice;
        }
        Limit::new(resource, text, advice).at(share).on(id)
    }

    fn busiest_shard(&self, id: NodeId, shards: &[ShardUsage]) -> Option<Limit> {
        let percents = shards.iter().map(|it| it.busy_percent);
        let (index, percent) = percents.clone().enumerate().max_by_key(|it| it.1)?;
        let mut text = format!("the core of shard {index} on node {id}: {percent} % busy");
        let mut advice = if percents.min()? < SPARE_SHARD_PERCENT_MAX {
            "Spread the load over more connections and partitions; --flame shows the work."
        } else {
            "Give the broker more cores and shards; --flame shows the work."
        };
        let is_here = |it: &Finding| it.origin.shard == Some(index);
        if let Some(named) = self.finding(id, |it| is_here(it) && it.origin.occupant().is_some()) {
            text += &format!(", with {}", named.origin.occupant()?);
            if named.advice != Cause::BusyCore.advice() {
                advice = named.advice;
            }
        }
        let gauge = Limit::new(Resource::Shard, text, advice);
        Some(gauge.at(share(percent)).on(id))
    }

    /// Returns the gauge of the shard that needs the most of a CPU which it does not have alone.
    fn shared_core(&self, id: NodeId, shards: &[ShardUsage]) -> Option<Limit> {
        let demand = |it: &ShardUsage| it.busy_percent.saturating_add(it.waiting_percent);
        let shares_core =
            |it: &ShardUsage| it.waiting_percent > 0 && it.busy_percent < Limit::USED_UP_PERCENT;
        let sharing = shards.iter().enumerate().filter(|it| shares_core(it.1));
        let (index, shard) = sharing.max_by_key(|it| demand(it.1))?;
        let (name, cause) = match self.finding(id, |it| it.origin.cause == Cause::CpuQuota) {
            Some(_) => ("CPU quota", Cause::CpuQuota),
            None => ("shared core", Cause::CpuHog),
        };
        let text = format!(
            "the {name} of shard {index} on node {id}: {} % busy, and {} % waiting for it",
            shard.busy_percent, shard.waiting_percent
        );
        let gauge = Limit::new(Resource::SharedCores, text, cause.advice());
        Some(gauge.at(share(demand(shard))).on(id))
    }
}

fn share(percent: u8) -> f64 {
    f64::from(percent) / 100.0
}

impl MeasuredDisk {
    fn text(self, share: f64) -> String {
        let limit = self.bytes_per_second / 1e6;
        format!("{:.0} % of its {limit:.0} MB/s", 100.0 * share)
    }
}

impl DiskUsage {
    fn transfer_share(&self) -> f64 {
        let trip_count = self
            .round_trip_us
            .map(|us| self.transfer_us as f64 / us.max(1) as f64);
        let queued_share = match trip_count.unwrap_or(1.0).max(1.0) {
            QUEUED_TRIPS_MIN.. => 1.0,
            count => 1.0 - 1.0 / count,
        };
        queued_share * (share(self.busy_percent) - share(self.flushing_percent) / 2.0)
    }
}

fn flushes(id: NodeId, disk: &DiskUsage) -> Limit {
    let text = format!(
        "the flushes of disk {} on node {id}: {}/s, for {} % of the time",
        disk.device, disk.flushes_per_second, disk.flushing_percent
    );
    let flushing = share(disk.flushing_percent);
    let between = (share(disk.busy_percent) - flushing).min(flushing);
    let gauge = Limit::new(Resource::DiskFlushes, text, FLUSH_ADVICE);
    gauge.at(flushing + between / 2.0).on(id)
}

fn link(id: NodeId, link: &LinkUsage, usage: &Usage) -> Limit {
    let percent = link.busy_percent;
    let text = match link.follower_id {
        Some(to) => format!("the link from node {id} to node {to}: full {percent} % of the time"),
        None => format!(
            "the link from client '{}' to node {id}: {:.1} MB/s, busy {percent} % of the time",
            link.client_id.as_deref().unwrap_or_default(),
            usage.received_bytes_per_second as f64 / 1e6
        ),
    };
    let gauge = Limit::new(Resource::Link, text, LINK_ADVICE);
    gauge.at(share(percent)).on(id)
}

/// Returns a limit that the broker imposes or obeys, if the median request mostly waited for it.
fn of_median(spread: &Spread) -> Option<Limit> {
    let main = spread.median.findings.first()?;
    let (resource, name) = match main.origin.cause {
        Cause::ClientQuota => (Resource::ClientQuota, "a client quota"),
        Cause::WriteQuota => (Resource::WriteQuota, "a cgroup's write limit"),
        Cause::RequestMemory => (Resource::RequestMemory, "the request memory"),
        _ => return None,
    };
    let (id, percent) = (main.origin.node_id, 100.0 * main.share);
    let text = format!("{name} on node {id}: {percent:.0} % of the median request's time");
    (spread.api == Api::Produce.name()).then(|| Limit::new(resource, text, main.advice).on(id))
}

/// A client that obeys its quota sends nothing while it is paused, so no request shows the wait.
fn throttled(broker: &Profile) -> Option<Origin> {
    let requests = &broker.api(Api::Produce.name())?.slowest;
    let mut pauses = broker.stalls.iter().map(|it| &it.origin).filter(|origin| {
        let mut ids = requests.iter().map(|it| Some(&it.client_id));
        origin.cause == Cause::ClientQuota && ids.any(|it| it == origin.client_id.as_ref())
    });
    // A broker lists at most one pause for each second.
    let is_usual = 2000 * pauses.clone().count() as u64 >= broker.duration_ms;
    pauses.next().filter(|_| is_usual).cloned()
}
