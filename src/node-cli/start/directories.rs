//! What `ringlog start` checks and logs about the log directories before it opens them.

use std::fs::{self, File};
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use anyhow::{Result, ensure};
use nix::libc;
use ringlog_config::{BrokerConfig, StoreLocation};
use ringlog_log_state::{data_format_version, writing_release};
use ringlog_protocol::types::Release;

use super::read_file;

/// Rejects log directories and a directory store in a service's private `/tmp` or `/var/tmp`.
pub(super) fn check_persistent(config: &BrokerConfig) -> Result<()> {
    let is_erased =
        |path: &Path| mount_of(path).is_some_and(|it| it.root.contains("/systemd-private-"));
    for path in &config.log_dirs {
        ensure!(
            !is_erased(path),
            "log directory {} is in the service's private temporary directory (PrivateTmp=yes), \
             which systemd erases at every stop; set log.dirs to a directory outside /tmp and \
             /var/tmp, such as /var/lib/ringlog",
            path.display()
        );
    }
    if let Some(StoreLocation::Directory(path)) = config.store_settings().map(|it| it.location) {
        ensure!(
            !is_erased(&path),
            "the remote store {} is in the service's private temporary directory \
             (PrivateTmp=yes), which systemd erases at every stop; set remote.log.storage.url to \
             a directory outside /tmp and /var/tmp",
            path.display()
        );
    }
    Ok(())
}

/// Names the setting that keeps the broker out of a log directory. Startup then treats the
/// directory like any other that it cannot write.
pub(super) fn log_sandbox_errors(config: &BrokerConfig) {
    for path in &config.log_dirs {
        let (Some(mount), path) = (mount_of(path), path.display()) else {
            continue;
        };
        if mount.root.contains("/systemd/inaccessible/") {
            logging::error!(
                "log directory {path} is hidden from the service; move it, or set \
                 ProtectHome=read-only and ReadWritePaths={path} with `systemctl edit ringlog`"
            );
        } else if mount.is_read_only_view {
            logging::error!(
                "log directory {path} is mounted read-only for this process; create it and add \
                 ReadWritePaths={path} with `systemctl edit ringlog`, or give the container a \
                 writable volume"
            );
        }
    }
}

struct Mount {
    /// The source directory.
    root: String,
    /// The mount is read-only but its file system is not, so no disk error is the cause.
    is_read_only_view: bool,
}

/// Returns the mount that holds `path`, or will hold it once it exists.
/// Asking the kernel for the mount accounts for symbolic links and for disks mounted below `/tmp`.
fn mount_of(path: &Path) -> Option<Mount> {
    let mut options = File::options();
    options.read(true).custom_flags(libc::O_PATH);
    let path = std::path::absolute(path).ok()?;
    let nearest = path.ancestors().find_map(|it| options.open(it).ok())?;
    let info = fs::read_to_string(format!("/proc/self/fdinfo/{}", nearest.as_raw_fd())).ok()?;
    let id = info.lines().find_map(|it| it.strip_prefix("mnt_id:"))?;
    let mounts = fs::read("/proc/self/mountinfo").ok()?;
    let mounts = String::from_utf8_lossy(&mounts);
    // Each line begins with the mount's ID, its parent's ID, the device, the root, the mount point
    // and the mount's options. It ends with the file system's options.
    let mount = (mounts.lines()).find(|line| line.split(' ').next() == Some(id.trim()))?;
    let fields: Vec<_> = mount.split(' ').collect();
    Some(Mount {
        root: (*fields.get(3)?).to_owned(),
        is_read_only_view: fields.get(5)?.starts_with("ro") && fields.last()?.starts_with("rw"),
    })
}

/// Logs the upgrade notices if an older release wrote the first log directory.
pub(super) fn log_upgrade_notices(config: &BrokerConfig) {
    let Some(directory) = config.log_dirs.first() else {
        return;
    };
    // A new directory has no such file, and the broker reports any other error.
    let bytes = read_file(&directory.join("meta.properties")).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    let release = writing_release(&text).unwrap_or(Release::CURRENT);
    if release == Release::CURRENT {
        return;
    }
    logging::info!(directory = %directory.display(),
        "an older release wrote this log directory; read the upgrade notes in CHANGELOG.md");
    // Releases 0.1.0 and 0.2.0 do not name themselves, and both write this format.
    if release > Release::V0_2 || data_format_version(&text) != Ok(1) {
        return;
    }
    let mut keys = config.group_keys_in_effect();
    keys.extend(config.share_keys_in_effect());
    keys.extend(config.transaction_keys_in_effect());
    keys.extend(config.quota_keys_in_effect());
    if config.cluster().names_other_nodes {
        keys.extend(config.cluster_keys_in_effect());
    }
    if !keys.is_empty() {
        let keys = keys.join(", ");
        logging::info!("if you upgrade from release 0.1.0, these keys now take effect: {keys}");
    }
}
