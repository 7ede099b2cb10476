//! The modes of the files that a broker creates.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use nix::libc;

use crate::broker::directory;
use crate::process::BrokerProcess;
use crate::records::batch;
use crate::storage::file_systems::stop;
use crate::topics::{create, produce};

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

/// Asserts that other users have no access to a tree's data, and returns the number of such files.
fn assert_private(path: &Path) -> usize {
    if path.is_file() && path.metadata().unwrap().len() == 0 {
        return 0;
    }
    assert_eq!(mode(path) & 0o007, 0, "{}", path.display());
    if !path.is_dir() {
        return 1;
    }
    let entries = fs::read_dir(path).unwrap();
    entries.map(|it| assert_private(&it.unwrap().path())).sum()
}

#[test]
fn other_users_cannot_read_a_log_directory_whatever_the_umask_is() {
    let scratch = directory();
    let parent = scratch.path().join("parent");
    let data = parent.join("data");
    let start = || {
        BrokerProcess::start_after(&data, &[], || {
            // SAFETY: the call has no pointer, and cannot fail.
            unsafe { libc::umask(0) };
            Ok(())
        })
    };
    let mut broker = start();
    let topic = create(&mut broker.connect(), "t", 1, &[]);
    produce(&mut broker.connect(), &topic, 0, &batch(&["secret"]));
    broker.kill();
    assert!(assert_private(&data) > 3);
    stop(start());
    assert!(assert_private(&data) > 3);
    assert_eq!(mode(&data.join("t-0/00000000000000000000.log")), 0o660);
    assert_eq!(mode(&data), 0o770);
    assert_eq!(mode(&parent), 0o777, "another user may get `data`");
}
