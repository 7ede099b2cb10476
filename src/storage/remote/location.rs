//! Where the holder of a lease runs:
//! `BOOT-DEVICE-INODE_DISK_VOLUME_CREATED_MACHINE_PRODUCT_MAC_SUBVOLUME`.

use std::fmt;

use ringlog_io::{Origin, UNKNOWN_BOOT_ID};
use ringlog_protocol::batch::checksum;

/// Indexes in [`Location::origin`].
const DISK: usize = 0;
const MACHINE: usize = 3;
const MAC: usize = 5;
const SUBVOLUME: usize = 6;

#[derive(Debug)]
pub struct Location {
    boot_id: String,
    device: u64,
    inode: u64,
    /// A checksum of each field of [`Origin`], the disk first. An unknown one is empty or absent.
    origin: Vec<String>,
    /// Checksums that only the running process has, because they are not stored.
    other_macs: Vec<String>,
}

impl Location {
    pub fn new(boot_id: &str, (device, inode): (u64, u64), origin: Origin) -> Location {
        let fields = [
            origin.disk,
            origin.volume,
            origin.created,
            origin.machine,
            origin.product,
            origin.mac,
            origin.subvolume,
        ];
        let digest = |text: String| format!("{:x}", checksum(text.as_bytes()));
        Location {
            boot_id: boot_id.to_owned(),
            device,
            inode,
            origin: fields.map(|it| it.map(digest).unwrap_or_default()).into(),
            other_macs: origin.other_macs.into_iter().map(digest).collect(),
        }
    }

    /// Makes an unknown boot ID unique, so that this process recognises only its own renewals.
    pub(super) fn of_this_process(mut self, random: impl FnOnce() -> u64) -> Location {
        if !self.knows_boot() {
            self.boot_id = format!("{UNKNOWN_BOOT_ID}-{:016x}", random());
        }
        self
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
            other_macs: Vec::new(),
        })
    }

    /// Returns whether the directory's lock keeps the two from running at once.
    pub(super) fn shares_lock(&self, other: &Location) -> bool {
        (&self.boot_id, self.device, self.inode) == (&other.boot_id, other.device, other.inode)
    }

    fn knows_boot(&self) -> bool {
        !self.boot_id.starts_with(UNKNOWN_BOOT_ID)
    }

    fn field(&self, index: usize) -> Option<&String> {
        self.origin.get(index).filter(|it| !it.is_empty())
    }

    /// Returns whether nothing shows that `current` is a copy of this stored location.
    pub(super) fn may_be_same(&self, current: &Location) -> bool {
        let is_equal = |index| Some(self.field(index)? == current.field(index)?);
        // A reboot renumbers devices, and so does attaching or mounting a volume again.
        let may_be_same_device = self.device == current.device
            || (self.knows_boot() && current.knows_boot() && self.boot_id != current.boot_id)
            || is_equal(DISK) == Some(true)
            || is_equal(SUBVOLUME) == Some(true);
        // A card that was added may come first. A clone has none of its original's addresses.
        let keeps_card = is_equal(MACHINE) == Some(true)
            && self
                .field(MAC)
                .is_some_and(|it| current.other_macs.contains(it));
        self.inode == current.inode
            && may_be_same_device
            && (DISK..MAC).all(|index| is_equal(index) != Some(false))
            && (is_equal(MAC) != Some(false) || keeps_card)
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}", self.boot_id, self.device, self.inode)?;
        self.origin.iter().try_for_each(|it| write!(f, "_{it}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn location(device: u64, subvolume: &str, machine: &str, macs: &[&str]) -> Location {
        let known = |text: &str| Some(text.to_owned()).filter(|it| !it.is_empty());
        let origin = Origin {
            subvolume: known(subvolume),
            machine: known(machine),
            mac: known(macs[0]),
            other_macs: macs[1..].iter().map(|it| (*it).to_owned()).collect(),
            ..Origin::default()
        };
        Location::new("boot", (device, 7), origin)
    }

    #[test]
    fn an_unknown_boot_proves_neither_a_shared_lock_nor_a_reboot() {
        let at = |boot_id: &str, device| Location::new(boot_id, (device, 7), Origin::default());
        let processes = |boot_id: &str| [1_u64, 2].map(|it| at(boot_id, 1).of_this_process(|| it));
        let ([known, restarted], [unknown, other]) = (processes("a"), processes(UNKNOWN_BOOT_ID));
        assert!(known.shares_lock(&restarted) && !unknown.shares_lock(&other));
        assert!(
            Location::parse(&unknown.to_string())
                .unwrap()
                .shares_lock(&unknown)
        );
        assert!(known.may_be_same(&at("b", 2)) && unknown.may_be_same(&other));
        assert!(!unknown.may_be_same(&at("b", 2)) && !at("b", 2).may_be_same(&unknown));
    }

    #[test]
    fn a_new_device_number_or_first_card_needs_evidence_of_the_same_volume_and_machine() {
        let text = location(1, "s", "m", &["a", "b"]).to_string();
        let stored = Location::parse(&text).unwrap();
        for (current, expected) in [
            (location(2, "s", "m", &["a"]), true),
            (location(2, "snapshot", "m", &["a"]), false),
            (location(2, "", "m", &["a"]), false),
            (location(2, "s", "clone", &["a"]), false),
            (location(1, "s", "m", &["added", "a", "b"]), true),
            (location(1, "s", "m", &["replaced", "b"]), false),
            (location(1, "s", "clone", &["added", "a"]), false),
            (location(1, "s", "", &["added", "a"]), false),
        ] {
            assert_eq!(stored.may_be_same(&current), expected, "{current:?}");
        }
        // Release 0.4.0 stores no subvolume.
        let released = Location::parse(text.rsplit_once('_').unwrap().0).unwrap();
        assert!(released.may_be_same(&location(1, "s", "m", &["a"])));
        assert!(!released.may_be_same(&location(2, "s", "m", &["a"])));
    }
}
