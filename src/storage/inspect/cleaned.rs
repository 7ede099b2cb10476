//! Reads compaction's files in a partition directory: manifests and interrupted swaps.

use std::collections::BTreeMap;
use std::io::Result;
use std::ops::Range;
use std::path::Path;

use ringlog_io::DirEntry;
use ringlog_log_state::SegmentManifest;
use ringlog_protocol::types::Offset;

use super::files::{Files, ReadAt, read_small_file};
use super::report::Report;
use crate::log::{CLEANED, SWAP_MANIFEST, extension, parse_segment_name, segment_path};

/// A partition's directory as it will be once startup has completed its committed swaps.
pub(super) struct AfterSwaps<'a> {
    files: &'a dyn Files,
    entries: Vec<DirEntry>,
    /// The current name of each file that will be renamed, by its final name.
    sources: BTreeMap<String, String>,
}

impl<'a> AfterSwaps<'a> {
    pub(super) fn new(
        files: &'a dyn Files,
        directory: &Path,
        report: &mut Report<'_>,
    ) -> Result<AfterSwaps<'a>> {
        let mut after = AfterSwaps {
            files,
            entries: files.list(directory)?,
            sources: BTreeMap::new(),
        };
        for entry in after.entries.clone() {
            let Some((base_offset, SWAP_MANIFEST)) = parse_segment_name(&entry.name) else {
                continue;
            };
            let path = directory.join(&entry.name);
            match SegmentManifest::decode(&read_small_file(files, &path)?, base_offset) {
                Ok(manifest) => {
                    report.note(
                        &path,
                        "the next startup completes this interrupted compaction",
                    );
                    after.complete(base_offset..manifest.end_offset);
                }
                Err(error) => report.problem(&path, error.to_string()),
            }
        }
        Ok(after)
    }

    fn complete(&mut self, replaced: Range<Offset>) {
        let name = |extension: &str| {
            let path = segment_path(Path::new(""), replaced.start, extension);
            path.to_string_lossy().into_owned()
        };
        self.entries.retain(|entry| {
            let base_offset = parse_segment_name(&entry.name).map(|(base_offset, _)| base_offset);
            !base_offset.is_some_and(|base| base > replaced.start && base < replaced.end)
        });
        for extension in extension::CONTENTS {
            self.rename(name(&format!("{extension}.{CLEANED}")), name(extension));
        }
        self.rename(name(SWAP_MANIFEST), name(extension::MANIFEST));
    }

    fn rename(&mut self, from: String, to: String) {
        let Some(source) = self.entries.iter().find(|entry| entry.name == from) else {
            return;
        };
        let renamed = DirEntry {
            name: to.clone(),
            ..source.clone()
        };
        self.entries
            .retain(|entry| entry.name != from && entry.name != to);
        self.entries.push(renamed);
        self.sources.insert(to, from);
    }
}

impl Files for AfterSwaps<'_> {
    fn list(&self, _: &Path) -> Result<Vec<DirEntry>> {
        Ok(self.entries.clone())
    }

    fn open(&self, path: &Path) -> Result<Box<dyn ReadAt>> {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        match self.sources.get(&*name) {
            Some(source) => self.files.open(&path.with_file_name(source)),
            None => self.files.open(path),
        }
    }
}

/// Returns the segment's base offset if `name` is that of a manifest.
pub fn manifest_base_offset(name: &str) -> Option<Offset> {
    let (base_offset, rest) = parse_segment_name(name)?;
    let suffix = rest.strip_prefix(extension::MANIFEST)?;
    ["", ".cleaned", ".swap"]
        .contains(&suffix)
        .then_some(base_offset)
}
