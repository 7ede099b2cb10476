//! Absent mounts, for given tables.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use super::{check, enabled_units, parse_fstab};

const ROOT: &str = "1 0 8:1 / / rw - ext4 /dev/sda1 rw\n";

fn absent(path: impl AsRef<Path>, fstab: &str, mounts: &str) -> Option<PathBuf> {
    let listed = parse_fstab(Path::new("fstab"), fstab.as_bytes());
    let checked = check(path.as_ref(), listed, [ROOT, mounts].concat().as_bytes());
    checked.err().map(|it| it.point)
}

#[test]
fn only_an_automatic_entry_at_or_above_the_path_counts() {
    for (fstab, expected) in [
        ("/dev/sdb /disks/a ext4 defaults 0 0", Some("/disks/a")),
        ("\tLABEL=a\t/disks/a/  xfs nofail\r\n", Some("/disks/a")),
        ("/dev/sdb /disks/a/log xfs", Some("/disks/a/log")),
        ("/dev/sdb /disks ext4 noauto_da_alloc", Some("/disks")),
        ("/other /disks/a none bind", Some("/disks/a")),
        ("disks /disks zfs defaults", Some("/disks")),
        ("/dev/sdb /disks btrfs subvol=@disks", Some("/disks")),
        ("/dev/sdb /disks btrfs subvol=disks", None),
        ("/disks /disks none bind,noexec", None),
        ("/dev/sdb /disks/a ext4 rw,noauto 0 0", None),
        (" # /disks/a ext4 defaults 0 0", None),
        ("/dev/sdb /disks/a/lo ext4 defaults", None),
        ("/dev/sdb /disks/a/log/below ext4 defaults", None),
        (
            "/dev/sda1 / ext4 defaults\n/dev/sda2 none swap sw\nx\n",
            None,
        ),
    ] {
        let expected = expected.map(PathBuf::from);
        assert_eq!(absent("/disks/a/log", fstab, ""), expected, "{fstab}");
    }
}

#[test]
fn a_directory_that_is_bound_onto_itself_is_not_a_mounted_disk() {
    let fstab = r"/dev/sdb /disks/a\040b ext4 defaults";
    for (mounts, is_mounted) in [
        ("", false),
        (r"2 1 8:16 / /disks/a\040b rw", true),
        (r"2 1 8:1 /other /disks/a\040b rw", true),
        (r"2 1 8:1 /disks/a\040b /disks/a\040b rw", false),
        (
            "2 1 8:16 / /disks/a\\040b rw\n3 2 8:16 / /disks/a\\040b rw",
            true,
        ),
    ] {
        let found = absent("/disks/a b/log", fstab, mounts);
        assert_eq!(found.is_none(), is_mounted, "{mounts}");
    }
}

#[test]
fn symbolic_links_are_followed_in_the_path_and_in_the_table() {
    let temporary = tempfile::tempdir().unwrap();
    let root = fs::canonicalize(temporary.path()).unwrap();
    fs::create_dir(root.join("disk")).unwrap();
    symlink("disk", root.join("alias")).unwrap();
    symlink("disk/missing", root.join("dangling")).unwrap();
    symlink("loop", root.join("loop")).unwrap();
    let mounted = format!("2 1 8:16 / {}/disk rw", root.display());
    for point in [root.join("disk"), root.join("alias")] {
        let fstab = format!("/dev/sdb {} ext4 defaults", point.display());
        for path in ["disk", "alias/log", "dangling/log"].map(|it| root.join(it)) {
            assert_eq!(absent(&path, &fstab, "").as_ref(), Some(&point));
            assert_eq!(absent(&path, &fstab, &mounted), None);
        }
        for path in ["loop/log", "disk/../log"] {
            assert_eq!(absent(root.join(path), &fstab, ""), None);
        }
    }
}

#[test]
fn only_enabled_mount_units_count() {
    let temporary = tempfile::tempdir().unwrap();
    let units = temporary.path();
    let wants = units.join("local-fs.target.wants");
    fs::create_dir(&wants).unwrap();
    fs::write(units.join("disabled.mount"), "").unwrap();
    for name in [r"mnt-disk\x2d1.mount", "srv.automount", "a.service"] {
        fs::write(units.join(name), "").unwrap();
        symlink(units.join(name), wants.join(name)).unwrap();
    }
    symlink(units.join("removed.mount"), wants.join("removed.mount")).unwrap();
    symlink("/dev/null", units.join("masked.mount")).unwrap();
    symlink(units.join("disabled.mount"), wants.join("masked.mount")).unwrap();
    let mut points = Vec::from_iter(enabled_units(units).into_iter().map(|it| it.point));
    points.sort();
    assert_eq!(points, ["/mnt/disk-1", "/srv"].map(PathBuf::from));
}
