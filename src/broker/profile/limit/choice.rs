//! Chooses the limit among the gauges of the brokers and those of a load generator.

use std::cmp::Reverse;

use ringlog_protocol::types::NodeId;
use serde::Serialize;

use super::gauges::Gauges;
use crate::profile::explanation::format_us;

/// A resource that can limit the rate. If several are used up, the first is named.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Resource {
    #[default]
    Unknown,
    /// Other programs held the CPUs of a benchmark.
    OtherPrograms,
    /// The consumers of a benchmark fell behind.
    Consumers,
    /// A benchmark reached the rate that it was given.
    OfferedRate,
    ClientQuota,
    /// A cgroup's limit on written bytes.
    WriteQuota,
    /// A thread or all cores of a load generator.
    ClientCores,
    DiskBandwidth,
    DiskOperations,
    /// A disk's bandwidth or its operations; the size of the transfers fits both.
    DiskTransfers,
    DiskFlushes,
    /// The CPUs that shards share with other threads, or a cgroup's CPU quota.
    SharedCores,
    /// The core of one shard.
    Shard,
    Link,
    RequestMemory,
    /// Nothing is used up, and the producers wait for responses.
    BytesInFlight,
}

/// A resource with its figure, and what helps against it.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize)]
#[non_exhaustive]
pub struct Limit {
    pub resource: Resource,
    /// The node that has the resource, if one does.
    pub node_id: Option<NodeId>,
    /// How much of it was in use. `None` for a limit that has no such measure.
    pub percent: Option<u8>,
    /// Completes "limited by". It can contain a client's ID.
    pub text: String,
    pub advice: String,
}

/// Measurements that only the load generator has.
#[derive(Clone, Debug, Default)]
pub struct Load {
    /// The gauges of its own resources, and whatever else has held it back.
    pub gauges: Vec<Limit>,
    pub disk: Option<MeasuredDisk>,
    /// `None` if its producers do not wait for responses.
    pub in_flight: Option<InFlight>,
}

/// A measurement of the brokers' only disk without them.
#[derive(Clone, Copy, Debug)]
pub struct MeasuredDisk {
    pub bytes_per_second: f64,
    /// The part of that rate that the records alone have used.
    pub share: f64,
}

/// The mean of the records that were sent and not yet acknowledged.
#[derive(Clone, Copy, Debug)]
pub struct InFlight {
    pub size: f64,
    pub us: u64,
    /// How to send more. `None` if that was tried in vain.
    pub advice: Option<&'static str>,
}

impl Limit {
    /// A resource is used up from this percentage.
    #[doc(hidden)]
    pub const USED_UP_PERCENT: u8 = 85;

    /// Returns a limit that applies without a measure.
    #[doc(hidden)]
    pub fn new(resource: Resource, text: impl Into<String>, advice: &str) -> Limit {
        Limit {
            resource,
            text: text.into(),
            advice: advice.to_owned(),
            ..Limit::default()
        }
    }

    /// Makes it a gauge that shows `share`, from 0 to 1.
    #[doc(hidden)]
    pub fn at(self, share: f64) -> Limit {
        Limit {
            percent: Some((100.0 * share).round() as u8),
            ..self
        }
    }

    pub(super) fn on(self, node_id: NodeId) -> Limit {
        Limit {
            node_id: Some(node_id),
            ..self
        }
    }

    fn is_used_up(&self) -> bool {
        self.percent.is_none_or(|it| it >= Limit::USED_UP_PERCENT)
    }
}

fn first_used_up<'a>(gauges: impl Iterator<Item = &'a Limit>) -> Option<Limit> {
    let used_up = gauges.filter(|it| it.is_used_up());
    // A load generator's own gauge has no node, and comes first.
    let first = used_up.min_by_key(|it| (it.resource, it.node_id.is_some(), Reverse(it.percent)));
    first.cloned()
}

impl Gauges {
    /// Returns a resource that is used up and delays requests. Brokers cannot know whether their
    /// clients want to send more, so they name no other limit.
    pub(in crate::profile) fn own_limit(&self) -> Option<Limit> {
        let gauges = self.read(None);
        first_used_up(gauges.iter().filter(|it| self.delays_requests(it)))
    }

    /// Returns what has limited a load.
    pub fn limit(&self, load: &Load) -> Limit {
        let gauges = [load.gauges.clone(), self.read(load.disk)].concat();
        first_used_up(gauges.iter()).unwrap_or_else(|| self.without_resource(load, &gauges))
    }

    fn without_resource(&self, load: &Load, gauges: &[Limit]) -> Limit {
        let more = load.in_flight.and_then(|it| it.advice);
        if !self.is_complete() {
            let text = "unknown; the client had spare time, and the brokers were not measured";
            let advice = "watch the brokers' CPUs, disks and network during a run";
            return Limit::new(Resource::Unknown, text, more.unwrap_or(advice));
        }
        let busiest = gauges.iter().max_by_key(|it| it.percent);
        let busiest = busiest.and_then(|it| Some((it.resource.noun(), it.percent?)));
        let busiest = busiest.map_or(String::new(), |(noun, percent)| {
            format!(" ({noun}: {percent} %)")
        });
        let Some((InFlight { size, us, .. }, advice)) = load.in_flight.zip(more) else {
            let text = format!("unknown; no resource was used up{busiest}");
            let advice = "--details, which shows where the requests waited";
            return Limit::new(Resource::Unknown, text, advice);
        };
        let size = match size {
            ..1e6 => format!("{:.0} kB", size / 1e3),
            _ => format!("{:.1} MB", size / 1e6),
        };
        let time = format_us(us);
        let text = format!("the bytes in flight, {size} for {time}; nothing was used up{busiest}");
        Limit::new(Resource::BytesInFlight, text, advice)
    }
}

impl Resource {
    fn noun(self) -> &'static str {
        use Resource::*;
        match self {
            DiskBandwidth | DiskOperations | DiskTransfers | DiskFlushes => "disk",
            ClientCores => "client",
            Shard => "a shard",
            Link => "link",
            _ => "cores",
        }
    }
}
