//! The placement of shards, memory and devices on NUMA nodes.

use super::setting::sysctl_within;
use crate::tune::finding::{Advice, Finding};
use crate::tune::host::{Device, Host};

pub(super) fn check(host: &Host) -> Vec<Finding> {
    let placement = Advice {
        check: "numa.placement",
        subject: "shards and devices".to_owned(),
        recommended: "pinned shards on the node of each disk and network interface (`shard.cpus`)"
            .to_owned(),
        reason: "A pinned shard allocates memory on its own node. Traffic to a device on another \
                 node crosses the link between the sockets.",
    };
    let balancing = Advice {
        check: "numa.balancing",
        subject: "kernel.numa_balancing".to_owned(),
        recommended: "0".to_owned(),
        reason: "Automatic balancing unmaps pages to sample their use. Pinned shards take the \
                 page faults and gain nothing.",
    };
    let reclaim = Advice {
        check: "numa.zone_reclaim",
        subject: "vm.zone_reclaim_mode".to_owned(),
        recommended: "0".to_owned(),
        reason: "Zone reclaim evicts the page cache that serves consumers while other nodes still \
                 have free memory.",
    };
    if host.nodes.len() < 2 {
        let cause = match host.nodes.len() {
            0 => "the kernel reports no NUMA nodes",
            _ => "the host has one NUMA node",
        };
        let all = [placement, balancing, reclaim];
        return all.map(|advice| advice.not_applicable(cause)).into();
    }
    let balancing = match &host.cpus {
        Ok(cpus) if cpus.is_pinned => sysctl_within(host.tree, balancing, 0..=0),
        Ok(_) => balancing.not_applicable("the shards are not pinned"),
        Err(error) => balancing.unknown(error),
    };
    let reclaim = sysctl_within(host.tree, reclaim, 0..=0);
    vec![judge_placement(host, placement), balancing, reclaim]
}

fn judge_placement(host: &Host, advice: Advice) -> Finding {
    let cpus = match &host.cpus {
        Ok(cpus) => cpus,
        Err(error) => return advice.unknown(error),
    };
    let nodes = host.nodes.iter();
    let used = nodes.filter(|node| node.cpus.iter().any(|cpu| cpus.of_shards.contains(cpu)));
    let used: Vec<u64> = used.map(|node| node.id).collect();
    // The file holds -1 if the firmware does not name the device's node.
    let node_of = |device: &Device| {
        let path = device.function.as_ref()?.join("numa_node");
        Some((device.name.clone(), host.tree.number(path).ok()?))
    };
    let controllers = host.disk_controllers();
    let devices = controllers.iter().chain(host.interfaces.iter().flatten());
    let devices: Vec<(String, u64)> = devices.filter_map(node_of).collect();
    let names: Vec<String> = used.iter().map(u64::to_string).collect();
    let mut current = format!(
        "{} {} shards on node {}",
        cpus.shard_count,
        if cpus.is_pinned { "pinned" } else { "unpinned" },
        names.join(" and ")
    );
    current.extend(
        devices
            .iter()
            .map(|(name, node)| format!("; {name} on node {node}")),
    );
    let is_near = devices.iter().all(|(_, node)| used.contains(node));
    advice.judge(is_near && (cpus.is_pinned || used.len() == 1), current)
}
