//! The caveats of each setting, and whether it keeps the shared flush.

use super::Caveat::*;
use super::FileSystem::{Btrfs, Ext4, Other, Tmpfs, Xfs};
use super::{Caveat, FileSystem, FileSystemSetup};

type Row = (FileSystem, fn(&mut FileSystemSetup), &'static [Caveat]);

fn defaults(file_system: FileSystem) -> FileSystemSetup {
    let (options, features) = match file_system {
        Ext4 => ("rw,dioread_nolock,delalloc,barrier,data=ordered", 0x2c6),
        _ => ("rw,inode64,logbufs=8,noquota", 0x77_cdcb),
    };
    FileSystemSetup {
        file_system,
        kernel: Some((6, 5)),
        options: options.split(',').map(str::to_owned).collect(),
        journal: Some(true),
        block_size: Some(4096),
        physical_sector_size: Some(4096),
        inode_flags: Some(0x8_0000),
        features: Some(features),
        has_fast_commit: false,
        has_external_journal: false,
        has_realtime_section: false,
        is_always_cow: false,
    }
}

fn mount(setup: &mut FileSystemSetup, option: &str) {
    setup.options.push(option.to_owned());
}

fn check(rows: &[Row], is_shared: bool) {
    for (file_system, change, expected) in rows {
        let mut setup = defaults(*file_system);
        change(&mut setup);
        let caveats = setup.caveats();
        assert_eq!(caveats, *expected, "{setup:?}");
        let is_allowed = caveats.iter().all(|it| it.allows_shared_flush());
        assert_eq!(is_allowed, is_shared, "{setup:?}");
    }
}

#[test]
fn defaults_and_harmless_settings_have_no_caveat() {
    let rows: &[Row] = &[
        (Ext4, |_| {}, &[]),
        (Ext4, |it| it.kernel = Some((5, 10)), &[]),
        (Ext4, |it| it.features = None, &[]),
        (Ext4, |it| it.block_size = Some(1024), &[]),
        (Ext4, |it| mount(it, "data=writeback"), &[]),
        (Xfs, |_| {}, &[]),
        (Xfs, |it| it.kernel = Some((6, 0)), &[]),
        (Xfs, |it| it.physical_sector_size = None, &[]),
        (Xfs, |it| mount(it, "logdev=/dev/sdb"), &[]),
        (Xfs, |it| mount(it, "dax=never"), &[]),
    ];
    check(rows, true);
}

#[test]
fn caveats_that_affect_every_sync_keep_the_shared_flush() {
    let rows: &[Row] = &[
        (Ext4, |it| it.journal = Some(false), &[NoJournal]),
        (
            Ext4,
            |it| it.has_external_journal = true,
            &[ExternalJournal],
        ),
        (Ext4, |it| mount(it, "journal_async_commit"), &[AsyncCommit]),
        (Xfs, |it| it.kernel = Some((5, 19)), &[OldXfs]),
        (
            Xfs,
            |it| it.physical_sector_size = Some(8192),
            &[LargeSectors(8192)],
        ),
        (Xfs, |it| mount(it, "sync"), &[Synchronous]),
    ];
    check(rows, true);
}

#[test]
fn settings_that_break_a_condition_sync_each_file() {
    let rows: &[Row] = &[
        (Ext4, |it| it.has_fast_commit = true, &[FastCommit]),
        (Ext4, |it| mount(it, "nobarrier"), &[NoBarriers]),
        (Ext4, |it| mount(it, "data=journal"), &[JournalsData]),
        (Ext4, |it| it.inode_flags = Some(0x4000), &[JournalsData]),
        (Ext4, |it| it.inode_flags = Some(0x800), &[Encrypted]),
        (Ext4, |it| it.block_size = Some(8192), &[BlockSize(8192)]),
        (
            Ext4,
            |it| (it.journal, it.kernel) = (Some(false), Some((6, 4))),
            &[NoJournal, NoCleanFlush],
        ),
        (Xfs, |it| it.block_size = Some(16384), &[BlockSize(16384)]),
        (Xfs, |it| it.block_size = Some(1024), &[BlockSize(1024)]),
        (Xfs, |it| it.has_realtime_section = true, &[Realtime]),
        (Xfs, |it| it.is_always_cow = true, &[AlwaysCow]),
        (Xfs, |it| mount(it, "dax=always"), &[Dax]),
        (Xfs, |it| it.inode_flags = Some(1 << 25), &[Dax]),
        (Tmpfs, |_| {}, &[InMemory]),
        (Btrfs, |_| {}, &[OtherFileSystem]),
        (
            Other(1),
            |it| mount(it, "volatile"),
            &[OtherFileSystem, Volatile],
        ),
    ];
    check(rows, false);
}

#[test]
fn unknown_and_unreadable_settings_sync_each_file() {
    let rows: &[Row] = &[
        (
            Ext4,
            |it| it.options.truncate(1),
            &[Unreadable("/proc/fs/ext4")],
        ),
        (Ext4, |it| it.journal = None, &[Unreadable("/sys/fs/ext4")]),
        (
            Ext4,
            |it| (it.journal, it.kernel) = (Some(false), None),
            &[NoJournal, NoCleanFlush],
        ),
        (
            Ext4,
            |it| it.inode_flags = None,
            &[Unreadable("directory attributes")],
        ),
        (
            Ext4,
            |it| it.features = Some(0x4_02c6),
            &[UnknownFeatures(0x4_0000)],
        ),
        (Xfs, |it| it.options.clear(), &[Unreadable("mount options")]),
        (Xfs, |it| it.features = None, &[Unreadable("XFS geometry")]),
        (Xfs, |it| it.block_size = None, &[Unreadable("block size")]),
        (
            Xfs,
            |it| it.features = Some(1 << 30),
            &[UnknownFeatures(1 << 30)],
        ),
    ];
    check(rows, false);
}

#[test]
fn messages_name_the_setting_the_effect_and_the_remedy() {
    for (caveat, parts) in [
        (NoBarriers, ["nobarrier", "barriers are off", "mount"]),
        (NoJournal, ["ext4", "power loss", "tune2fs -O has_journal"]),
        (
            JournalsData,
            ["data=journal", "each file is synced separately", "chattr"],
        ),
        (InMemory, ["tmpfs", "nothing is durable", "log.dirs"]),
        (OldXfs, ["XFS", "failed flush as a success", "7d839e325af2"]),
    ] {
        let message = caveat.to_string();
        assert!(parts.iter().all(|it| message.contains(it)), "{message}");
    }
}
