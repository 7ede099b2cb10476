//! Sorts the files of a log that is being opened by their kind.

use std::path::Path;

use ringlog_io::DirEntry;
use ringlog_log_state::journal::UNREPLAYED_FILE;
use ringlog_protocol::types::Offset;

use super::truncated;
use crate::log::names::STRAY_SUFFIX;
use crate::log::open::Opening;
use crate::log::segment_files::remove_files;
use crate::log::{LogError, cleaner, extension, parse_segment_name, segment_path};

fn report_stray(path: &Path) {
    logging::warn!(path = %path.display(),
        "keeping a segment that follows lost, torn or corrupt records. It is not served; \
         save it elsewhere, or delete it");
}

impl Opening<'_> {
    /// Completes interrupted swaps, then records the files. `entries` lists the log's directory.
    pub(super) async fn take_inventory(
        &mut self,
        mut entries: Vec<DirEntry>,
    ) -> Result<(), LogError> {
        let mut names = entries.iter().filter_map(|it| parse_segment_name(&it.name));
        if let Some((offset, _)) = names.find(|(_, kind)| *kind == extension::RESTART) {
            self.restart = Some(offset);
            return Ok(());
        }
        if cleaner::finish_swaps(self.directory, &self.path, &entries).await? {
            let listed = self.directory.disk().list_dir(&self.path).await;
            entries = listed.map_err(|error| LogError::io(&self.path, error))?;
        }
        self.claim.has_saved_file = entries.iter().any(|entry| entry.name == UNREPLAYED_FILE);
        for entry in &entries {
            match parse_segment_name(&entry.name) {
                Some((base_offset, extension::LOG)) => {
                    self.files.insert(base_offset, entry.size);
                }
                Some((base_offset, extension::TXN_INDEX)) => {
                    self.txn_indexes.insert(base_offset, entry.size);
                }
                Some((offset, extension::INDEX)) => self.indexes.push(offset),
                None if entry.name.ends_with(STRAY_SUFFIX) => {
                    report_stray(&self.path.join(&entry.name));
                }
                None if self.truncated.add(&entry.name, entry.size) => {
                    truncated::report(&self.path.join(&entry.name));
                }
                None if entry.name == truncated::TEMPORARY_FILE => {
                    self.leftovers.push((self.path.join(&entry.name), 0));
                }
                Some((offset, extension::SNAPSHOT)) => self.snapshots.push(offset),
                Some((offset, extension::MISSING)) => {
                    self.missing_end = self.missing_end.max(offset);
                }
                Some((_, other)) if other.ends_with(extension::DELETED) => {
                    self.leftovers
                        .push((self.path.join(&entry.name), entry.size));
                }
                // `mv` and `cp -r` put a directory inside an existing one of the same name.
                None if entry.is_dir && self.path.ends_with(&entry.name) => {
                    logging::warn!(path = %self.path.join(&entry.name).display(),
                        "ignoring this directory inside a partition's directory; to serve its \
                         records, stop the broker, move the outer one away and put it there");
                }
                _ => {}
            }
        }
        self.manifests = cleaner::load_manifests(self.directory, &self.path, &entries).await?;
        Ok(())
    }

    /// Records missing first segments, before a checkpoint makes them look deleted.
    pub(super) async fn record_missing(&self) -> Result<(), LogError> {
        let Some((_, end)) = self.report.missing else {
            return Ok(());
        };
        let path = segment_path(&self.path, end, extension::MISSING);
        self.directory.space().wait().write_file(&path, &[]).await
    }

    /// Renames the segments after the log's end if they may have unique batches. Without their
    /// indexes, restored segments look like those of a torn roll. The caller syncs.
    pub(super) async fn keep_unless_empty(&self, later: &[Offset]) -> Result<(), LogError> {
        let has_index = self
            .indexes
            .iter()
            .any(|it| later.binary_search(it).is_ok());
        if !has_index && self.report.dropped_batches == 0 {
            return Ok(());
        }
        let (disk, id) = (self.directory.disk(), self.directory.reactor().random());
        // The newest may have no index, so a crash must not leave only that one.
        for &base_offset in later.iter().rev().filter(|it| self.files[*it] > 0) {
            let from = segment_path(&self.path, base_offset, extension::LOG);
            let name = format!("{base_offset:020}-{id:016x}{STRAY_SUFFIX}");
            let to = self.path.join(name);
            let renamed = self
                .directory
                .space()
                .wait()
                .retry(|| disk.rename(&from, &to));
            renamed.await.map_err(|error| LogError::io(&from, error))?;
            report_stray(&to);
        }
        Ok(())
    }

    /// Returns the offset at which the cleaned segments end, or 0.
    pub(super) fn cleaned_end(&self) -> Offset {
        let manifests = self.manifests.values().flatten();
        let present = manifests.filter(|manifest| self.files.contains_key(&manifest.base_offset));
        present
            .map(|manifest| manifest.end_offset)
            .max()
            .unwrap_or(0)
    }

    pub(super) async fn remove_manifests(&self, bases: &[Offset]) -> Result<(), LogError> {
        if bases.is_empty() {
            return Ok(());
        }
        let path = |&base_offset| segment_path(&self.path, base_offset, extension::MANIFEST);
        remove_files(
            self.directory.disk(),
            &self.path,
            bases.iter().map(path).collect(),
        )
        .await
    }
}
