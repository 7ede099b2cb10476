//! Where the holder of a lease runs: `BOOT-DEVICE-INODE_DISK_VOLUME_CREATED_MACHINE_PRODUCT_MAC`.

use std::fmt;

use crate::batch::checksum;
use crate::io::Origin;

#[derive(Debug)]
pub(crate) struct Location {
    boot_id: String,
    device: u64,
    inode: u64,
    /// A checksum of each field of [`Origin`], the disk first. An unknown one is empty or absent.
    origin: Vec<String>,
}

impl Location {
    pub(crate) fn new(boot_id: &str, (device, inode): (u64, u64), origin: Origin) -> Location {
        let fields = [
            origin.disk,
            origin.volume,
            origin.created,
            origin.machine,
            origin.product,
            origin.mac,
        ];
        let digest = |text: String| format!("{:x}", checksum(text.as_bytes()));
        Location {
            boot_id: boot_id.to_owned(),
            device,
            inode,
            origin: fields.map(|it| it.map(digest).unwrap_or_default()).into(),
        }
    }

    pub(super) fn parse(text: &str) -> Option<Location> {
        let mut fields = text.split('_');
        let (rest, inode) = fields.next()?.rsplit_once('-')?;
        let (boot_id, device) = rest.rsplit_once('-')?;
        Some(Location {
            boot_id: boot_id.to_owned(),
            device: device.parse().ok()?,
            inode: inode.parse().ok()?,
            origin: fields.map(str::to_owned).collect(),
        })
    }

    /// Returns whether the directory's lock keeps the two from running at once.
    pub(super) fn shares_lock(&self, other: &Location) -> bool {
        (&self.boot_id, self.device, self.inode) == (&other.boot_id, other.device, other.inode)
    }

    /// Returns whether nothing shows that one is a copy of the other.
    pub(super) fn may_be_same(&self, other: &Location) -> bool {
        let mut pairs = self.origin.iter().zip(&other.origin);
        let has_disk = |it: &Location| it.origin.first().is_some_and(|disk| !disk.is_empty());
        // A reboot renumbers devices, and so does attaching a volume again.
        let may_be_same_device = self.device == other.device
            || self.boot_id != other.boot_id
            || (has_disk(self) && has_disk(other));
        self.inode == other.inode
            && may_be_same_device
            && pairs.all(|(a, b)| a == b || a.is_empty() || b.is_empty())
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}", self.boot_id, self.device, self.inode)?;
        self.origin.iter().try_for_each(|it| write!(f, "_{it}"))
    }
}
