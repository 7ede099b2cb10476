//! The batches that a broker left in its journals, and that its next startup appends to the logs.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Result};
use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::files::{Files, read_small_file};
use super::report::parse_directory_name;
use crate::batch::BatchHeader;
use crate::log::PARTITION_METADATA;
use crate::log_state::decode_partition_metadata;
use crate::log_state::journal::{
    FrameScan, JOURNAL_HEADER_SIZE, JournalHeader, Ring, UNREPLAYED_FILE, journal_shard,
    order_batches, split_batches,
};
use crate::types::{Offset, TopicIdPartition};

const READ_SIZE: usize = 1 << 20;

/// The journals of one log directory.
#[derive(Default)]
pub(crate) struct JournalContents {
    batches: BTreeMap<TopicIdPartition, Vec<Bytes>>,
    /// Journals without a valid header, which prevent startup.
    pub(crate) corrupt: Vec<PathBuf>,
}

impl JournalContents {
    pub(crate) fn read(files: &dyn Files, log_directory: &Path) -> Result<JournalContents> {
        let mut contents = JournalContents::default();
        let entries = files.list(log_directory)?;
        for shard in entries.iter().filter_map(|it| journal_shard(&it.name)) {
            let path = log_directory.join(Ring::Direct.file_name(shard));
            let mut bytes = vec![0; JOURNAL_HEADER_SIZE];
            files.open(&path)?.read_at(0, &mut bytes)?;
            let Some(header) = JournalHeader::decode(&bytes) else {
                contents.corrupt.push(path);
                continue;
            };
            for ring in Ring::ALL {
                let file = match files.open(&log_directory.join(ring.file_name(shard))) {
                    Err(error) if error.kind() == ErrorKind::NotFound => continue,
                    opened => opened?,
                };
                let mut scan = FrameScan::new(ring, header);
                while let Some((position, size)) = scan.wanted(READ_SIZE) {
                    bytes.resize(size, 0);
                    let read_size = file.read_at(position, &mut bytes)?;
                    scan.add(&bytes[..read_size]);
                }
                for (partition, batch) in scan.finish() {
                    contents.batches.entry(partition).or_default().push(batch);
                }
            }
        }
        Ok(contents)
    }

    /// Reads the journals beside a partition's directory. A copy of one has none.
    pub(crate) fn beside(files: &dyn Files, partition: &Path) -> JournalContents {
        let above = partition.parent().unwrap_or(partition);
        JournalContents::read(files, above).unwrap_or_default()
    }

    /// Returns the batches that continue the partition in `directory`, whose segments end at `end`.
    pub(crate) fn continuing(
        &self,
        files: &dyn Files,
        directory: &Path,
        mut end: Offset,
    ) -> Vec<(BatchHeader, Bytes)> {
        let saved = read_small_file(files, &directory.join(UNREPLAYED_FILE));
        let mut batches = split_batches(saved.unwrap_or_default().into());
        let journaled = identify(files, directory).and_then(|it| self.batches.get(&it));
        batches.extend(journaled.into_iter().flatten().cloned());
        let mut ordered = order_batches(batches, end);
        ordered.retain(|(header, _)| {
            let is_next = header.base_offset == end;
            end = if is_next { header.next_offset() } else { end };
            is_next
        });
        ordered
    }
}

fn identify(files: &dyn Files, directory: &Path) -> Option<TopicIdPartition> {
    let name = parse_directory_name(directory.file_name()?.to_str()?)?;
    let text = read_small_file(files, &directory.join(PARTITION_METADATA)).ok()?;
    Some(TopicIdPartition {
        topic_id: decode_partition_metadata(&String::from_utf8_lossy(&text)).ok()?,
        partition: name.partition,
    })
}
