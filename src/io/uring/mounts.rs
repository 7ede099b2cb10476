//! Finds mount points that the system lists but has not mounted. Files below one land on the disk
//! beneath it, and the next mount hides them.
//!
//! A mount point is listed by an entry of fstab(5) without `noauto`, or by a systemd mount or
//! automount unit that the administrator has enabled.
//!
//! # Non-obvious
//! - systemd implements `ReadWritePaths=` and `StateDirectory=` by binding a directory onto itself.
//!   The service then sees a mount there even if the disk is absent.
//! - The units of `/usr/lib` do not count, because containers have them without running systemd.

use std::ffi::OsString;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

use super::handle::Handle;

const FSTAB: &str = "/etc/fstab";
const MOUNTINFO: &str = "/proc/self/mountinfo";

/// The directories in which `systemctl enable` creates its links.
const UNIT_DIRECTORIES: [&str; 2] = ["/etc/systemd/system", "/run/systemd/system"];

/// Linux's limit of symbolic links in one path.
const LINK_COUNT_MAX: usize = 40;

/// A mount point that the system lists but has not mounted.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{point} is listed in {listed_in} but not mounted")]
pub struct AbsentMount {
    point: PathBuf,
    listed_in: PathBuf,
}

/// An entry of the system's configuration.
struct Listed {
    point: PathBuf,
    file: PathBuf,
    /// The entry mounts a directory or subvolume that is visible at `point` anyway.
    is_self_bind: bool,
}

/// A line of proc_pid_mountinfo(5).
struct Mounted<'a> {
    id: &'a [u8],
    parent_id: &'a [u8],
    device: &'a [u8],
    root: PathBuf,
    point: PathBuf,
}

impl Handle {
    pub(crate) async fn check_mounted(&self, path: &Path) -> Result<(), AbsentMount> {
        let path = path.to_owned();
        self.blocking_each(move || check_mounted(&path)).await
    }
}

/// Fails if `path`, which need not exist, is at or below an absent mount. It blocks.
pub fn check_mounted(path: &Path) -> Result<(), AbsentMount> {
    let fstab = Path::new(FSTAB);
    let mut listed = parse_fstab(fstab, &or_empty(fstab, fs::read(fstab)));
    for directory in UNIT_DIRECTORIES {
        listed.extend(enabled_units(Path::new(directory)));
    }
    let mountinfo = or_empty(Path::new(MOUNTINFO), fs::read(MOUNTINFO));
    check(path, listed, &mountinfo)
}

fn check(path: &Path, listed: Vec<Listed>, mountinfo: &[u8]) -> Result<(), AbsentMount> {
    let path = resolve(path);
    let mounts = parse_mountinfo(mountinfo);
    // A chroot does not list its root.
    let is_mounted = |point: &Path| {
        let mut there = mounts.iter().filter(|it| it.point == point);
        point == Path::new("/") || there.any(|it| !is_self_bind(it, &mounts))
    };
    for entry in listed {
        // Resolving a mounted point could hang on an unrelated file server.
        if entry.is_self_bind || is_mounted(&entry.point) {
            continue;
        }
        let point = resolve(&entry.point);
        if path.starts_with(&point) && !is_mounted(&point) {
            return Err(AbsentMount {
                point: entry.point,
                listed_in: entry.file,
            });
        }
    }
    Ok(())
}

/// Returns whether a mount shows the same directory as the mount beneath it.
fn is_self_bind(mount: &Mounted, mounts: &[Mounted]) -> bool {
    let mut parents = mounts.iter().filter(|it| it.id == mount.parent_id);
    parents.any(|parent| {
        let below = mount.point.strip_prefix(&parent.point);
        parent.device == mount.device && below.is_ok_and(|it| parent.root.join(it) == mount.root)
    })
}

/// Follows the symbolic links of a path, also those whose target does not exist.
fn resolve(path: &Path) -> PathBuf {
    let mut path = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    for _ in 0..LINK_COUNT_MAX {
        let existing = path.ancestors().find_map(|ancestor| {
            let missing = path.strip_prefix(ancestor).ok()?;
            Some((fs::canonicalize(ancestor).ok()?, missing))
        });
        let Some((real, missing)) = existing else {
            break;
        };
        let mut rest = missing.components();
        let Some(Ok(target)) = rest.next().map(|it| fs::read_link(real.join(it))) else {
            return real.join(missing);
        };
        path = real.join(target).join(rest);
    }
    path
}

fn parse_fstab(file: &Path, text: &[u8]) -> Vec<Listed> {
    let parse = |line: &[u8]| {
        let mut fields = fields(line);
        let source = fields.next().filter(|it| !it.starts_with(b"#"))?;
        let point = unescape_octal(fields.next()?);
        let options = fields.nth(1).unwrap_or_default();
        let options = Vec::from_iter(options.split(|&byte| byte == b','));
        let subvolume = options.iter().find_map(|it| it.strip_prefix(b"subvol="));
        let shown = Path::new("/").join(unescape_octal(subvolume.unwrap_or(source)));
        let is_directory = subvolume.is_some() || source.starts_with(b"/");
        let is_wanted = point.is_absolute() && !options.contains(&&b"noauto"[..]);
        is_wanted.then(|| Listed {
            is_self_bind: is_directory && shown == point,
            point,
            file: file.to_owned(),
        })
    };
    lines(text).filter_map(parse).collect()
}

/// Returns the mount units that are linked in the `.wants` and `.requires` of `directory`.
fn enabled_units(directory: &Path) -> Vec<Listed> {
    let has_extension = |path: &Path, wanted: [&str; 2]| {
        let extension = path.extension().unwrap_or_default();
        wanted.iter().any(|it| extension == *it)
    };
    let mut listed = Vec::new();
    for dependent in entries(directory) {
        if !has_extension(&dependent, ["wants", "requires"]) {
            continue;
        }
        for link in entries(&dependent) {
            let name = link.file_name().unwrap_or_default();
            let own = fs::canonicalize(directory.join(name));
            let is_masked = own.is_ok_and(|it| it == Path::new("/dev/null"));
            if has_extension(&link, ["mount", "automount"]) && link.is_file() && !is_masked {
                listed.push(Listed {
                    point: point_of_unit(&link),
                    file: link,
                    is_self_bind: false,
                });
            }
        }
    }
    listed
}

/// Decodes a unit's name, which systemd.mount(5) requires to be its mount point.
fn point_of_unit(unit: &Path) -> PathBuf {
    let name = unit.file_stem().unwrap_or_default().as_bytes();
    let parts = name.split(|&byte| byte == b'-');
    let mut point = PathBuf::from("/");
    point.extend(parts.map(|part| unescape(part, b"\\x", 16)));
    point
}

fn parse_mountinfo(text: &[u8]) -> Vec<Mounted<'_>> {
    let parse = |line| {
        let mut fields = fields(line);
        Some(Mounted {
            id: fields.next()?,
            parent_id: fields.next()?,
            device: fields.next()?,
            root: unescape_octal(fields.next()?),
            point: unescape_octal(fields.next()?),
        })
    };
    lines(text).filter_map(parse).collect()
}

fn lines(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    text.split(|&byte| byte == b'\n')
}

fn fields(line: &[u8]) -> impl Iterator<Item = &[u8]> {
    line.split(u8::is_ascii_whitespace)
        .filter(|it| !it.is_empty())
}

fn unescape_octal(field: &[u8]) -> PathBuf {
    unescape(field, b"\\", 8)
}

/// Decodes escapes of four bytes, which consist of `prefix` and digits.
fn unescape(mut text: &[u8], prefix: &[u8], radix: u32) -> PathBuf {
    let decode = |escape: &[u8]| {
        let digits = std::str::from_utf8(escape.strip_prefix(prefix)?).ok()?;
        u8::from_str_radix(digits, radix).ok()
    };
    let mut bytes = Vec::new();
    while let Some(&first) = text.first() {
        let (byte, size) = match text.get(..4).and_then(decode) {
            Some(byte) => (byte, 4),
            None => (first, 1),
        };
        bytes.push(byte);
        text = &text[size..];
    }
    OsString::from_vec(bytes).into()
}

fn entries(directory: &Path) -> Vec<PathBuf> {
    let list = || fs::read_dir(directory)?.map(|it| Ok(it?.path())).collect();
    or_empty(directory, list())
}

/// Treats an absent or unreadable table as empty, and logs the latter.
fn or_empty<T: Default>(path: &Path, read: io::Result<T>) -> T {
    read.unwrap_or_else(|error| {
        if error.kind() != ErrorKind::NotFound {
            logging::warn!(path = %path.display(), %error, "cannot check for unmounted disks");
        }
        T::default()
    })
}

#[cfg(test)]
mod tests;
