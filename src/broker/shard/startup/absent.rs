//! Decides whether a partition that startup has not found is created empty or stays offline.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{ErrorKind, Result};
use std::path::Path;
use std::sync::Arc;

use ringlog_io::Disk;
use ringlog_log_state::journal::{ABSENT_FILE, UNREPLAYED_FILE};
use ringlog_protocol::types::{TopicIdPartition, TopicPartition};
use ringlog_state::metadata::MetadataImage;
use ringlog_storage::log::{LogDirectory, extension, parse_segment_name};

use super::survey::{Survey, own_partitions};
use crate::shard::kernel::core::Core;

const ABSENT_FILE_SIZE_MAX: usize = 64 << 20;

/// On shard 0: returns the partitions that must stay offline, and logs those that start empty.
/// `previous_epoch` is the broker epoch of the previous process.
pub(in crate::shard) async fn find_absent(
    core: &Core,
    survey: &Survey,
    image: &MetadataImage,
    previous_epoch: Option<i64>,
) -> BTreeSet<TopicIdPartition> {
    let assigned = own_partitions(image, core.config().node_id).map(|(of, _)| of);
    let has_list = core
        .load_created_replicas(image, assigned, previous_epoch, survey.is_cluster)
        .await;
    let missing = survey.missing(image, core.config().node_id);
    if core.misses_directories() || (missing.is_empty() && !survey.had_absent) {
        return missing;
    }
    let absent = select_absent(core, &missing, image, has_list).await;
    if absent.is_empty() && !survey.had_absent {
        return absent;
    }
    for (id, directory) in core.online_directories() {
        let name_of = |of: &TopicIdPartition| {
            let is_here = image.partition(*of)?.directory_of(core.config().node_id) == id;
            let topic = image.topic(of.topic_id).filter(|_| is_here)?;
            Some(format!("{}-{}", topic.name, of.partition))
        };
        let missing: BTreeSet<String> = missing.iter().filter_map(name_of).collect();
        let names: Vec<String> = absent.iter().filter_map(name_of).collect();
        if let Err(error) = list_absent(core, &directory, &names, &missing).await {
            logging::warn!(directory = %directory.path().display(), %error,
                "failed to update {ABSENT_FILE}, which `ringlog log accept-loss` needs; the \
                 next startup will retry");
        }
    }
    absent
}

/// Replaces a directory's [`ABSENT_FILE`] with `names`. It first withdraws the accepted loss of
/// each partition that is no longer `missing`, which must not apply to a later absence.
async fn list_absent(
    core: &Core,
    directory: &LogDirectory,
    names: &[String],
    missing: &BTreeSet<String>,
) -> Result<()> {
    let (disk, path) = (core.reactor().disk(), directory.path().join(ABSENT_FILE));
    let listed = match disk.read_file(&path, ABSENT_FILE_SIZE_MAX).await {
        Err(error) if error.kind() == ErrorKind::NotFound => Vec::new(),
        read => read?,
    };
    let listed = String::from_utf8_lossy(&listed);
    let found = listed.lines().filter(|it| !missing.contains(*it));
    withdraw_acceptances(&disk, directory.path(), &found.collect()).await?;
    let text = names.join("\n");
    if text == *listed {
        Ok(())
    } else if text.is_empty() {
        disk.remove_file(&path).await
    } else {
        let written = directory.replace_file(ABSENT_FILE, text).await;
        written.map_err(|error| std::io::Error::other(error.to_string()))
    }
}

/// Returns the `missing` partitions that had their only replica here.
async fn select_absent(
    core: &Core,
    missing: &BTreeSet<TopicIdPartition>,
    image: &MetadataImage,
    has_list: bool,
) -> BTreeSet<TopicIdPartition> {
    let (mut absent, mut checkpoints) = (BTreeSet::new(), BTreeMap::new());
    for (_, directory) in core.online_directories() {
        checkpoints.extend(directory.offset_files().read_checkpoints().await);
    }
    let created = core.created_replicas();
    for &of in missing.iter().filter(|it| !created.was_unused(**it)) {
        let id = image
            .partition(of)
            .map(|it| it.directory_of(core.config().node_id));
        let directory = id.and_then(|it| core.log_directory(it));
        let Some((topic, directory)) = image.topic(of.topic_id).zip(directory) else {
            continue;
        };
        let partition = TopicPartition::new(Arc::clone(&topic.name), of.partition);
        let path = directory.path().join(partition.to_string());
        let entries = core
            .reactor()
            .disk()
            .list_dir(&path)
            .await
            .unwrap_or_default();
        let mut kinds = entries.iter().filter_map(|it| parse_segment_name(&it.name));
        if kinds.any(|(_, kind)| kind == extension::LOG) {
            // It is not recreated, and opening it reports the cause.
            continue;
        }
        let had_records = checkpoints.get(&partition).is_some_and(|it| it.end > 0)
            || core.journals().has_frames(directory.path(), of);
        let state = image.partition(of);
        if state.is_none_or(|it| it.replicas != [core.config().node_id]) {
            if had_records {
                logging::warn!(%partition, directory = %path.display(),
                    "the replica's directory is missing or empty; copying it from its leader");
            }
        } else if entries.iter().any(|it| it.name == UNREPLAYED_FILE) {
            logging::warn!(%partition,
                "the loss of the partition's directory was accepted; it restarts at offset 0");
        } else if created.contains(of) || (had_records && !has_list) {
            // Earlier releases keep no list, and the next checkpoint files omit the partition.
            created.insert(of);
            absent.insert(of);
        } else {
            logging::warn!(%partition, directory = %path.display(),
                "creating a partition that this broker has no record of having created");
        }
    }
    absent
}

/// Removes the partition directories in `names` that hold nothing but an accepted loss. The names
/// come from a file, so they only select among the entries of `log_directory`.
async fn withdraw_acceptances(
    disk: &Disk,
    log_directory: &Path,
    names: &BTreeSet<&str>,
) -> Result<()> {
    if names.is_empty() {
        return Ok(());
    }
    let all = disk.list_dir(log_directory).await?;
    for entry in all.iter().filter(|it| names.contains(it.name.as_str())) {
        let partition = log_directory.join(&entry.name);
        let entries = disk.list_dir(&partition).await.unwrap_or_default();
        if matches!(&entries[..], [it] if it.name == UNREPLAYED_FILE && it.size == 0) {
            disk.remove_file(&partition.join(UNREPLAYED_FILE)).await?;
            // This fails if an operator has begun to copy files into it.
            disk.remove_dir(&partition).await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use ringlog_io::sim::{MachineId, SimOptions, Simulation};
    use ringlog_storage::log::move_by_entry;

    use super::*;

    const HERE: MachineId = MachineId::FIRST;

    /// Adds a segment to `/d/t-0` at each step of its removal, and checks that it is kept.
    fn assert_keeps_arrivals(remove: impl AsyncFn(Disk) + Copy + 'static) {
        let partition = Path::new("/d/t-0");
        for step_count in 0..1000 {
            let sim = Simulation::new(SimOptions::with_seed(1));
            sim.run(HERE, move |reactor| async move {
                let (disk, marker) = (reactor.disk(), partition.join(UNREPLAYED_FILE));
                disk.create_dir_all(partition).await.unwrap();
                disk.write_file(&marker, Vec::new()).await.unwrap();
            });
            let process = sim.start(HERE, 1, move |reactor| async move {
                remove(reactor.disk()).await;
            });
            sim.run_steps(step_count);
            if sim.has_finished(process) {
                let left = sim.directories(HERE, Path::new("/d"));
                return assert!(!left.contains(&"t-0".to_owned()));
            }
            sim.put_file(HERE, &partition.join("0.log"), b"records")
                .unwrap();
            sim.run_until(|sim| sim.has_finished(process));
            let exists = |path| sim.file_contents(HERE, Path::new(path)).is_some();
            assert!(
                exists("/d/t-0/0.log") || exists("/d/moved/0.log"),
                "step {step_count}"
            );
        }
        panic!("the removal does not end");
    }

    #[test]
    fn a_file_that_arrives_while_an_acceptance_is_withdrawn_is_kept() {
        assert_keeps_arrivals(async |disk| {
            let _ = withdraw_acceptances(&disk, Path::new("/d"), &["t-0"].into()).await;
        });
    }

    #[test]
    fn a_file_that_arrives_while_a_directory_is_moved_by_entry_is_kept() {
        assert_keeps_arrivals(async |disk| {
            let _ = move_by_entry(&disk, Path::new("/d/t-0"), Path::new("/d/moved")).await;
        });
    }
}
