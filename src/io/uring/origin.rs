//! Identifies the disk and the machine of a directory, to distinguish it from a disk image.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::UNIX_EPOCH;

use nix::sys::statfs::{FsType, OVERLAYFS_SUPER_MAGIC, TMPFS_MAGIC, statfs};

use super::btrfs::subvolume_id;
use super::facts::{device_directory, disk_of, lowest_disks};
use super::handle::Handle;
use crate::Origin;

/// `PROC_PID_INIT_INO`, the inode of the host's PID namespace.
const HOST_PID_NAMESPACE: u64 = 0xEFFF_FFFC;

const MACHINE_ID: &str = "/etc/machine-id";
const PRODUCT_UUID: &str = "/sys/class/dmi/id/product_uuid";
const INTERFACES: &str = "/sys/class/net";

impl Handle {
    pub(crate) async fn origin(&self, path: &Path) -> Origin {
        let path = path.to_owned();
        self.blocking_each(move || origin_of(&path)).await
    }
}

fn origin_of(path: &Path) -> Origin {
    let mut origin = Origin::default();
    if let Ok(metadata) = fs::metadata(path) {
        let created = metadata.created().ok();
        let created = created.and_then(|it| it.duration_since(UNIX_EPOCH).ok());
        origin.created = created.map(|it| it.as_nanos().to_string());
        if let Ok(device) = fs::canonicalize(device_directory(metadata.dev())) {
            (origin.disk, origin.volume) = (disk_id(&device), Some(volume_id(&device)));
        }
    }
    origin.subvolume = subvolume_id(path);
    // A container may be created again with another machine ID, and on another host.
    if !is_in_container() {
        // With a read-only /etc, systemd mounts a new ID at each boot.
        origin.machine = read(MACHINE_ID).filter(|_| !is_on(MACHINE_ID, TMPFS_MAGIC));
        origin.product = read(PRODUCT_UUID);
        let mut addresses = mac_addresses(Path::new(INTERFACES));
        origin.mac = addresses.next().flatten();
        origin.other_macs = addresses.flatten().collect();
    }
    origin
}

fn is_in_container() -> bool {
    fs::metadata("/proc/self/ns/pid").is_ok_and(|it| it.ino() != HOST_PID_NAMESPACE)
        || is_on("/", OVERLAYFS_SUPER_MAGIC)
}

fn is_on(path: &str, file_system: FsType) -> bool {
    statfs(path).is_ok_and(|it| it.filesystem_type() == file_system)
}

fn read(path: impl AsRef<Path>) -> Option<String> {
    let text = fs::read_to_string(path).ok()?;
    Some(text.trim().to_owned()).filter(|it| !it.is_empty())
}

/// Identifies the only disk beneath a device in sysfs. The members of an array are replaceable.
fn disk_id(device: &Path) -> Option<String> {
    let disks = lowest_disks(disk_of(device)?);
    let disk = disks.first().filter(|_| disks.len() == 1)?;
    let mut names = ["wwid", "device/wwid", "serial"].into_iter();
    names.find_map(|name| read(disk.join(name)))
}

/// Distinguishes a device in sysfs from others on its disk. It is empty for the whole disk.
fn volume_id(device: &Path) -> String {
    let mut names = ["dm/uuid", "dm/name", "partition"].into_iter();
    let id = names.find_map(|name| read(device.join(name)));
    id.unwrap_or_default()
}

/// Returns the MAC address of each network card in sysfs, if that is permanent. A hypervisor
/// gives a clone a new one. The order is that of the bus, because names and indexes can change.
fn mac_addresses(interfaces: &Path) -> impl Iterator<Item = Option<String>> + use<> {
    let paths = fs::read_dir(interfaces)
        .into_iter()
        .flatten()
        .flatten()
        .map(|it| it.path());
    let cards = paths.filter_map(|it| Some((fs::canonicalize(it.join("device")).ok()?, it)));
    BTreeSet::from_iter(cards).into_iter().map(|(_, card)| {
        let is_permanent = read(card.join("addr_assign_type"))? == "0";
        read(card.join("address")).filter(|_| is_permanent)
    })
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn only_a_permanent_address_of_the_first_card_identifies_a_machine() {
        let sysfs = tempfile::tempdir().unwrap();
        let interfaces = sysfs.path().join("net");
        for (name, slot, assign_type, expected) in [
            ("br0", None, "0", None),
            ("ens3", Some("03"), "0", Some("ens3")),
            ("ens10", Some("0a"), "0", Some("ens3")),
            ("random", Some("02"), "1", None),
        ] {
            let interface = interfaces.join(name);
            fs::create_dir_all(&interface).unwrap();
            fs::write(interface.join("address"), name).unwrap();
            fs::write(interface.join("addr_assign_type"), assign_type).unwrap();
            if let Some(device) = slot.map(|it| sysfs.path().join(it)) {
                fs::create_dir(&device).unwrap();
                symlink(device, interface.join("device")).unwrap();
            }
            assert_eq!(
                mac_addresses(&interfaces).next().flatten().as_deref(),
                expected,
                "{name}"
            );
        }
    }

    #[test]
    fn a_device_is_identified_by_its_volume_and_its_only_disk() {
        let sysfs = tempfile::tempdir().unwrap();
        let path = |name: &str| sysfs.path().join(name);
        for disk in ["sda", "vda", "vdb", "dm-0", "md0"] {
            for child in ["queue", "slaves"] {
                fs::create_dir_all(path(disk).join(child)).unwrap();
            }
        }
        for (name, text) in [
            ("sda/device/wwid", "naa.1\n"),
            ("sda/sda2/partition", "2\n"),
            ("vda/serial", "s"),
            ("vdb/serial", ""),
            ("dm-0/dm/uuid", "LVM-1\n"),
        ] {
            fs::create_dir_all(path(name).parent().unwrap()).unwrap();
            fs::write(path(name), text).unwrap();
        }
        for (upper, lower) in [("dm-0", "vda"), ("md0", "sda"), ("md0", "vda")] {
            symlink(path(lower), path(upper).join("slaves").join(lower)).unwrap();
        }
        for (device, disk, volume) in [
            ("sda/sda2", Some("naa.1"), "2"),
            ("dm-0", Some("s"), "LVM-1"),
            ("vdb", None, ""),
            ("md0", None, ""),
        ] {
            assert_eq!(disk_id(&path(device)).as_deref(), disk, "{device}");
            assert_eq!(volume_id(&path(device)), volume, "{device}");
        }
    }
}
