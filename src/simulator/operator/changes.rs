//! What the operator does to the files of a stopped broker, and how each change is undone.

use std::path::{Path, PathBuf};
use std::rc::Rc;

use ringlog_log_state::journal::{Ring, UNREPLAYED_FILE, parse_ring_name};

use super::broker::World;
use super::client::Partition;
use super::event::Event;
use super::files::Tree;
use super::run::Verdict;

pub(super) fn is_journal(name: &str) -> bool {
    parse_ring_name(name).is_some()
}

impl World {
    pub(super) fn pick_change(&self) -> Event {
        let changes = Event::ALL
            .iter()
            .copied()
            .filter(|it| it.name().starts_with("operator:"));
        self.pick(&changes.collect::<Vec<_>>())
    }

    /// Makes a change, checks the broker with it, and undoes it unless it is harmless.
    pub(super) fn change(&mut self, change: Event, snapshot: &[Tree]) -> Verdict {
        self.count(change);
        let partition = self.pick(&self.partitions);
        let path = self
            .locate(&partition.name())
            .ok_or("a partition is gone")?;
        let index = self
            .log_dirs
            .iter()
            .position(|it| path.starts_with(it))
            .unwrap_or(0);
        let root = self.log_dirs[index].clone();
        let other = self.log_dirs[(index + self.pick(&[1, 2])) % self.log_dirs.len()].clone();
        match change {
            Event::PartitionMoved => self.put(&other.join(partition.name()), &self.take(&path)),
            Event::PartitionOmitted => self.omit_partition(&partition, &path)?,
            Event::PartitionRestored => {
                self.restore_partition(&partition, &path, &snapshot[index])?
            }
            Event::PartitionCloned => {
                let clone = other.join(partition.name());
                self.put(&clone, &self.copy(&path));
                self.check_changed(Some("hold the same partition"), |_| false)?;
                self.take(&self.pick(&[path, clone]));
            }
            Event::JournalsMoved => {
                self.put_journals(&other, self.take_files(&root, is_journal))?
            }
            Event::JournalsCloned => {
                self.put_journals(&other, self.copy_files(&root, is_journal))?
            }
            Event::JournalsOmitted => {
                let journals = self.take_files(&root, is_journal);
                self.check_changed(None, |_| false)?;
                self.put_journals(&root, journals)?;
            }
            Event::JournalsRestored => {
                let journals = self.copy_files(&root, is_journal);
                self.check_changed(None, |_| false)?;
                self.put_journals(&root, journals)?;
            }
            Event::RingOmitted => self.omit_ring(&root)?,
            Event::DirectoryMoved => {
                self.log_dirs[index] = format!("/data/{}", self.sim.step_count()).into();
                self.put(&self.log_dirs[index], &self.take(&root));
            }
            Event::DirectoryRetired | Event::DirectoryOmitted => {
                self.omit_directory(index.max(1), change == Event::DirectoryRetired)?;
            }
            Event::DirectoryRestored => {
                let original = self.take(&root);
                self.put(&root, &snapshot[index]);
                self.check_changed(None, |name| self.locate(name) == Some(root.join(name)))?;
                self.take(&root);
                self.put(&root, &original);
            }
            Event::DirectoryCloned => {
                let clone = PathBuf::from("/data/clone");
                self.put(&clone, &self.copy(&root));
                self.log_dirs.push(clone.clone());
                self.check_changed(Some("is a copy of the other"), |_| false)?;
                self.log_dirs.pop();
                self.take(&clone);
            }
            other => unreachable!("{other:?} is not a change"),
        }
        Ok(())
    }

    fn omit_partition(&self, partition: &Rc<Partition>, path: &Path) -> Verdict {
        let original = self.take(path);
        self.interrupt_starts();
        if self.below(2) == 0 {
            self.check_changed(None, |_| false)?;
            self.check_kept(partition, &original)?;
        }
        if self.below(2) == 0 {
            // `ringlog log accept-loss`
            self.put(path, &vec![(UNREPLAYED_FILE.into(), Vec::new())]);
            // Records of the empty replacement must not turn up in the original.
            let broker = self.start()?;
            let replacement = Rc::new(Partition {
                topic: partition.topic.clone(),
                ..Partition::default()
            });
            self.sim
                .run(self.client_machine, |it| replacement.write(it, 40));
            self.end(&broker);
        }
        self.take(path);
        self.put(&self.pick(&self.log_dirs).join(partition.name()), &original);
        Ok(())
    }

    fn restore_partition(
        &self,
        partition: &Rc<Partition>,
        path: &Path,
        snapshot: &Tree,
    ) -> Verdict {
        let original = self.take(path);
        let files = snapshot.iter().filter_map(|(file, contents)| {
            Some((
                file.strip_prefix(partition.name()).ok()?.to_owned(),
                contents.clone(),
            ))
        });
        self.put(path, &files.collect());
        self.check_changed(None, |name| name == partition.name())?;
        if !self.check_kept(partition, &original)? {
            self.take(path);
            // `ringlog log accept-loss`: the copy may have taken the batches that it continued.
            self.put(path, &vec![(UNREPLAYED_FILE.into(), Vec::new())]);
            self.put(path, &original);
        }
        Ok(())
    }

    fn omit_ring(&self, root: &Path) -> Verdict {
        let direct = || self.copy_files(root, |name| name == Ring::Direct.file_name(0));
        let (before, cached) = (
            direct(),
            self.take_files(root, |name| name == Ring::Cached.file_name(0)),
        );
        self.check_changed(Some("the journal's other file"), |_| false)?;
        // Otherwise the journal was already retired, or never used.
        if !before.is_empty() && direct() == before {
            self.put(root, &cached);
        }
        Ok(())
    }

    fn omit_directory(&mut self, index: usize, moves_partitions: bool) -> Verdict {
        let root = self.log_dirs.remove(index);
        for name in self
            .partitions
            .iter()
            .filter(|_| moves_partitions)
            .map(|it| it.name())
        {
            self.put(
                &self.pick(&self.log_dirs).join(&name),
                &self.take(&root.join(&name)),
            );
        }
        self.check_changed(None, |_| false)?;
        self.log_dirs.insert(index, root);
        Ok(())
    }
}
