//! Moved nodes and restored backups.

use std::path::{Path, PathBuf};
use std::time::Duration;

use ringlog_state::metadata::CLUSTER_METADATA_TOPIC;

use super::event::Event;
use super::pair::{Backup, PLAIN, Pair, Side, Verdict};
use crate::cluster::nodes::Ending;

/// A restored node that resumed the mirror would have copied records after this time.
const RESUME_WAIT: Duration = Duration::from_secs(3);

impl Pair {
    /// Restarts a node on another disk. The mirror must pause, and then prove its copies.
    pub(super) fn move_node(&mut self) -> Verdict {
        self.count(Event::NodeMoved);
        // Compaction leaves these batches alone, so they can be compared.
        for partition in self.partitions() {
            self.append(partition, 1)?;
        }
        self.settle()?;
        let cluster = &mut self.destination;
        let id = cluster.shared.pick(&cluster.shared.plan.ids());
        cluster.end_and_wait(id, Ending::Kill);
        cluster
            .sim
            .set_disk_serial_number(cluster.machine(id), "moved");
        cluster.start(id);
        self.heal()?;
        self.eventually("pause", |it| it.check_phase("paused"))?;
        self.eventually("resume", |it| it.resume(false))?;
        self.eventually("confirm the copies", |pair| {
            pair.check_phase("running")?;
            pair.describe()?.problems.pop().map_or(Ok(()), Err)
        })?;
        self.settle()
    }

    fn check_phase(&mut self, expected: &str) -> Verdict {
        let view = self.describe()?;
        (view.phase == expected)
            .then_some(())
            .ok_or_else(|| format!("{view:?}"))
    }

    /// Takes only the metadata back to before the promotion, and resumes the mirror by mistake. The
    /// source's log then starts where the promoted one ends.
    pub(super) fn restore_metadata(&mut self, backup: Backup) -> Verdict {
        self.count(Event::MetadataRestored);
        self.heal()?;
        let partition = (PLAIN, 0);
        let read = |pair: &mut Pair| pair.read(Side::Destination, partition);
        let before = self.eventually("read", read)?;
        while self.append(partition, 1)? < before.end {}
        self.eventually("delete records", |it| {
            it.delete_records(partition, before.end)
        })?;
        // A backup can name a partition whose directory was still being created. With the newer
        // list of partitions, the node would rightly keep it offline once that is renamed as a
        // stray.
        let is_metadata = |path: &Path| {
            path.to_string_lossy().contains(CLUSTER_METADATA_TOPIC)
                || path.ends_with("ringlog-partitions")
        };
        let mut mixed = self.destination.back_up();
        for (files, old) in mixed.values_mut().zip(backup.into_values()) {
            files.retain(|it| !is_metadata(&it.0));
            // The node refuses to start until partitions that the metadata lacks are renamed as
            // strays.
            for (path, _) in files.iter_mut() {
                let directory = path.parent().expect("an absolute path");
                if !old.iter().any(|it| it.0.starts_with(directory)) {
                    let stray = PathBuf::from(format!("{}-stray", directory.display()));
                    *path = stray.join(path.file_name().expect("a file"));
                }
            }
            files.extend(old.into_iter().filter(|it| is_metadata(&it.0)));
        }
        self.destination.restore(mixed);
        self.heal()?;
        self.eventually("pause", |it| it.check_phase("paused"))?;
        self.eventually("resume", |it| it.resume(false))?;
        self.run_for(RESUME_WAIT);
        self.eventually("promote again", |pair| {
            pair.request_promotion(true)?;
            pair.check_phase("promoted")
        })?;
        let after = self.eventually("read", read)?;
        let lost = before
            .records
            .iter()
            .find(|(offset, it)| after.records.get(offset) != Some(it));
        lost.map_or(Ok(()), |it| {
            Err(format!("resuming after a restore has lost {it:?}"))
        })
    }

    /// Takes one node back to before the promotion. It must not copy the source's new records.
    pub(super) fn restore_node(&mut self, mut backup: Backup) -> Verdict {
        let (partition, is_clustered) = ((PLAIN, 0), backup.len() > 1);
        self.heal()?;
        if is_clustered {
            self.eventually("complete the quorum", |it| it.destination.check_quorum())?;
        }
        let read = |pair: &mut Pair| pair.read(Side::Destination, partition);
        let before = self.eventually("read", read)?;
        self.append(partition, 3)?;
        let restored = self.source.shared.pick(&self.destination.shared.plan.ids());
        backup.retain(|id, _| *id == restored);
        self.count(Event::NodeRestored);
        // A single node cannot distinguish a snapshot that is rolled back in place from a restart.
        if !is_clustered || self.below(2) == 0 {
            let machine = self.destination.machine(restored);
            self.destination.sim.set_disk_serial_number(machine, "copy");
        }
        self.destination.restore(backup);
        self.heal()?;
        self.run_for(RESUME_WAIT);
        let after = self.eventually("read the restored partition", read)?;
        let mut kept = after.records.range(before.start..);
        let is_prefix = kept.all(|(offset, it)| before.records.get(offset) == Some(it));
        // A single node has lost all that came after its backup, including the promotion.
        let expected = if is_clustered { "promoted" } else { "paused" };
        let phase = self.eventually("describe", Pair::describe)?.phase;
        if !is_prefix || phase != expected || (is_clustered && after.end != before.end) {
            let [before, after] = [before, after].map(|it| it.start..it.end);
            return Err(format!(
                "after a restore the mirror is {phase}, and offsets {before:?} became {after:?}"
            ));
        }
        Ok(())
    }
}
