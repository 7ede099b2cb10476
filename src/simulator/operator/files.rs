//! The operator's file commands. Each is durable when it returns.

use std::path::{Path, PathBuf};

use ringlog_log_state::journal::{JournalHeader, parse_ring_name};
use ringlog_storage::log::RESERVE_FILE;

use super::broker::{MACHINE, World};
use super::run::Verdict;

/// Files and their contents, by their paths below a directory.
pub(super) type Tree = Vec<(PathBuf, Vec<u8>)>;

impl World {
    pub(super) fn copy(&self, directory: &Path) -> Tree {
        let mut tree = self.copy_files(directory, |name| name != RESERVE_FILE);
        for name in self.sim.directories(MACHINE, directory) {
            let below = self.copy(&directory.join(&name)).into_iter();
            tree.extend(below.map(|(path, contents)| (Path::new(&name).join(path), contents)));
        }
        tree
    }

    pub(super) fn copy_files(&self, directory: &Path, is_wanted: impl Fn(&str) -> bool) -> Tree {
        let names = self
            .sim
            .files(MACHINE, directory)
            .into_iter()
            .filter(|it| is_wanted(it));
        let read = |name: String| {
            let contents = self.sim.file_contents(MACHINE, &directory.join(&name))?;
            Some((name.into(), contents))
        };
        names.filter_map(read).collect()
    }

    pub(super) fn take(&self, directory: &Path) -> Tree {
        let tree = self.copy(directory);
        self.sim.remove_directory(MACHINE, directory);
        tree
    }

    pub(super) fn take_files(&self, directory: &Path, is_wanted: impl Fn(&str) -> bool) -> Tree {
        let (tree, directory) = (self.copy_files(directory, is_wanted), directory.to_owned());
        let paths = tree.iter().map(|(name, _)| directory.join(name)).collect();
        self.sim.run(MACHINE, async move |reactor| {
            assert!(
                reactor
                    .disk()
                    .remove_each(paths)
                    .await
                    .iter()
                    .all(Result::is_ok)
            );
            reactor
                .disk()
                .sync_dir(&directory)
                .await
                .expect("the disk works");
        });
        tree
    }

    pub(super) fn put(&self, directory: &Path, tree: &Tree) {
        for (path, contents) in tree {
            let put = self.sim.put_file(MACHINE, &directory.join(path), contents);
            put.expect("the disk has space");
        }
    }

    /// Adds journals to a log directory, under numbers that it does not use.
    pub(super) fn put_journals(&self, directory: &Path, mut journals: Tree) -> Verdict {
        let names = self.sim.files(MACHINE, directory);
        let used = names.iter().filter_map(|it| parse_ring_name(it));
        let first = used.map(|(shard, _)| shard + 1).max().unwrap_or(0);
        for (path, _) in &mut journals {
            if let Some((shard, ring)) = parse_ring_name(&path.to_string_lossy()) {
                *path = ring.file_name(first + shard).into();
            }
        }
        self.put(directory, &journals);
        self.settle_half_removed(directory, journals)
    }

    /// Follows the broker's advice for journals whose removal a crash has interrupted. Only their
    /// own log directory knows that they are retired.
    fn settle_half_removed(&self, directory: &Path, mut journals: Tree) -> Verdict {
        let paths: Vec<_> = journals.iter().map(|(path, _)| path.clone()).collect();
        journals.retain(|(path, contents)| {
            let header = JournalHeader::decode(contents);
            header.is_some_and(|it| it.has_cached_ring == Some(true))
                && !paths.contains(&path.with_extension("cached"))
        });
        if !journals.is_empty() {
            self.check_changed(Some("the journal's other file"), |_| false)?;
        }
        for (path, contents) in journals {
            // Otherwise the broker has removed the file, and may have reused its name.
            if self.sim.file_contents(MACHINE, &directory.join(&path)) == Some(contents) {
                self.take_files(directory, |name| Path::new(name) == path.as_path());
            }
        }
        Ok(())
    }

    /// Returns the directory of a partition, if one of the log directories has it.
    pub(super) fn locate(&self, name: &str) -> Option<PathBuf> {
        let has_it = |root: &&PathBuf| {
            self.sim
                .directories(MACHINE, root)
                .iter()
                .any(|it| it == name)
        };
        self.log_dirs
            .iter()
            .find(has_it)
            .map(|root| root.join(name))
    }
}
