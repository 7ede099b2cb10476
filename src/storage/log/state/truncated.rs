//! The files in a log's directory that keep the batches which recovery has truncated.

use std::path::{Path, PathBuf};

use ringlog_protocol::types::Offset;

use crate::log::parse_truncated_name;

/// The limits for all copies of one partition. A new copy gets what is left.
pub(in crate::log) const SIZE_MAX: u64 = 64 << 20;

pub(in crate::log) const COUNT_MAX: usize = 64;

/// The copies in a log's directory.
#[derive(Default)]
pub(in crate::log) struct TruncatedFiles(Vec<TruncatedFile>);

struct TruncatedFile {
    name: String,
    size: u64,
    end_offset: Offset,
}

impl TruncatedFiles {
    /// Adds the file if it is a copy, and returns whether it is.
    pub(in crate::log) fn add(&mut self, name: &str, size: u64) -> bool {
        let Some(offsets) = parse_truncated_name(name) else {
            return false;
        };
        self.0.retain(|it| it.name != name);
        self.0.push(TruncatedFile {
            name: name.to_owned(),
            size,
            end_offset: offsets.end,
        });
        true
    }

    pub(in crate::log) fn free_size(&self) -> u64 {
        if self.0.len() >= COUNT_MAX {
            return 0;
        }
        SIZE_MAX.saturating_sub(self.0.iter().map(|it| it.size).sum())
    }

    /// Forgets the copies that end before `start`, and returns their paths in `log` and sizes.
    pub(in crate::log) fn take_expired(
        &mut self,
        log: &Path,
        start: Offset,
    ) -> Vec<(PathBuf, u64)> {
        let expired = self.0.extract_if(.., |it| it.end_offset <= start);
        expired.map(|it| (log.join(it.name), it.size)).collect()
    }
}
