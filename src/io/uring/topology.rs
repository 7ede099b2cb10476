//! Physical cores and NUMA nodes. Without `/sys`, each CPU counts as a core of a single node.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use nix::errno::Errno;
use nix::libc;

const SYSTEM: &str = "/sys/devices/system";

/// Memory policies of `linux/mempolicy.h`.
const MPOL_DEFAULT: libc::c_int = 0;
const MPOL_LOCAL: libc::c_int = 4;

/// Orders CPUs so that one of each physical core, socket by socket, precedes all hyperthreads.
pub fn physical_cores_first(cpus: &[usize]) -> Vec<usize> {
    order(Path::new(SYSTEM), cpus)
}

fn order(system: &Path, cpus: &[usize]) -> Vec<usize> {
    let (mut used_by_core, mut ranked) = (BTreeMap::new(), Vec::new());
    for &cpu in cpus {
        let topology = system.join(format!("cpu/cpu{cpu}/topology"));
        let read = |name: &str| fs::read_to_string(topology.join(name)).ok();
        let socket = read("physical_package_id").and_then(|it| it.trim().parse::<i64>().ok());
        let core = read("thread_siblings_list").unwrap_or_else(|| cpu.to_string());
        let used = used_by_core.entry(core).or_insert(0_usize);
        ranked.push((*used, socket, cpu));
        *used += 1;
    }
    ranked.sort_unstable();
    ranked.into_iter().map(|(_, _, cpu)| cpu).collect()
}

/// Keeps the memory of the calling thread, which is to be pinned, on the node of its CPU.
///
/// The default policy also allocates there, but lets NUMA balancing move a page to whichever shard
/// reads it.
pub(super) fn keep_memory_local() {
    let nodes = fs::read_to_string(format!("{SYSTEM}/node/online"));
    if nodes.is_ok_and(|it| it.contains([',', '-']))
        && let Err(error) = set_local_policy()
    {
        logging::info!(%error, "cannot set a shard's NUMA memory policy; the host's applies");
    }
}

/// Leaves a policy that the operator has set, as with `numactl`.
fn set_local_policy() -> Result<(), Errno> {
    if policy()? != MPOL_DEFAULT {
        return Ok(());
    }
    // SAFETY: without a node mask, the call accesses no memory.
    let result = unsafe { libc::syscall(libc::SYS_set_mempolicy, MPOL_LOCAL, 0_usize, 0_usize) };
    Errno::result(result).map(drop)
}

fn policy() -> Result<libc::c_int, Errno> {
    let (call, mut mode, none) = (libc::SYS_get_mempolicy, MPOL_DEFAULT, 0_usize);
    // SAFETY: without a node mask, the kernel writes only to `mode`.
    Errno::result(unsafe { libc::syscall(call, &raw mut mode, none, none, none, none) })?;
    Ok(mode)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hyperthreads_follow_the_cores_of_all_sockets() {
        let (system, all) = (tempfile::tempdir().unwrap(), Vec::from_iter(0..8));
        assert_eq!(order(system.path(), &all), all);
        for cpu in 0..8_usize {
            let path = system.path().join(format!("cpu/cpu{cpu}/topology"));
            let (siblings, socket) = (format!("{}-{}\n", cpu & !1, cpu | 1), cpu / 2 % 2);
            fs::create_dir_all(&path).unwrap();
            fs::write(path.join("thread_siblings_list"), siblings).unwrap();
            fs::write(path.join("physical_package_id"), format!("{socket}\n")).unwrap();
        }
        assert_eq!(order(system.path(), &all), [0, 4, 2, 6, 1, 5, 3, 7]);
        // CPU 5 has its core to itself.
        assert_eq!(order(system.path(), &[0, 1, 5]), [0, 5, 1]);
    }

    #[test]
    fn the_default_memory_policy_is_replaced_where_the_host_allows_it() {
        let shard = std::thread::spawn(|| match set_local_policy() {
            Ok(()) => assert_ne!(policy().unwrap(), MPOL_DEFAULT),
            Err(error) => assert!(matches!(error, Errno::ENOSYS | Errno::EPERM), "{error}"),
        });
        shard.join().unwrap();
    }
}
