//! Derives the size of a load from the machine, where no option sets it.
//!
//! # Non-obvious
//! - Without `--find-producers`, the load of an external broker has one producer and a fixed byte
//!   cap. That keeps the workloads of `bench compare` the same for every broker and machine.
//! - The division of the cores ignores the number of clients, so that runs with different numbers
//!   of producers measure the same broker.

use std::fmt::{self, Display, Formatter};

use ringlog_node_cli::units::binary_size;

use crate::environment::machine::{Machine, cpu_list};
use crate::measurement::nodes::Capacity;
use crate::options::{CLIENT_COUNT_MAX, THREAD_COUNT_MAX};

pub(crate) const PARTITIONS_PER_CPU: usize = 8;
/// One in this many CPUs runs a producer, and another one a consumer.
const CPUS_PER_PRODUCER: usize = 4;
/// With fewer CPUs, the clients share them with the broker.
const SEPARATE_CPUS_MIN: usize = 8;
/// The part of a fixed rate that one producer gets, with capacity to spare.
const PRODUCER_RECORDS_PER_S: u64 = 500_000;
const PRODUCER_BYTES_PER_S: u64 = 250_000_000;
const BYTES_MAX_PER_CPU: u64 = 4 << 30;
/// The byte cap for an external broker, and for a machine with up to two CPUs.
pub(crate) const BYTES_MAX: u64 = 8 << 30;
/// A run fills at most one in this many free bytes.
const FREE_SHARE: u64 = 2;

/// What the options ask for. `None` leaves a value to be derived.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Request {
    pub(crate) producers: Option<usize>,
    /// `Some(0)` for a run without a concurrent group.
    pub(crate) consumers: Option<usize>,
    pub(crate) partitions: Option<usize>,
    pub(crate) max_bytes: Option<u64>,
    pub(crate) rate: Option<u64>,
    pub(crate) record_size: usize,
    /// Whether a workload file states the amount, so that only the free space may cap it.
    pub(crate) is_workload: bool,
    /// Whether retention bounds the topic, so that a `SpaceLimit` replaces the default byte cap.
    pub(crate) has_retention: bool,
    /// `None` for an external broker.
    pub(crate) local: Option<LocalBroker>,
}

impl Request {
    /// Fills in the defaults of a load that is to saturate an external cluster.
    pub(crate) fn for_cluster(&mut self, cluster: Capacity) {
        self.partitions
            .get_or_insert(PARTITIONS_PER_CPU * cluster.shard_count);
        if !self.has_retention {
            self.max_bytes.get_or_insert(cluster.free_size / FREE_SHARE);
        }
    }

    /// Fills in the defaults of a load on `count` agents, each with at least `cpu_count` CPUs.
    pub(crate) fn for_agents(&mut self, count: usize, cpu_count: usize) {
        let clients = producer_count(count, cpu_count);
        let producers = *self.producers.get_or_insert(clients);
        let partitions = *self.partitions.get_or_insert(PARTITIONS_PER_CPU * clients);
        self.consumers.get_or_insert(clients.min(partitions));
        if !self.is_workload && !self.has_retention {
            self.max_bytes.get_or_insert(BYTES_MAX * producers as u64);
        }
    }
}

/// Returns how many producers suit `machine_count` load machines with `cpu_count` CPUs each.
pub(crate) fn producer_count(machine_count: usize, cpu_count: usize) -> usize {
    (machine_count * (cpu_count / CPUS_PER_PRODUCER).max(1)).min(CLIENT_COUNT_MAX)
}

/// A broker or cluster that `bench` starts.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LocalBroker {
    /// Of all nodes together.
    pub(crate) shard_count: Option<usize>,
    /// Whether `-o` sets `shards` or `shard.cpus`.
    pub(crate) is_placed: bool,
    pub(crate) free_size: u64,
    pub(crate) copies: u64,
}

#[derive(Clone, Debug, Default, PartialEq, serde::Serialize)]
pub(crate) struct Sizing {
    pub(crate) cpu_count: usize,
    pub(crate) producers: usize,
    /// Of each group.
    pub(crate) consumers: usize,
    pub(crate) partitions: usize,
    /// `None`: unlimited.
    pub(crate) max_bytes: Option<u64>,
    /// Both are empty if the broker and the clients are not separated.
    pub(crate) broker_cpus: Vec<usize>,
    pub(crate) client_cpus: Vec<usize>,
}

impl Sizing {
    pub(crate) fn derive(machine: &Machine, request: &Request) -> Sizing {
        let cpu_count = machine.cpu_count();
        let (broker_cpus, client_cpus) = divide_cpus(machine, request).unwrap_or_default();
        let shard_count = request.local.and_then(|it| it.shard_count);
        let partition_cpus = match (shard_count, broker_cpus.len()) {
            (None, count @ 1..) => count,
            _ => cpu_count,
        };
        let partitions = (request.partitions).unwrap_or(PARTITIONS_PER_CPU * partition_cpus);
        let for_rate = request.rate.map(|rate| {
            let bytes = rate.saturating_mul(request.record_size as u64);
            let count = rate.div_ceil(PRODUCER_RECORDS_PER_S);
            count.max(bytes.div_ceil(PRODUCER_BYTES_PER_S)) as usize
        });
        let for_machine = request.local.map_or(1, |_| cpu_count / CPUS_PER_PRODUCER);
        let bounds = [shard_count, for_rate, Some(partitions)].into_iter();
        let clients = bounds.flatten().fold(for_machine, usize::min);
        let clients = clients.clamp(1, THREAD_COUNT_MAX);
        let producers = request.producers.unwrap_or(clients);
        Sizing {
            cpu_count,
            producers,
            consumers: request.consumers.unwrap_or(clients.min(producers)),
            partitions,
            max_bytes: (request.max_bytes).or(default_max_bytes(cpu_count, request)),
            broker_cpus,
            client_cpus,
        }
    }
}

/// Returns the CPUs of the broker and of the clients, which share no physical core.
fn divide_cpus(machine: &Machine, request: &Request) -> Option<(Vec<usize>, Vec<usize>)> {
    let local = request.local.filter(|it| !it.is_placed)?;
    if machine.has_quota || machine.cpu_count() < SEPARATE_CPUS_MIN {
        return None;
    }
    let role_count = if request.consumers == Some(0) { 1 } else { 2 };
    let client_count = role_count * (machine.cores.len() / CPUS_PER_PRODUCER);
    let (broker, clients) = machine.cores.split_at(machine.cores.len() - client_count);
    let [mut broker, mut clients] = [broker.concat(), clients.concat()];
    broker.sort_unstable();
    clients.sort_unstable();
    let fits = local.shard_count.is_none_or(|count| count <= broker.len());
    (fits && !clients.is_empty()).then_some((broker, clients))
}

fn default_max_bytes(cpu_count: usize, request: &Request) -> Option<u64> {
    if request.has_retention {
        return None;
    }
    let Some(local) = request.local else {
        return (!request.is_workload).then_some(BYTES_MAX);
    };
    let mut size = local.free_size / FREE_SHARE;
    if !request.is_workload {
        size = size.min(BYTES_MAX.max(BYTES_MAX_PER_CPU * cpu_count as u64));
    }
    Some(size / local.copies)
}

/// Omits the clients and partitions, which a report lists with its other settings.
impl Display for Sizing {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.max_bytes {
            Some(size) => write!(f, "at most {}", binary_size(size))?,
            None => f.write_str("no byte cap")?,
        }
        if self.broker_cpus.is_empty() {
            return f.write_str("; client threads not pinned");
        }
        let (broker, clients) = (cpu_list(&self.broker_cpus), cpu_list(&self.client_cpus));
        write!(f, "; broker on CPUs {broker}, clients on {clients}")
    }
}

#[cfg(test)]
mod tests;
