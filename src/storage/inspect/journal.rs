//! The batches that a broker left in its journals, and that its next startup appends to the logs.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{Error, ErrorKind, Result};
use std::path::{Path, PathBuf};

use bytes::Bytes;
use ringlog_log_state::journal::{
    FrameScan, JOURNAL_HEADER_SIZE, JournalHeader, Ring, UNREPLAYED_FILE, continuing_batches,
    journal_shard, split_batches,
};
use ringlog_log_state::journal_link::{
    FrameSet, JournalId, JournalLink, RETIRED_FILE, RetiredJournal,
};
use ringlog_log_state::ring_ends::{RING_ENDS_FILE, RingEnds};
use ringlog_log_state::{FoundCheckpoints, decode_partition_metadata, journal_folder};
use ringlog_protocol::batch::BatchHeader;
use ringlog_protocol::types::{Offset, TopicIdPartition};

use super::files::{Files, read_small_file};
use super::report::parse_directory_name;
use crate::log::{CHECKPOINT_FILE, PARTITION_METADATA};

const READ_SIZE: usize = 1 << 20;

/// The journals of one log directory.
#[derive(Default)]
pub struct JournalContents {
    batches: BTreeMap<FrameSet, Vec<Bytes>>,
    /// The journals that have all their files.
    complete: BTreeSet<JournalId>,
    retired: Vec<RetiredJournal>,
    /// Journals without a valid header, which prevent startup.
    pub corrupt: Vec<PathBuf>,
    /// Journals that end before their recorded ends, which prevent it too.
    pub(super) outdated: Vec<PathBuf>,
}

impl JournalContents {
    pub fn read(files: &dyn Files, log_directory: &Path) -> Result<JournalContents> {
        let mut contents = JournalContents::default();
        let entries = files.list(log_directory)?;
        let retired = read_small_file(files, &log_directory.join(RETIRED_FILE)).unwrap_or_default();
        contents.retired = RetiredJournal::decode_all(&retired).unwrap_or_default();
        for set in entries.iter().filter_map(|it| FrameSet::parse(&it.name)) {
            let saved = read_small_file(files, &log_directory.join(set.file_name()))?;
            contents.batches.insert(set, split_batches(saved.into()));
        }
        let recorded = read_small_file(files, &log_directory.join(RING_ENDS_FILE));
        let recorded = RingEnds::decode_all(&recorded.unwrap_or_default()).unwrap_or_default();
        let folder = ring_folder(files, log_directory);
        let entries = files.list(&folder).map_err(|error| {
            let text = format!(
                "cannot read the journals in {}: {error}. Mount their disk. If you have moved \
                 them, first start the broker with their new shard.journal.dir. Create this folder \
                 only if they are lost",
                folder.display()
            );
            Error::new(error.kind(), text)
        })?;
        for entry in &entries {
            let Some(shard) = journal_shard(&entry.name) else {
                continue;
            };
            let path = folder.join(Ring::Direct.file_name(shard));
            let mut bytes = vec![0; JOURNAL_HEADER_SIZE];
            files.open(&path)?.read_at(0, &mut bytes)?;
            let Some(header) = JournalHeader::decode(&bytes) else {
                contents.corrupt.push(path);
                continue;
            };
            let (journal, cached) = (header.id(), Ring::Cached.file_name(shard));
            if header.has_cached_ring == Some(true) && !entries.iter().any(|it| it.name == cached) {
                continue;
            }
            contents.complete.insert(journal);
            let mut ends = RingEnds {
                journal,
                positions: header.starts,
                file_size: entry.size,
            };
            for ring in Ring::ALL {
                let file = match files.open(&folder.join(ring.file_name(shard))) {
                    Err(error) if error.kind() == ErrorKind::NotFound => continue,
                    opened => opened?,
                };
                let mut scan = FrameScan::new(ring, header);
                while let Some((position, size)) = scan.wanted(READ_SIZE) {
                    bytes.resize(size, 0);
                    let read_size = file.read_at(position, &mut bytes)?;
                    scan.add(&bytes[..read_size]);
                }
                ends.positions[ring as usize] = scan.end();
                for (partition, batch) in scan.finish() {
                    let set = FrameSet { partition, journal };
                    contents.batches.entry(set).or_default().push(batch);
                }
            }
            if ends.is_outdated_by(&recorded) {
                contents.outdated.push(path);
            }
        }
        Ok(contents)
    }

    /// Reads the journals beside a partition's directory. A copy of one has none.
    pub fn beside(files: &dyn Files, partition: &Path) -> JournalContents {
        let above = partition.parent().unwrap_or(partition);
        JournalContents::read(files, above).unwrap_or_default()
    }

    /// Returns the batches that continue the partition in `directory`, whose segments end at `end`.
    pub fn continuing(
        &self,
        files: &dyn Files,
        directory: &Path,
        end: Offset,
    ) -> Vec<(BatchHeader, Bytes)> {
        continuing_batches(self.linked(files, directory), end)
    }

    /// Returns all batches of the partition in `directory`, including torn ones.
    pub(super) fn linked(&self, files: &dyn Files, directory: &Path) -> Vec<Bytes> {
        let saved = read_small_file(files, &directory.join(UNREPLAYED_FILE));
        let mut batches = split_batches(saved.unwrap_or_default().into());
        if let Some(partition) = identify(files, directory) {
            let journals = match read_link(files, directory) {
                Some(link) => link
                    .needed()
                    .into_iter()
                    .chain([JournalId::UNLINKED])
                    .collect(),
                None => self.complete.clone(),
            };
            for journal in journals {
                let found = self.batches.get(&FrameSet { partition, journal });
                batches.extend(found.into_iter().flatten().cloned());
            }
        }
        batches
    }

    /// Returns the journal that the partition in `directory` needs, if it is not among these.
    pub fn missing(&self, files: &dyn Files, directory: &Path) -> Option<JournalId> {
        let set = FrameSet {
            journal: read_link(files, directory)?.needed()?,
            partition: identify(files, directory)?,
        };
        let is_known = self.complete.contains(&set.journal)
            || self.complete.contains(&JournalId::UNLINKED)
            || self.batches.contains_key(&set)
            || RetiredJournal::rule_out(self.retired.iter(), set)
            || files.open(&directory.join(UNREPLAYED_FILE)).is_ok();
        (!is_known).then_some(set.journal)
    }
}

/// Returns where a log directory has its journals.
fn ring_folder(files: &dyn Files, log_directory: &Path) -> PathBuf {
    let bytes = read_small_file(files, &log_directory.join("meta.properties")).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    journal_folder(&text)
        .map_or(log_directory, Path::new)
        .to_owned()
}

/// Returns `None` if the log's newest checkpoint may be lost.
fn read_link(files: &dyn Files, directory: &Path) -> Option<JournalLink> {
    let bytes = read_small_file(files, &directory.join(CHECKPOINT_FILE)).ok()?;
    let found = FoundCheckpoints::of(&bytes);
    (found.newest.is_some() && !found.has_corrupt_slot).then_some(found.link)
}

fn identify(files: &dyn Files, directory: &Path) -> Option<TopicIdPartition> {
    let name = parse_directory_name(directory.file_name()?.to_str()?)?;
    let text = read_small_file(files, &directory.join(PARTITION_METADATA)).ok()?;
    Some(TopicIdPartition {
        topic_id: decode_partition_metadata(&String::from_utf8_lossy(&text)).ok()?,
        partition: name.partition,
    })
}
