//! Injects disk corruption: bit rot, and completed writes that are lost or misdirected. It affects
//! only batches in segments; `small_files` covers the other files.
//!
//! # Non-obvious
//! - A misdirected write stays within its own file. In another partition's file, it could be a
//!   batch that fits in every respect, which no reader could detect (docs/testing.md).

use std::ops::Range;
use std::path::{Path, PathBuf};

use ringlog_io::WRITE_UNIT;
use ringlog_io::sim::{MachineId, Random, Simulation};
use ringlog_log_state::decode_partition_metadata;
use ringlog_protocol::batch::{BatchIter, CrcCheck};
use ringlog_protocol::types::{Offset, PartitionIndex, TopicId};
use ringlog_storage::log::end_of_nonzero;

use super::checker::{Corruption, Lifecycle};
use super::ledger::Ledger;
use super::swarm::Fault;
use super::tally::State;

const UNIT: u64 = WRITE_UNIT as u64;

const SEGMENT_SUFFIX: &str = ".log";
pub(super) const PARTITION_METADATA: &str = "partition.metadata";

/// One whole batch of a segment.
struct Placed {
    bytes: Range<u64>,
    offsets: Range<Offset>,
}

/// A segment of a partition that clients know of.
struct Found {
    topic_id: TopicId,
    partition: PartitionIndex,
    /// The directory of the log.
    log: PathBuf,
    file: PathBuf,
    contents: Vec<u8>,
    batches: Vec<Placed>,
    /// The base offset of the next segment that has a batch. An empty one proves nothing, because
    /// it is created when the earlier batches are appended, and those may never reach the disk.
    next_segment: Option<Offset>,
}

/// Corrupts the data of a random partition, if it has any on disk.
pub(super) fn strike(
    (sim, machine): (&Simulation, MachineId),
    ledger: &Ledger,
    random: &mut Random,
    fault: Fault,
) {
    let Some(found) = find(sim, machine, ledger, random) else {
        return;
    };
    // Choose among the newest batches half of the time.
    let count = found.batches.len() as u64;
    let index = if random.coin() {
        count - 1 - random.below(count.min(3))
    } else {
        random.below(count)
    };
    let batch = &found.batches[index as usize];
    let hit = match fault {
        Fault::BitRot => {
            let position = random.between(batch.bytes.start, batch.bytes.end - 1);
            let is_done = sim.corrupt(machine, &found.file, position);
            is_done.then_some(position..position + 1)
        }
        Fault::LostWrite => found.lose(sim, machine, batch, random),
        // Among equal batches it can form a valid one (docs/limitations.md).
        _ if ledger.scenario.regular.is_some() => None,
        _ => found.misdirect(sim, machine, batch, random),
    };
    if let Some(hit) = hit {
        found.tell((sim, machine), ledger, fault, &hit);
    }
}

/// Flips bits in the last record of a scenario's only segment.
#[cfg(test)]
pub(super) fn corrupt_last_batch((sim, machine): (&Simulation, MachineId), ledger: &Ledger) {
    let found = find(sim, machine, ledger, &mut sim.random("damages")).expect("a batch on disk");
    let position = found.batches[found.batches.len() - 1].bytes.end - 1;
    assert!(sim.corrupt(machine, &found.file, position));
    let hit = position..position + 1;
    found.tell((sim, machine), ledger, Fault::BitRot, &hit);
}

impl Found {
    /// Draws the unit in which a batch begins or a later one, and the number of its bytes that an
    /// earlier write had stored, which end at a batch boundary.
    fn draw_unit(&self, batch: &Placed, random: &mut Random) -> (u64, usize) {
        let (first, last) = (batch.bytes.start / UNIT, (batch.bytes.end - 1) / UNIT);
        let unit = random.between(first, last);
        let is_border = unit == first && random.coin();
        let kept_size = if is_border {
            batch.bytes.start % UNIT
        } else {
            0
        };
        (unit, kept_size as usize)
    }

    fn lose(
        &self,
        sim: &Simulation,
        machine: MachineId,
        batch: &Placed,
        random: &mut Random,
    ) -> Option<Range<u64>> {
        let (unit, kept_size) = self.draw_unit(batch, random);
        let is_done = sim.lose_write(machine, &self.file, unit, kept_size, &[0; WRITE_UNIT]);
        is_done.then_some(unit * UNIT + kept_size as u64..(unit + 1) * UNIT)
    }

    fn misdirect(
        &self,
        sim: &Simulation,
        machine: MachineId,
        batch: &Placed,
        random: &mut Random,
    ) -> Option<Range<u64>> {
        let unit_count = (self.contents.len() as u64).div_ceil(UNIT);
        let (from, kept_size) = self.draw_unit(batch, random);
        let to = random.below(unit_count);
        let units = (from, to);
        let is_done = to != from
            && sim.misdirect_write(machine, &self.file, units, kept_size, &[0; WRITE_UNIT]);
        let start = (from * UNIT + kept_size as u64).min(to * UNIT);
        is_done.then_some(start..(from.max(to) + 1) * UNIT)
    }

    /// Reports the affected range to the checker.
    fn tell(
        &self,
        (sim, machine): (&Simulation, MachineId),
        ledger: &Ledger,
        fault: Fault,
        hit: &Range<u64>,
    ) {
        let mut touched = self.batches.iter().filter(|b| b.bytes.end > hit.start);
        let Some(first) = touched.next().filter(|b| b.bytes.start < hit.end) else {
            return;
        };
        let after = sim.file_contents(machine, &self.file).unwrap_or_default();
        let silent_from = self.silent_from(&after);
        let is_newest = self.next_segment.is_none();
        let damage = Corruption {
            unreadable: first.offsets.start..self.next_segment.unwrap_or(Offset::MAX),
            silent_from,
            is_newest,
        };
        logging::debug!(?fault, file = %self.file.display(), ?hit, ?damage, "damaged");
        ledger.corrupted(&self.log, (self.topic_id, self.partition), damage);
        ledger.reached(match (fault, is_newest) {
            (Fault::BitRot, false) => State::RotInSealed,
            (Fault::BitRot, true) => State::RotInRecent,
            (Fault::LostWrite, false) => State::LostInSealed,
            (Fault::LostWrite, true) => State::LostInRecent,
            (_, false) => State::MisdirectedInSealed,
            (_, true) => State::MisdirectedInRecent,
        });
    }

    /// Returns the first offset from which the segment, now containing `after`, has no data left.
    fn silent_from(&self, after: &[u8]) -> Offset {
        let (known_end, next_offset) = self
            .batches
            .last()
            .map_or((0, 0), |last| (last.bytes.end as usize, last.offsets.end));
        // The broker writes, zeroes and truncates after the segment's end, so a misdirected write
        // there is no lasting evidence.
        let end = end_of_nonzero(&after[..after.len().min(known_end)]) as u64;
        let mut gone = self.batches.iter().filter(|b| b.bytes.start >= end);
        // Earlier corruption may hide batches after the known ones.
        let rest = |contents: &[u8]| end_of_nonzero(&contents[contents.len().min(known_end)..]);
        let is_rest_gone = rest(&self.contents) > 0 && rest(after) == 0;
        match gone.next() {
            Some(first) => first.offsets.start,
            None if is_rest_gone => next_offset,
            None => Offset::MAX,
        }
    }
}

fn find(
    sim: &Simulation,
    machine: MachineId,
    ledger: &Ledger,
    random: &mut Random,
) -> Option<Found> {
    let (topic_id, partition, log) = draw_log(sim, machine, ledger, random)?;
    let names = sim.files(machine, &log);
    let base_offset = |name: &String| name.strip_suffix(SEGMENT_SUFFIX)?.parse::<Offset>().ok();
    let segments: Vec<Offset> = names.iter().filter_map(base_offset).collect();
    if segments.is_empty() {
        return None;
    }
    let index = random.below(segments.len() as u64) as usize;
    let path = |segment: Offset| log.join(format!("{segment:020}{SEGMENT_SUFFIX}"));
    let contents = |segment| sim.file_contents(machine, &path(segment));
    let has_batch =
        |&segment: &Offset| contents(segment).is_some_and(|c| !place(&c, segment).is_empty());
    let next_segment = segments[index + 1..].iter().copied().find(has_batch);
    let (file, contents) = (path(segments[index]), contents(segments[index])?);
    let batches = place(&contents, segments[index]);
    (!batches.is_empty()).then_some(Found {
        topic_id,
        partition,
        file,
        contents,
        batches,
        next_segment,
        log,
    })
}

/// Draws a partition of an existing topic, with the path of its log.
pub(super) fn draw_log(
    sim: &Simulation,
    machine: MachineId,
    ledger: &Ledger,
    random: &mut Random,
) -> Option<(TopicId, PartitionIndex, PathBuf)> {
    let topics = ledger.topics.borrow();
    let alive: Vec<_> = topics
        .iter()
        .filter(|(_, topic)| topic.lifecycle == Lifecycle::Alive && topic.partition_count > 0)
        .collect();
    if alive.is_empty() {
        return None;
    }
    let (topic_id, topic) = alive[random.below(alive.len() as u64) as usize];
    let partition = random.below(topic.partition_count as u64) as PartitionIndex;
    let name = format!("{}-{partition}", topic.name);
    let directories = &ledger.scenario.config.log_dirs;
    let mut logs = directories.iter().map(|directory| directory.join(&name));
    let log = logs.find(|log| is_of(sim, machine, log, topic_id))?;
    Some((topic_id, partition, log))
}

/// Returns whether a directory belongs to this topic, and not to an earlier one of the same name.
pub(super) fn is_of(sim: &Simulation, machine: MachineId, log: &Path, topic_id: TopicId) -> bool {
    let metadata = sim.file_contents(machine, &log.join(PARTITION_METADATA));
    let text = metadata.and_then(|bytes| String::from_utf8(bytes).ok());
    text.is_some_and(|text| decode_partition_metadata(&text).is_ok_and(|id| id == topic_id))
}

/// Returns the whole batches at the start of the segment at `base_offset`. Their offsets are
/// counted, because the stored ones are not covered by the checksum and may be corrupt.
fn place(contents: &[u8], base_offset: Offset) -> Vec<Placed> {
    let mut batches = BatchIter::new(contents, CrcCheck::Verify);
    let mut placed = Vec::new();
    let (mut position, mut offset) = (0, base_offset);
    for batch in &mut batches {
        let end = position + batch.size_in_bytes() as u64;
        let next_offset = offset + Offset::from(batch.last_offset_delta) + 1;
        placed.push(Placed {
            bytes: position..end,
            offsets: offset..next_offset,
        });
        (position, offset) = (end, next_offset);
    }
    placed
}

#[cfg(test)]
mod tests {
    use ringlog_protocol::batch::{BatchBuilder, BatchOptions};

    use super::*;

    /// Three records.
    fn batch(base_offset: Offset) -> Vec<u8> {
        let options = BatchOptions {
            base_offset,
            ..BatchOptions::default()
        };
        let mut builder = BatchBuilder::new(options, 0);
        for _ in 0..3 {
            builder.append(0, None, Some(b"value"), &[]);
        }
        builder.close().to_vec()
    }

    fn segment(base_offset: Offset, contents: Vec<u8>) -> Found {
        Found {
            topic_id: TopicId::ZERO,
            partition: 0,
            log: PathBuf::new(),
            file: PathBuf::new(),
            batches: place(&contents, base_offset),
            contents,
            next_segment: None,
        }
    }

    #[test]
    fn a_batch_whose_offset_has_rotted_is_known_by_those_before_it() {
        // One bit of the second batch's offset, 23, has flipped.
        let contents = [batch(20), batch(23 ^ 64), batch(26)].concat();
        let placed = segment(20, contents).batches;
        let offsets: Vec<_> = placed.into_iter().map(|batch| batch.offsets).collect();
        assert_eq!(offsets, [20..23, 23..26, 26..29]);
    }

    #[test]
    fn what_damage_had_hidden_is_gone_without_a_word_when_zeros_are_left_of_it() {
        let mut contents = [batch(20), batch(23), batch(26)].concat();
        let size = contents.len() / 3;
        contents[2 * size - 1] ^= 1;
        let lost_from = |position: usize| {
            let mut after = contents.clone();
            after[position..].fill(0);
            segment(20, contents.clone()).silent_from(&after)
        };
        assert_eq!(lost_from(size), 23);
        assert_eq!(lost_from(0), 20);
        assert_eq!(lost_from(2 * size), Offset::MAX, "the damaged one is there");
    }
}
