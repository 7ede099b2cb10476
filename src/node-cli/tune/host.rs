//! The parts of the host that a broker with a given configuration would use.

use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use anyhow::{Result, anyhow};
use ringlog_broker::server::{CpuLayout, HostCpus};
use ringlog_config::BrokerConfig;

use super::command::Profile;
use super::storage::{self, Disk, LogDir};
use super::tree::{Tree, name_of, unexpected};

pub(super) const CPU_DIRECTORY: &str = "/sys/devices/system/cpu";
const NODE_DIRECTORY: &str = "/sys/devices/system/node";

/// What the checks examine.
pub(super) struct Host<'a> {
    pub(super) tree: &'a Tree,
    pub(super) config: &'a BrokerConfig,
    pub(super) profile: Profile,
    pub(super) cpus: io::Result<Cpus>,
    /// The NUMA nodes that have CPUs.
    pub(super) nodes: Vec<Node>,
    pub(super) log_dirs: Vec<LogDir>,
    /// `shard.journal.dir`.
    pub(super) journal_dir: Option<LogDir>,
    /// The block devices under all those directories, each once.
    pub(super) disks: Vec<Disk>,
    /// The physical interfaces that are up; `None` if the broker listens only on loopback.
    pub(super) interfaces: Option<Vec<Device>>,
}

pub(super) struct Cpus {
    /// The online CPUs that are not isolated.
    pub(super) housekeeping: Vec<usize>,
    /// The CPUs that shards can run on, in ascending order.
    pub(super) of_shards: Vec<usize>,
    pub(super) shard_count: usize,
    pub(super) is_pinned: bool,
}

pub(super) struct Node {
    pub(super) id: u64,
    pub(super) cpus: Vec<usize>,
}

/// A disk or network interface.
pub(super) struct Device {
    pub(super) name: String,
    /// The sysfs directory of its PCI function, if it has one with message-signalled interrupts.
    pub(super) function: Option<PathBuf>,
}

impl<'a> Host<'a> {
    /// Fails only if the broker could not start on these CPUs.
    pub(super) fn discover(
        tree: &'a Tree,
        config: &'a BrokerConfig,
        profile: Profile,
    ) -> Result<Host<'a>> {
        let cpus = match online_cpus(tree) {
            Ok(online) => Ok(place_shards(tree, config, online)?),
            Err(error) => Err(error),
        };
        let log_dirs = storage::log_dirs(tree, &config.log_dirs);
        let journal_path = config.journal_dir().map(PathBuf::from);
        let journal_dir = storage::log_dirs(tree, journal_path.as_slice()).pop();
        let directories = log_dirs.iter().chain(&journal_dir);
        let disks = directories.flat_map(|it| it.disks.iter().flatten());
        let mut disks: Vec<Disk> = disks.cloned().collect();
        disks.sort_by(|one, other| one.path.cmp(&other.path));
        disks.dedup_by(|one, other| one.path == other.path);
        Ok(Host {
            tree,
            config,
            profile,
            cpus,
            nodes: nodes(tree),
            log_dirs,
            journal_dir,
            disks,
            interfaces: uses_network(config).then(|| interfaces(tree)),
        })
    }

    /// Returns the controllers of the physical disks. Namespaces and disks may share one.
    pub(super) fn disk_controllers(&self) -> Vec<Device> {
        let mut controllers: Vec<Device> = Vec::new();
        for disk in self.disks.iter().filter(|disk| disk.is_lowest()) {
            let mut above = disk.path.ancestors();
            let function = above.find(|it| self.tree.exists(it.join("msi_irqs")));
            let function = function.map(Path::to_owned);
            if function.is_none() || controllers.iter().all(|it| it.function != function) {
                let name = name_of(&disk.path);
                controllers.push(Device { name, function });
            }
        }
        controllers
    }
}

fn online_cpus(tree: &Tree) -> io::Result<Vec<usize>> {
    let path = Path::new(CPU_DIRECTORY).join("online");
    let online = Some(tree.cpus(&path)?).filter(|it| !it.is_empty());
    online.ok_or_else(|| unexpected(&path))
}

fn place_shards(tree: &Tree, config: &BrokerConfig, online: Vec<usize>) -> Result<Cpus> {
    let isolated = tree.cpus(format!("{CPU_DIRECTORY}/isolated"));
    let isolated = isolated.unwrap_or_default();
    let mut housekeeping = online.clone();
    housekeeping.retain(|cpu| !isolated.contains(cpu));
    if housekeeping.is_empty() {
        housekeeping.clone_from(&online);
    }
    let host = if tree.is_this_host() {
        HostCpus::of_this_process(config)
    } else {
        HostCpus {
            allowed: housekeeping.clone(),
            available_count: housekeeping.len(),
            pinnable: online,
            node_count: config.host_share().node_count,
        }
    };
    let layout = CpuLayout::of(config, &host).map_err(|message| anyhow!(message))?;
    let is_pinned = !layout.pinned_to.is_empty();
    let mut of_shards = layout.pinned_to;
    of_shards.truncate(layout.shard_count);
    of_shards.sort_unstable();
    Ok(Cpus {
        housekeeping,
        of_shards: if is_pinned { of_shards } else { host.allowed },
        shard_count: layout.shard_count,
        is_pinned,
    })
}

fn nodes(tree: &Tree) -> Vec<Node> {
    let names = tree.list(NODE_DIRECTORY).into_iter();
    let nodes = names.filter_map(|name| {
        let id = name.strip_prefix("node")?.parse().ok()?;
        let cpus = tree.cpus(format!("{NODE_DIRECTORY}/{name}/cpulist")).ok()?;
        (!cpus.is_empty()).then_some(Node { id, cpus })
    });
    nodes.collect()
}

fn uses_network(config: &BrokerConfig) -> bool {
    let controller = config.cluster().controller_listener;
    config.listeners.iter().chain(&controller).any(|listener| {
        let host = &listener.host;
        !host.eq_ignore_ascii_case("localhost")
            && !host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
    })
}

/// Bonds, bridges and VLANs have no `device`. Their members do, so they are covered.
fn interfaces(tree: &Tree) -> Vec<Device> {
    let names = tree.list("/sys/class/net").into_iter();
    let interfaces = names.filter_map(|name| {
        let directory = Path::new("/sys/class/net").join(&name);
        let device = tree.resolve(directory.join("device")).ok()?;
        let state = tree.read(directory.join("operstate")).ok()?;
        // A virtio device is a child of its PCI function.
        let depth = 1 + usize::from(name_of(&device).starts_with("virtio"));
        let mut above = device.ancestors().take(depth);
        let function = above.find(|it| tree.exists(it.join("msi_irqs")));
        let function = function.map(Path::to_owned);
        matches!(&*state, "up" | "unknown").then_some(Device { name, function })
    });
    interfaces.collect()
}
