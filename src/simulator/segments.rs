//! Reads replicas directly from a simulated disk.

use std::collections::BTreeMap;
use std::io::{ErrorKind, Result};
use std::path::{Path, PathBuf};

use ringlog_io::DirEntry;
use ringlog_io::sim::{MachineId, Simulation};
use ringlog_protocol::batch::{BatchIter, BatchView, ControlRecord, CrcCheck, RecordIter};
use ringlog_protocol::types::Offset;
use ringlog_storage::inspect::{Files, JournalContents, ReadAt};

/// A record's key or value.
type Field<'a> = Option<&'a [u8]>;

pub(super) struct Segment {
    pub(super) path: PathBuf,
    pub(super) base_offset: Offset,
    bytes: Vec<u8>,
}

impl Segment {
    /// The valid batches.
    pub(super) fn batches(&self) -> impl Iterator<Item = BatchView<'_>> {
        BatchIter::new(&self.bytes, CrcCheck::Verify)
    }

    fn end_offset(&self) -> Offset {
        let last = self.batches().last();
        last.map_or(self.base_offset, |batch| batch.header().next_offset())
    }
}

/// The segments of one replica, oldest first.
pub(super) struct Replica {
    pub(super) segments: Vec<Segment>,
}

impl Replica {
    /// Reads at most the `count_max` newest segments.
    pub(super) fn read(
        sim: &Simulation,
        machine: MachineId,
        directory: &Path,
        count_max: usize,
    ) -> Replica {
        let names = sim.files(machine, directory);
        let segments = names.iter().rev().filter_map(|name| {
            let base_offset = name.strip_suffix(".log")?.parse().ok()?;
            let path = directory.join(name);
            let bytes = sim.file_contents(machine, &path)?;
            Some(Segment {
                path,
                base_offset,
                bytes,
            })
        });
        let mut segments: Vec<_> = segments.take(count_max).collect();
        segments.reverse();
        Replica { segments }
    }

    /// Adds the batches that continue the replica in its node's journals, as one more segment.
    pub(super) fn with_journal(
        mut self,
        sim: &Simulation,
        machine: MachineId,
        directory: &Path,
    ) -> Replica {
        let (files, base_offset) = (SimFiles { sim, machine }, self.end_offset());
        let batches =
            JournalContents::beside(&files, directory).continuing(&files, directory, base_offset);
        if !batches.is_empty() {
            let batches: Vec<_> = batches.into_iter().map(|(_, bytes)| bytes).collect();
            self.segments.push(Segment {
                path: directory.to_owned(),
                base_offset,
                bytes: batches.concat(),
            });
        }
        self
    }

    pub(super) fn start_offset(&self) -> Offset {
        self.segments.first().map_or(0, |first| first.base_offset)
    }

    pub(super) fn end_offset(&self) -> Offset {
        self.segments.last().map_or(0, Segment::end_offset)
    }

    /// The batches that end at or after an offset.
    pub(super) fn batches_from(&self, start: Offset) -> Vec<&[u8]> {
        let batches = self.segments.iter().flat_map(Segment::batches);
        let batches = batches.filter(|batch| batch.header().last_offset() >= start);
        batches.map(|batch| batch.bytes()).collect()
    }

    /// The offset and value of each key's latest record, without aborted and open transactions.
    pub(super) fn latest_values(&self) -> BTreeMap<Field<'_>, (Offset, Field<'_>)> {
        let mut committed = Vec::new();
        let mut open: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for batch in self.segments.iter().flat_map(Segment::batches) {
            let header = batch.header();
            for record in RecordIter::new(header, batch.payload()).flatten() {
                if header.is_control() {
                    let ended = open.remove(&header.producer_id).unwrap_or_default();
                    if let Ok(ControlRecord::EndTransaction {
                        is_commit: true, ..
                    }) = ControlRecord::parse(&record)
                    {
                        committed.extend(ended);
                    }
                } else if header.is_transactional() {
                    open.entry(header.producer_id).or_default().push(record);
                } else {
                    committed.push(record);
                }
            }
        }
        committed.sort_by_key(|record| record.offset);
        let values = committed.iter().map(|it| (it.key, (it.offset, it.value)));
        values.collect()
    }
}

struct SimFiles<'a> {
    sim: &'a Simulation,
    machine: MachineId,
}

impl Files for SimFiles<'_> {
    fn list(&self, directory: &Path) -> Result<Vec<DirEntry>> {
        let names = self.sim.files(self.machine, directory).into_iter();
        Ok(names
            .map(|name| DirEntry {
                name,
                is_dir: false,
                size: 0,
            })
            .collect())
    }

    fn open(&self, path: &Path) -> Result<Box<dyn ReadAt>> {
        let contents = self.sim.file_contents(self.machine, path);
        Ok(Box::new(Contents(contents.ok_or(ErrorKind::NotFound)?)))
    }
}

struct Contents(Vec<u8>);

impl ReadAt for Contents {
    fn size(&self) -> u64 {
        self.0.len() as u64
    }

    fn read_at(&self, position: u64, buffer: &mut [u8]) -> Result<usize> {
        let rest = self.0.get(position as usize..).unwrap_or_default();
        let size = rest.len().min(buffer.len());
        buffer[..size].copy_from_slice(&rest[..size]);
        Ok(size)
    }
}
