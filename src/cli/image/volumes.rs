//! Explains the usual mistakes with a container's volumes: one that no log directory is on, and
//! one that belongs to another user.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nix::errno::Errno;
use nix::unistd::{AccessFlags, access};
use ringlog_config::{BrokerConfig, StoreLocation};
use ringlog_node_cli::image::VOLUME;

/// Where the images of Ringlog, Apache, Confluent, Bitnami and others keep their data.
const DATA_PATHS: [&str; 9] = [
    VOLUME,
    "/var/lib/kafka",
    "/var/lib/kafka/data",
    "/tmp/kafka-logs",
    "/tmp/kraft-combined-logs",
    "/bitnami",
    "/bitnami/kafka",
    "/bitnami/kafka/data",
    "/kafka",
];

/// An empty mount below one of these is not meant for data.
const OTHER_PATHS: [&str; 6] = ["/dev", "/etc", "/mnt/shared", "/proc", "/run", "/sys"];

/// The length of the hexadecimal IDs that container engines generate.
const GENERATED_ID_SIZE: usize = 64;

struct Mount {
    /// An engine creates such a volume for each `VOLUME` of the image that the user leaves out.
    is_anonymous: bool,
    is_writable_disk: bool,
}

/// Logs each directory that holds a broker's data, and each volume that seems meant for it, unless
/// the broker uses it.
pub(super) fn warn_of_unused(config: &BrokerConfig) {
    let mut used = Vec::from_iter(config.log_dirs.iter().map(|it| resolved(it)));
    let names = Vec::from_iter(used.iter().map(|it| it.display().to_string())).join(",");
    if let Some(StoreLocation::Directory(path)) = config.store_settings().map(|it| it.location) {
        used.push(resolved(&path));
    }
    let text = fs::read("/proc/self/mountinfo").unwrap_or_default();
    let mounts = parse_mounts(&String::from_utf8_lossy(&text));
    let mut paths = Vec::from_iter(DATA_PATHS.map(Path::new));
    paths.extend(mounts.keys().map(PathBuf::as_path));
    paths.sort_unstable();
    paths.dedup();
    for path in paths {
        let name = path.display();
        if used.iter().any(|it| path.starts_with(it)) {
            continue;
        }
        if path.join("meta.properties").exists() {
            logging::warn!(
                "{name} holds a broker's data, but is not a log directory; to use it, set \
                 KAFKA_LOG_DIRS={name}"
            );
        } else if is_unused_volume(path, &mounts, &used) {
            logging::warn!(
                "the volume at {name} stays unused, because the broker keeps its data in {names}; \
                 mount it there, or set KAFKA_LOG_DIRS to a directory on it"
            );
        }
    }
}

fn is_unused_volume(path: &Path, mounts: &BTreeMap<PathBuf, Mount>, used: &[PathBuf]) -> bool {
    let Some(mount) = mounts.get(path).filter(|it| !it.is_anonymous) else {
        return false;
    };
    let is_on_it = |directory: &PathBuf| {
        directory.ancestors().find(|it| mounts.contains_key(*it)) == Some(path)
    };
    let is_empty_disk = || {
        mount.is_writable_disk
            && path != Path::new("/tmp")
            && !OTHER_PATHS.iter().any(|it| path.starts_with(it))
            && fs::read_dir(path).is_ok_and(|mut entries| {
                entries.all(|entry| entry.is_ok_and(|it| it.file_name() == "lost+found"))
            })
    };
    !used.iter().any(is_on_it)
        && (DATA_PATHS.iter().any(|it| path == Path::new(it)) || is_empty_disk())
}

/// Parses `/proc/self/mountinfo`. A later mount hides an earlier one at the same path.
fn parse_mounts(text: &str) -> BTreeMap<PathBuf, Mount> {
    let is_generated =
        |name: &str| name.len() == GENERATED_ID_SIZE && name.bytes().all(|b| b.is_ascii_hexdigit());
    let mounts = text.lines().filter_map(|line| {
        let (own, of_file_system) = line.split_once(" - ")?;
        let &[_, _, _, source, path, options, ..] = &own.split(' ').collect::<Vec<_>>()[..] else {
            return None;
        };
        let mount = Mount {
            is_anonymous: source.split('/').any(is_generated),
            is_writable_disk: options.starts_with("rw") && !of_file_system.starts_with("tmpfs "),
        };
        Some((path.replace(r"\040", " ").into(), mount))
    });
    mounts.collect()
}

/// Returns the absolute path without symbolic links, also of a directory that does not exist yet.
fn resolved(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let real = path.ancestors().find_map(|existing| {
        let mut real = existing.canonicalize().ok()?;
        real.extend(path.strip_prefix(existing).ok()?);
        Some(real)
    });
    real.unwrap_or(path)
}

/// Returns the owner of a log directory that this user may not write, and the remedies.
pub(super) fn denied_access(config: &BrokerConfig) -> Option<String> {
    let is_denied = |path: &Path| access(path, AccessFlags::W_OK) == Err(Errno::EACCES);
    let (directory, path) = config.log_dirs.iter().find_map(|directory| {
        let nearest = directory.ancestors().find(|it| it.exists())?;
        let paths = [nearest.to_owned(), directory.join(".lock")];
        Some((directory, paths.into_iter().find(|it| is_denied(it))?))
    })?;
    let (owner, own) = (path.metadata().ok()?, fs::metadata("/proc/self").ok()?);
    let (uid, gid) = (owner.uid(), owner.gid());
    let (own_uid, own_gid) = (own.uid(), own.gid());
    let remedy = if path.starts_with(directory) {
        format!(
            "run it with `--user {uid}:{gid}`, or run `chown -R {own_uid}:{own_gid}` on the volume"
        )
    } else {
        format!(
            "mount a volume that it can write at {}",
            directory.display()
        )
    };
    Some(format!(
        "{} belongs to user {uid}, but the container runs as user {own_uid}; {remedy}",
        path.display()
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_is_unused_unless_it_is_anonymous_or_the_innermost_of_a_log_directory() {
        let anonymous = format!("/docker/volumes/{}/_data", "3f".repeat(32));
        let mounts = parse_mounts(&format!(
            "1 0 0:1 / / rw - overlay overlay rw\n\
             2 1 8:1 /docker/volumes/kafka/_data /var/lib/kafka rw master:1 - ext4 /dev/a rw\n\
             3 2 8:1 {anonymous} /var/lib/kafka/data rw - ext4 /dev/a rw\n\
             4 1 8:2 / /bitnami/kafka rw - xfs /dev/b rw\n"
        ));
        for (log_dir, path, expected) in [
            (VOLUME, "/bitnami/kafka", true),
            (VOLUME, "/bitnami", false),
            (VOLUME, "/var/lib/kafka/data", false),
            ("/bitnami/kafka/data", "/bitnami/kafka", false),
            ("/var/lib/kafka/logs", "/var/lib/kafka", false),
            ("/var/lib/kafka/data", "/var/lib/kafka", true),
        ] {
            let is_unused = is_unused_volume(Path::new(path), &mounts, &[log_dir.into()]);
            assert_eq!(is_unused, expected, "{path} with {log_dir}");
        }
    }
}
