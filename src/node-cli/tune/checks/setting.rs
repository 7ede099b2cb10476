//! Checks of settings that consist of one file.

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use crate::tune::finding::{Advice, Change, Finding};
use crate::tune::tree::Tree;

/// Returns the file of a sysctl such as `vm.swappiness`.
pub(super) fn sysctl(name: &str) -> PathBuf {
    Path::new("/proc/sys").join(name.replace('.', "/"))
}

/// Compares a value with `to`, which `apply` would write.
pub(super) fn compare(advice: Advice, path: &Path, from: String, to: String) -> Finding {
    let (path, current) = (path.to_owned(), from.clone());
    let change = (from != to).then_some(Change { path, from, to });
    advice.fix(change.into_iter().collect(), current)
}

/// Checks the sysctl that the advice's subject names. `apply` moves it to the nearest good value.
pub(super) fn sysctl_within(tree: &Tree, advice: Advice, good: RangeInclusive<u64>) -> Finding {
    let path = sysctl(&advice.subject);
    match tree.number(&path) {
        Ok(value) => {
            let wanted = value.clamp(*good.start(), *good.end());
            compare(advice, &path, value.to_string(), wanted.to_string())
        }
        Err(error) => advice.unknown(error),
    }
}
