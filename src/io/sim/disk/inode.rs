//! A file's contents, with the device's volatile cache tracked separately from the durable data.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;

use super::super::faults::FaultCounts;
use super::super::random::Random;
use super::Survival;
use super::units::Units;
use super::zeros::{self, ZEROS};
use crate::{SECTOR_SIZE, WRITE_UNIT};

/// Bytes of a write unit, as they are kept here.
pub(super) const UNIT: u64 = WRITE_UNIT as u64;

/// Versions of one unit that the device's cache keeps. Beyond that, the oldest becomes durable.
const CACHED_VERSION_COUNT_MAX: usize = 8;

/// On a disk that tears units, a power cut tears one unflushed unit in this many.
const TORN_EVERY: u64 = 4;

/// The version of a unit that a failed flush discarded. No later flush makes it durable.
const LOST: u64 = u64::MAX;

/// The write that brought a new unit has not completed.
const INCOMPLETE: u64 = u64::MAX;

/// The contents of one unit.
struct Unit {
    /// On the medium: survives anything. Zeros at its end may be left out.
    durable: Bytes,
    /// In the device's cache, oldest first, each with when it landed. A power cut may leave any.
    cached: Vec<(u64, Bytes)>,
    /// `None`: the block is mapped in the inode on the medium. Otherwise when the write that first
    /// filled it completed: only a sync of this very file maps it.
    new_since: Option<u64>,
}

impl Unit {
    fn contents(&self) -> &Bytes {
        self.cached
            .last()
            .map_or(&self.durable, |(_, contents)| contents)
    }

    /// Makes the versions durable that had landed by `sequence`.
    fn flush(&mut self, sequence: u64) {
        let flushed = self
            .cached
            .iter()
            .rposition(|(landed, _)| *landed <= sequence);
        if let Some(index) = flushed {
            self.durable = self
                .cached
                .drain(..=index)
                .next_back()
                .expect("not empty")
                .1;
        }
    }

    /// Takes each sector of the newest cached version from any version that may be on the medium.
    fn tear(&mut self, random: &mut Random) {
        let Some(((_, newest), older)) = self.cached.split_last_mut() else {
            return;
        };
        let older = older.iter().filter(|(landed, _)| *landed != LOST);
        let versions = older.map(|(_, it)| it).chain([&self.durable, &*newest]);
        let versions: Vec<_> = versions.map(|it| whole(it)).collect();
        let mut torn = Vec::with_capacity(WRITE_UNIT);
        for at in (0..WRITE_UNIT).step_by(SECTOR_SIZE) {
            let version = &versions[random.below(versions.len() as u64) as usize];
            torn.extend_from_slice(&version[at..at + SECTOR_SIZE]);
        }
        *newest = torn.into();
    }

    fn survive(&mut self, random: &mut Random, survival: Survival, counts: &mut FaultCounts) {
        if self.cached.is_empty() {
            return;
        }
        let cached = std::mem::take(&mut self.cached);
        let newest = cached.len() - 1;
        if survival.keeps(random) {
            let index = if random.coin() {
                newest
            } else {
                random.below(newest as u64 + 1) as usize
            };
            let (landed, contents) = &cached[index];
            if *landed != LOST {
                self.durable = contents.clone();
                counts.lost_units += u64::from(index != newest);
                return;
            }
        }
        counts.lost_units += 1;
    }
}

/// A unit's contents with the zeros at their end.
fn whole(contents: &[u8]) -> Vec<u8> {
    [contents, &ZEROS[contents.len()..WRITE_UNIT]].concat()
}

/// A write that was submitted and has not completed. Its units land one by one, seen by reads and
/// power cuts in between; [`Inode::land_some`] draws whichwhen the file is next observed.
pub(super) struct WriteInFlight {
    pub(super) id: u64,
    pub(super) first_unit: u64,
    pub(super) data: Bytes,
    landed: Vec<bool>,
    /// Its process is alive. A killed process's writes may overlap those of a live one.
    pub(super) live: bool,
}

impl WriteInFlight {
    pub(super) fn new(id: u64, position: u64, data: Bytes) -> WriteInFlight {
        let unit_count = data.len() / WRITE_UNIT;
        WriteInFlight {
            id,
            first_unit: position / UNIT,
            data,
            landed: vec![false; unit_count],
            live: true,
        }
    }

    pub(super) fn units(&self) -> Range<u64> {
        self.first_unit..self.first_unit + self.landed.len() as u64
    }
}

/// The state that a sync makes durable: the file as it was at submission.
#[derive(Clone, Copy, Debug)]
pub(super) struct SyncPoint {
    pub(super) sequence: u64,
    pub(super) size: u64,
    /// It flushes the whole device, not just this file's blocks.
    pub(super) device_wide: bool,
}

impl SyncPoint {
    /// Returns the sync point for an operation without an open file.
    pub(super) fn of_names(sequence: u64) -> SyncPoint {
        SyncPoint {
            sequence,
            size: 0,
            device_wide: false,
        }
    }
}

/// A file's blocks and metadata.
#[derive(Default)]
pub(super) struct Inode {
    /// Ranges that were handed to sockets.
    pub(super) loans: Vec<super::page_cache::Loan>,
    /// Pages of a shared mapping that were not written back, by unit.
    pub(super) dirty_pages: BTreeMap<u64, Vec<u8>>,
    /// The number of the device that it is on.
    pub(super) device: u64,
    /// When it was written as a whole small file.
    pub(super) made_at: u64,
    size: u64,
    synced_size: u64,
    units: Units<Unit>,
    /// Mapped units beyond an unsynced truncation. They reappear if the truncation is lost.
    truncated_units: BTreeMap<u64, Unit>,
    /// Units that another file has too: a write there takes a new block.
    shared_units: BTreeSet<u64>,
    /// Units with something in the device's cache; may name one twice.
    cached_units: Vec<u64>,
    new_units: Vec<u64>,
    truncation_sequence: u64,
    /// When the sync was submitted that gave `synced_size`.
    size_synced_at: u64,
    pub(super) in_flight: Vec<WriteInFlight>,
    pub(super) locked_by: Option<u64>,
    pub(super) open_count: u32,
    /// Units that are allocated to the file and hold no contents.
    pub(super) allocated_unit_count: u64,
    /// The contents take no new blocks until they have this many units.
    pub(super) reserved_unit_count: u64,
}

impl Inode {
    /// An empty file.
    pub(super) fn on(device: u64) -> Inode {
        Inode {
            device,
            ..Inode::default()
        }
    }

    /// Creates a file whose contents are already durable.
    pub(super) fn durable(contents: &Bytes, device: u64) -> Inode {
        let mut inode = Inode {
            size: contents.len() as u64,
            synced_size: contents.len() as u64,
            ..Inode::on(device)
        };
        for (index, chunk) in contents.chunks(WRITE_UNIT).enumerate() {
            inode.units.insert(
                index as u64,
                Unit {
                    durable: contents.slice_ref(chunk),
                    cached: Vec::new(),
                    new_since: None,
                },
            );
        }
        inode
    }

    pub(super) fn size(&self) -> u64 {
        self.size
    }

    pub(super) fn unit_count(&self) -> u64 {
        self.units.count().max(self.reserved_unit_count) + self.allocated_unit_count
    }

    /// How many of these units would take new blocks.
    pub(super) fn missing_unit_count(&self, units: Range<u64>) -> u64 {
        let unused_count = self.reserved_unit_count.saturating_sub(self.units.count());
        (units.end - units.start - self.units.count_in(units)).saturating_sub(unused_count)
    }

    /// Returns the sync point for a sync submitted now. It does not flush the device if the file
    /// was created more than `age_max` disk changes ago.
    pub(super) fn sync_point(&self, sequence: u64, age_max: Option<u64>) -> SyncPoint {
        let is_too_old = age_max.is_some_and(|most| sequence - self.made_at > most);
        SyncPoint {
            sequence,
            size: self.size,
            device_wide: self.is_clean() && !is_too_old,
        }
    }

    /// Whether nothing was written since the last sync, so that another sync flushes the device.
    fn is_clean(&self) -> bool {
        self.cached_units.is_empty() && !self.has_metadata_to_sync() && self.in_flight.is_empty()
    }

    pub(super) fn has_cached_units(&self) -> bool {
        !self.cached_units.is_empty()
    }

    fn has_metadata_to_sync(&self) -> bool {
        !self.new_units.is_empty() || self.size > self.synced_size
    }

    /// A live write in flight that covers one of these units.
    pub(super) fn overlapping_write(&self, units: &Range<u64>) -> Option<&WriteInFlight> {
        self.in_flight.iter().find(|write| {
            let other = write.units();
            write.live && other.start < units.end && units.start < other.end
        })
    }

    /// Marks all blocks as shared with another file.
    pub(super) fn share(&mut self) {
        self.shared_units = self.units.indexes().collect();
    }

    /// Returns whether all units are written and unshared.
    pub(super) fn has_own_units(&self) -> bool {
        let units = 0..self.size.div_ceil(UNIT);
        self.shared_units.range(units.clone()).next().is_none()
            && self.missing_unit_count(units) == 0
    }

    pub(super) fn land(&mut self, index: u64, contents: Bytes, sequence: u64) {
        if self.shared_units.remove(&index)
            && let Some(shared) = self.units.remove(index)
        {
            // Until the file is synced, a power cut restores the shared block.
            self.truncated_units.entry(index).or_insert(shared);
        }
        // Zeros written ahead take no memory.
        let contents = if !zeros::are_known(&contents) && contents == ZEROS[..WRITE_UNIT] {
            Bytes::from_static(&ZEROS[..WRITE_UNIT])
        } else {
            contents
        };
        let new_units = &mut self.new_units;
        let unit = self.units.get_or_insert_with(index, || {
            new_units.push(index);
            Unit {
                durable: Bytes::new(),
                cached: Vec::new(),
                new_since: Some(INCOMPLETE),
            }
        });
        if unit.cached.is_empty() {
            self.cached_units.push(index);
        }
        unit.cached.push((sequence, contents));
        if unit.cached.len() > CACHED_VERSION_COUNT_MAX {
            let (landed, contents) = unit.cached.remove(0);
            if landed != LOST {
                unit.durable = contents;
            }
        }
    }

    /// Lets units of writes in flight land, each with this probability, and returns how many writes
    /// have now landed in part. `units` limits it to writes that touch those.
    pub(super) fn land_some(
        &mut self,
        units: Range<u64>,
        random: &mut Random,
        probability: f64,
        sequence: u64,
    ) -> u64 {
        let mut torn_count = 0;
        let mut in_flight = std::mem::take(&mut self.in_flight);
        for write in &mut in_flight {
            let covered = write.units();
            if covered.start >= units.end || units.start >= covered.end {
                continue;
            }
            for slot in 0..write.landed.len() {
                if !write.landed[slot] && random.chance(probability) {
                    write.landed[slot] = true;
                    let at = slot * WRITE_UNIT;
                    let contents = write.data.slice(at..at + WRITE_UNIT);
                    self.land(write.first_unit + slot as u64, contents, sequence);
                }
            }
            let landed_count = write.landed.iter().filter(|landed| **landed).count();
            torn_count += u64::from(landed_count > 0 && landed_count < write.landed.len());
        }
        self.in_flight = in_flight;
        torn_count
    }

    /// The write is done: all of it has landed and counts for the size.
    pub(super) fn complete_write(&mut self, id: u64, sequence: u64) {
        let index = self.in_flight.iter().position(|write| write.id == id);
        let write = self
            .in_flight
            .swap_remove(index.expect("a write completes once"));
        for (slot, landed) in write.landed.iter().enumerate() {
            let index = write.first_unit + slot as u64;
            if !landed {
                let at = slot * WRITE_UNIT;
                self.land(index, write.data.slice(at..at + WRITE_UNIT), sequence);
            }
            if let Some(unit) = self.units.get_mut(index)
                && unit.new_since == Some(INCOMPLETE)
            {
                unit.new_since = Some(sequence);
            }
        }
        self.size = self.size.max(write.units().end * UNIT);
    }

    /// Ends a failed write. Units that have landed stay and behave like those of any write: a sync
    /// that begins now makes them durable.
    pub(super) fn abandon_write(&mut self, id: u64, sequence: u64) {
        let Some(index) = self.in_flight.iter().position(|write| write.id == id) else {
            return;
        };
        for index in self.in_flight.swap_remove(index).units() {
            if let Some(unit) = self.units.get_mut(index)
                && unit.new_since == Some(INCOMPLETE)
            {
                unit.new_since = Some(sequence);
            }
        }
    }

    /// Bytes from `position`, fewer at the end of the file.
    pub(super) fn read(&self, position: u64, size: usize) -> Bytes {
        let end = self.size.min(position.saturating_add(size as u64));
        if position >= end {
            return Bytes::new();
        }
        let size = (end - position) as usize;
        let contents = |index| self.units.get(index).map(Unit::contents);
        let (first, from) = (position / UNIT, (position % UNIT) as usize);
        if let Some(unit) = contents(first).filter(|unit| from + size <= unit.len()) {
            return unit.slice(from..from + size);
        }
        let indexes = first..end.div_ceil(UNIT);
        if size <= ZEROS.len() && indexes.clone().filter_map(contents).all(zeros::are_known) {
            return Bytes::from_static(&ZEROS[..size]);
        }
        let mut bytes = Vec::with_capacity(size);
        for index in indexes {
            let from = position.saturating_sub(index * UNIT) as usize;
            let to = (end - index * UNIT).min(UNIT) as usize;
            let filled = bytes.len() + to - from;
            let kept = contents(index).and_then(|unit| unit.get(from..to.min(unit.len())));
            bytes.extend_from_slice(kept.unwrap_or_default());
            bytes.resize(filled, 0);
        }
        bytes.into()
    }

    /// Truncates or extends the file. The bytes between the new end and the end of its unit become
    /// zeros.
    pub(super) fn set_size(&mut self, size: u64, sequence: u64) {
        let kept_units = size.div_ceil(UNIT);
        let edge = size.min(self.size);
        if !edge.is_multiple_of(UNIT)
            && let Some(unit) = self.units.get(edge / UNIT)
        {
            let mut contents = whole(unit.contents());
            contents[(edge % UNIT) as usize..].fill(0);
            self.land(edge / UNIT, contents.into(), sequence);
        }
        if size < self.size {
            for (index, unit) in self.units.split_off(kept_units) {
                if unit.new_since.is_none() {
                    self.truncated_units.entry(index).or_insert(unit);
                }
            }
            self.cached_units.retain(|index| *index < kept_units);
            self.new_units.retain(|index| *index < kept_units);
            self.truncation_sequence = sequence;
        }
        self.size = size;
    }

    /// Grows the file if it is smaller, and leaves its units as they are.
    pub(super) fn extend(&mut self, size: u64) {
        self.size = self.size.max(size);
    }

    /// Makes the data durable that had landed by `sequence`.
    pub(super) fn flush_data(&mut self, sequence: u64) {
        self.flush_units(&(0..u64::MAX), sequence);
    }

    /// Completes an `RWF_DSYNC` write. Other units stay cached or unmapped.
    pub(super) fn sync_units(&mut self, range: &Range<u64>, point: SyncPoint) {
        self.flush_units(range, point.sequence);
        if self.new_units.iter().any(|it| range.contains(it)) {
            let others: Vec<_> = self
                .new_units
                .extract_if(.., |it| !range.contains(it))
                .collect();
            self.sync_metadata(point, false);
            self.new_units.extend(others);
        }
    }

    fn flush_units(&mut self, range: &Range<u64>, sequence: u64) {
        let units = &mut self.units;
        self.cached_units.retain(|index| {
            let Some(unit) = units.get_mut(*index) else {
                return false;
            };
            if range.contains(index) {
                unit.flush(sequence);
            }
            !unit.cached.is_empty()
        });
    }

    /// A flush failed: the device dropped a part of its cache and does not know which. Reads still
    /// see it.
    pub(super) fn lose_cached(&mut self, random: &mut Random) {
        for index in &self.cached_units {
            if let Some(unit) = self.units.get_mut(*index) {
                for (landed, _) in &mut unit.cached {
                    if random.coin() {
                        *landed = LOST;
                    }
                }
            }
        }
    }

    /// Makes size and extents durable as they were at the sync's submission. With `all` unset
    /// (fdatasync) only if reading the data needs it: a truncation alone does not become durable.
    pub(super) fn sync_metadata(&mut self, point: SyncPoint, all: bool) {
        let cut_since = self.truncation_sequence > point.sequence;
        if cut_since || !(all || self.has_metadata_to_sync()) {
            return;
        }
        let units = &mut self.units;
        self.new_units.retain(|index| {
            let Some(unit) = units.get_mut(*index) else {
                return false;
            };
            let is_synced = unit
                .new_since
                .is_none_or(|completed| completed <= point.sequence);
            if is_synced {
                unit.new_since = None;
            }
            !is_synced
        });
        self.truncated_units.clear();
        // Syncs may complete out of order.
        if point.sequence >= self.size_synced_at {
            self.size_synced_at = point.sequence;
            self.synced_size = point.size;
        }
    }

    /// Simulates a power loss, after which only the data on the medium remains.
    pub(super) fn power_cut(
        &mut self,
        random: &mut Random,
        survival: Survival,
        counts: &mut FaultCounts,
        tears: &mut Option<Random>,
    ) {
        self.write_back(|_| random.coin());
        self.dirty_pages.clear();
        self.in_flight.clear();
        self.locked_by = None;
        self.open_count = 0;
        for unit in self
            .units
            .values_mut()
            .chain(self.truncated_units.values_mut())
        {
            if let Some(tears) = tears
                && !unit.cached.is_empty()
                && tears.below(TORN_EVERY) == 0
            {
                unit.tear(tears);
            }
            unit.survive(random, survival, counts);
        }
        self.metadata_survives(random, survival, counts);
        for unit in self.units.values_mut() {
            unit.new_since = None;
        }
        self.truncated_units.clear();
        self.cached_units.clear();
        self.new_units.clear();
        let unit_count = self.size.div_ceil(UNIT);
        drop(self.units.split_off(unit_count));
        self.synced_size = self.size;
    }

    fn metadata_survives(
        &mut self,
        random: &mut Random,
        survival: Survival,
        counts: &mut FaultCounts,
    ) {
        let is_synced = self.new_units.is_empty()
            && self.truncated_units.is_empty()
            && self.size == self.synced_size;
        if is_synced || survival.keeps(random) {
            return;
        }
        counts.lost_inodes += 1;
        let grew_only = self.truncated_units.is_empty() && self.size >= self.synced_size;
        if grew_only && survival.keeps(random) {
            // Some of the extents and of the growth were written back without a sync.
            self.units
                .retain(|unit| unit.new_since.is_none() || random.coin());
            let grown_units = (self.size - self.synced_size).div_ceil(UNIT);
            let grown = random.between(0, grown_units) * UNIT;
            self.size = self.size.min(self.synced_size + grown);
            return;
        }
        self.units.retain(|unit| unit.new_since.is_none());
        for (index, unit) in std::mem::take(&mut self.truncated_units) {
            self.units.insert(index, unit);
        }
        self.size = self.synced_size;
    }

    /// Flips bits of a byte, on the medium and in the cache.
    pub(super) fn corrupt(&mut self, position: u64) -> bool {
        let at = (position % UNIT) as usize;
        self.replace_unit(position / UNIT, |contents| contents[at] ^= 0x5a)
    }

    /// Returns a unit's contents as a read would see them.
    pub(super) fn unit_contents(&self, index: u64) -> Option<Vec<u8>> {
        self.units.get(index).map(|unit| whole(unit.contents()))
    }

    /// Silently changes a unit, on the medium and in the cache. Returns false if it does not exist.
    pub(super) fn replace_unit(&mut self, index: u64, change: impl Fn(&mut [u8])) -> bool {
        let Some(unit) = self.units.get_mut(index) else {
            return false;
        };
        let cached = unit.cached.iter_mut().map(|(_, contents)| contents);
        for contents in cached.chain([&mut unit.durable]) {
            let mut changed = whole(contents);
            change(&mut changed);
            *contents = changed.into();
        }
        true
    }
}
