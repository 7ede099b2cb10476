//! The TCP settings of one host, which the listener also sends to the caller.

use std::io;

use serde::{Deserialize, Serialize};

use crate::tune::tree::{Tree, unexpected};

#[derive(Serialize, Deserialize, Clone, Debug)]
pub(super) struct Settings {
    /// The kernel's release, such as `6.12.9-amd64`.
    pub(super) kernel: String,
    /// The smallest, the first and the largest size of an automatic buffer, in bytes.
    pub(super) tcp_wmem: [u32; 3],
    pub(super) tcp_rmem: [u32; 3],
    /// `None` if the kernel lacks the sysctl, as before Linux 6.11.
    pub(super) tcp_rto_min_us: Option<u64>,
}

impl Settings {
    pub(super) fn read(tree: &Tree) -> io::Result<Settings> {
        let rto_min = "/proc/sys/net/ipv4/tcp_rto_min_us";
        let rto_min = tree.exists(rto_min).then(|| tree.number(rto_min));
        Ok(Settings {
            kernel: tree.value("/proc/sys/kernel/osrelease")?,
            tcp_wmem: sizes(tree, "/proc/sys/net/ipv4/tcp_wmem")?,
            tcp_rmem: sizes(tree, "/proc/sys/net/ipv4/tcp_rmem")?,
            tcp_rto_min_us: rto_min.transpose()?,
        })
    }

    pub(super) fn send_buffer_size_max(&self) -> u32 {
        self.tcp_wmem[2]
    }

    pub(super) fn receive_buffer_size_max(&self) -> u32 {
        self.tcp_rmem[2]
    }

    /// Returns the kernel's major and minor version.
    pub(super) fn version(&self) -> Option<(u32, u32)> {
        let mut numbers = self.kernel.split(|c: char| !c.is_ascii_digit());
        Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
    }
}

fn sizes(tree: &Tree, path: &str) -> io::Result<[u32; 3]> {
    let sizes: Option<Vec<u32>> =
        (tree.value(path)?.split(' ').map(|it| it.parse().ok())).collect();
    let sizes = sizes.and_then(|it| it.try_into().ok());
    sizes.ok_or_else(|| unexpected(path.as_ref()))
}
