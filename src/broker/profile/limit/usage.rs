//! Measures how much a broker has used its shards, disks and links in a profiling window.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use ringlog_io::{DeviceCounters, device_name};
use ringlog_protocol::types::{Monotonic, NodeId};
use serde::{Deserialize, Serialize};

use crate::profile::disk_load::{OPERATION_SIZE_MAX, Rates};
use crate::profile::slowest::Reporter;
use crate::profile::timeline::Sample;

/// A request that arrives faster has not waited for the link.
const ARRIVAL_US_MIN: u64 = 100;

/// A shard measures the links of at most this many clients in a window.
const CLIENT_COUNT_MAX: usize = 1024;

/// One broker's use of its resources. Percentages are of the window's time.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Usage {
    pub shards: Vec<ShardUsage>,
    /// The block devices below its log directories and journals, with other programs' I/O.
    pub disks: Vec<DiskUsage>,
    /// The busiest connection from a client, and the busiest one to a follower.
    pub links: Vec<LinkUsage>,
    pub received_bytes_per_second: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ShardUsage {
    /// It ran, without polling for work.
    pub busy_percent: u8,
    /// It had work, but no CPU.
    pub waiting_percent: u8,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct DiskUsage {
    /// A name such as `nvme0n1`.
    pub device: String,
    pub bytes_per_second: u64,
    /// A transfer counts once for each 256 KiB.
    pub operations_per_second: u64,
    pub flushes_per_second: u64,
    /// It had any request in flight.
    pub busy_percent: u8,
    /// The part of `busy_percent` in which it flushed its write cache.
    pub flushing_percent: u8,
    /// The mean time of a read or write.
    pub transfer_us: u64,
    /// The broker's shortest write to it, which had no queue.
    pub round_trip_us: Option<u64>,
    /// The limit that transfers of this size reach first, as in `DiskLoad`.
    pub limit: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LinkUsage {
    pub client_id: Option<String>,
    pub follower_id: Option<NodeId>,
    /// A request of the client was arriving, or records for the follower were queued.
    pub busy_percent: u8,
}

fn percent(part: f64, whole: f64) -> u8 {
    (100.0 * part / whole.max(f64::MIN_POSITIVE))
        .min(100.0)
        .round() as u8
}

/// What one shard has measured in a window.
#[derive(Debug, Default)]
pub(in crate::profile) struct UsagePart {
    shard: ShardUsage,
    received_size: u64,
    /// By connection, its client ID and the microseconds in which its requests were arriving.
    clients: BTreeMap<SocketAddr, (Arc<str>, u64)>,
    followers: BTreeMap<NodeId, LinkSamples>,
}

#[derive(Debug, Default)]
struct LinkSamples {
    count: u32,
    congested_count: u32,
}

impl UsagePart {
    /// Takes the shard's samples from the window's start and from now.
    pub(in crate::profile) fn update(&mut self, first: &Sample, last: &Sample) {
        let grown = |of: fn(&Sample) -> u64| of(last).saturating_sub(of(first)) as f64;
        let on_cpu_ns = grown(|it| it.thread.on_cpu_ns.unwrap_or(0));
        let busy_ns = (on_cpu_ns - grown(|it| it.thread.spin_ns)).max(0.0);
        // A shard also waits for a CPU while it only polls.
        let descheduled_ns = grown(|it| it.thread.descheduled_ns.unwrap_or(0));
        let waiting_ns = descheduled_ns * busy_ns / on_cpu_ns.max(1.0);
        self.shard = ShardUsage {
            busy_percent: percent(busy_ns, grown(|it| it.at.0)),
            waiting_percent: percent(waiting_ns, grown(|it| it.at.0)),
        };
        self.received_size = grown(|it| it.totals.received_bytes) as u64;
    }

    /// Counts the time from a request's first byte to its last.
    pub(in crate::profile) fn add_arrival(&mut self, peer: SocketAddr, id: &Arc<str>, us: u64) {
        let has_space = self.clients.len() < CLIENT_COUNT_MAX;
        if us >= ARRIVAL_US_MIN && (has_space || self.clients.contains_key(&peer)) {
            let client = self.clients.entry(peer);
            client.or_insert_with(|| (Arc::clone(id), 0)).1 += us;
        }
    }

    pub(in crate::profile) fn add_link_sample(&mut self, follower_id: NodeId, is_congested: bool) {
        let samples = self.followers.entry(follower_id).or_default();
        samples.count += 1;
        samples.congested_count += u32::from(is_congested);
    }
}

/// A block device below a log directory or its journals.
#[derive(Clone, Debug)]
pub(crate) struct Device {
    pub(crate) number: u64,
    /// The log directory or the journals' folder.
    pub(crate) directory: String,
    pub(crate) round_trip: Option<Duration>,
}

/// The kernel's counters of some devices at one time.
#[derive(Clone, Debug, Default)]
pub(crate) struct DeviceReadings {
    at: Monotonic,
    counters: BTreeMap<u64, DeviceCounters>,
}

impl DeviceReadings {
    /// Omits a device without counters. Never call it on a shard.
    pub(crate) fn read(devices: &[Device], at: Monotonic) -> DeviceReadings {
        let read = |it: &Device| Some((it.number, DeviceCounters::read(it.number)?));
        DeviceReadings {
            at,
            counters: devices.iter().filter_map(read).collect(),
        }
    }

    /// Returns the use of each device from this reading to a later one. Never call it on a shard.
    pub(crate) fn until(
        &self,
        later: &DeviceReadings,
        devices: &[Device],
        reporter: &Reporter<'_>,
    ) -> Vec<DiskUsage> {
        let disks = self.counters.iter().filter_map(|(number, before)| {
            let counters = later.counters.get(number)?.since(before);
            let same = devices.iter().filter(|it| it.number == *number);
            let mut disk = DiskUsage::new(&counters, later.at.since(self.at));
            let rates = Rates {
                bytes: disk.bytes_per_second as f64,
                operations: disk.operations_per_second as f64,
            };
            let directory = same.clone().next().map(|it| it.directory.as_str());
            let round_trip = same.filter_map(|it| it.round_trip).min();
            disk.device = device_name(*number)?;
            disk.round_trip_us = round_trip.map(|it| it.as_micros() as u64);
            disk.limit = reporter.disk_limit(directory, rates);
            Some(disk)
        });
        disks.collect()
    }
}

impl DiskUsage {
    pub(super) fn new(counters: &DeviceCounters, time: Duration) -> DiskUsage {
        let seconds = time.as_secs_f64().max(1e-3);
        let rate = |count: u64| (count as f64 / seconds).round() as u64;
        let share = |ms: u64| percent(ms as f64 / 1e3, seconds);
        // The kernel also counts the request for a flush as a write.
        let transfer_count = counters.request_count.saturating_sub(counters.flush_count);
        let transfer_ms = counters.request_ms.saturating_sub(counters.flush_ms);
        let large_count = counters.size / u64::from(OPERATION_SIZE_MAX);
        DiskUsage {
            bytes_per_second: rate(counters.size),
            operations_per_second: rate(transfer_count.max(large_count)),
            flushes_per_second: rate(counters.flush_count),
            busy_percent: share(counters.busy_ms.max(counters.flush_ms)),
            flushing_percent: share(counters.flush_ms),
            transfer_us: 1000 * transfer_ms / transfer_count.max(1),
            ..DiskUsage::default()
        }
    }
}

impl Usage {
    /// Merges the parts of all shards. It leaves the disks out.
    pub(in crate::profile) fn new(parts: &[&UsagePart], duration: Duration) -> Usage {
        let clients = parts.iter().flat_map(|it| it.clients.values());
        let client = clients.max_by_key(|it| it.1).map(|(id, us)| LinkUsage {
            client_id: Some(id.to_string()),
            follower_id: None,
            busy_percent: percent(*us as f64 / 1e6, duration.as_secs_f64()),
        });
        let followers = parts.iter().flat_map(|it| &it.followers);
        let followers = followers.map(|(id, samples)| LinkUsage {
            client_id: None,
            follower_id: Some(*id),
            busy_percent: percent(samples.congested_count.into(), samples.count.into()),
        });
        let follower = followers.max_by_key(|it| it.busy_percent);
        let received_size: u64 = parts.iter().map(|it| it.received_size).sum();
        let seconds = duration.as_secs_f64().max(1e-3);
        Usage {
            shards: parts.iter().map(|it| it.shard).collect(),
            disks: Vec::new(),
            links: client.into_iter().chain(follower).collect(),
            received_bytes_per_second: (received_size as f64 / seconds) as u64,
        }
    }
}
