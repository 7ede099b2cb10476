//! The disk: operations in flight, files, names, locks.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Result;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use nix::libc;

use super::super::ProcessId;
use super::super::faults::{
    DiskFault, FailRule, FaultCounts, FaultPlan, SLOW_DISK_FACTOR, STUCK_DISK_DURATION_MAX,
};
use super::super::random::Random;
use super::Survival;
use super::inode::{Inode, SyncPoint, UNIT, WriteInFlight};
use super::names::{Names, Node, system_error};
use super::operation::{Completion, DiskOperation, DiskOutput};
use crate::{DirEntry, DiskFacts};

/// The writes of a killed process land at most this long after its death, in nanoseconds
/// (measured: 0.4 to 53 ms).
const LATE_WRITE_DELAY_MAX: u64 = 60_000_000;

/// The longest operation in nanoseconds, however slow the disk is made. It is below startup's wait
/// for a killed process's locks. Stuck operations take longer.
const DURATION_MAX: u64 = 1_000_000_000;

/// The suffix of the temporary file that replaces a small file, as on a real machine.
const ASIDE_SUFFIX: &str = ".tmp";

/// The fault plan and fault counters that apply to an operation.
pub(in crate::sim) struct Conditions<'a> {
    pub(in crate::sim) plan: &'a FaultPlan,
    pub(in crate::sim) counts: &'a mut FaultCounts,
}

struct Descriptor {
    inode: u64,
    process: ProcessId,
    path: Arc<Path>,
    writable: bool,
    in_flight_count: u32,
    is_closed: bool,
}

struct Submitted {
    process: ProcessId,
    operation: DiskOperation,
    point: SyncPoint,
    /// If its process was killed, the operation completes no earlier than this.
    not_before: u64,
    is_orphan: bool,
    /// This flush will fail, because the device has dropped cached data.
    is_doomed: bool,
    completion: Completion,
}

/// A machine's disk.
pub(in crate::sim) struct DiskState {
    pub(super) names: Names,
    pub(super) inodes: BTreeMap<u64, Box<Inode>>,
    /// All files with something in the device's cache, and maybe others: syncs look only at these.
    cached: BTreeSet<u64>,
    /// Files that had no name when they were last looked at, and were open.
    unnamed: Vec<u64>,
    descriptors: BTreeMap<u64, Descriptor>,
    submitted: BTreeMap<u64, Box<Submitted>>,
    next_id: u64,
    /// Counts landings, completions and changes. A sync covers those with lower numbers.
    sequence: u64,
    pub(in crate::sim) capacity_size: u64,
    pub(super) used_unit_count: u64,
    /// The bytes of other programs, by device. Such a device has the capacity to itself.
    pub(super) ballast: BTreeMap<u64, u64>,
    power_cut_count: u64,
    /// Each path has its own device. The devices share the capacity and the power supply.
    pub(in crate::sim) mounts: Vec<PathBuf>,
    pub(in crate::sim) fail_rules: Vec<FailRule>,
    pub(in crate::sim) slow_factor: u64,
    /// By device.
    pub(super) limiters: BTreeMap<u64, super::devices::Limiter>,
    pub(in crate::sim) serial_number: Option<String>,
    /// If set, no sync flushes the device, and this function changes the disk's facts to match.
    pub(in crate::sim) syncs_alone: Option<fn(&mut DiskFacts)>,
    /// Syncing a file that was created more than this many disk changes ago does not flush the
    /// device.
    pub(in crate::sim) sync_age_max: Option<u64>,
    /// Nanoseconds that every operation of a kind takes longer.
    pub(in crate::sim) delays: Vec<(DiskFault, u64)>,
    /// Paths whose rename takes the given nanoseconds.
    pub(in crate::sim) stuck_renames: Vec<(PathBuf, u64)>,
    /// Operations below each path hang until the given time.
    pub(in crate::sim) hanging: Vec<(PathBuf, u64)>,
    latency: Random,
    chance: Random,
}

impl DiskState {
    pub(in crate::sim) fn new(seed: u64, machine: u64, capacity_size: u64) -> DiskState {
        DiskState {
            names: Names::new(),
            inodes: BTreeMap::new(),
            cached: BTreeSet::new(),
            unnamed: Vec::new(),
            descriptors: BTreeMap::new(),
            submitted: BTreeMap::new(),
            next_id: 1,
            sequence: 0,
            capacity_size,
            used_unit_count: 0,
            ballast: BTreeMap::new(),
            power_cut_count: 0,
            mounts: Vec::new(),
            fail_rules: Vec::new(),
            slow_factor: 1,
            limiters: BTreeMap::new(),
            serial_number: None,
            syncs_alone: None,
            sync_age_max: None,
            delays: Vec::new(),
            stuck_renames: Vec::new(),
            hanging: Vec::new(),
            latency: Random::stream(seed, "disk latency", machine),
            chance: Random::stream(seed, "disk faults", machine),
        }
    }

    fn new_id(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id - 1
    }

    pub(super) fn tick(&mut self) -> u64 {
        self.sequence += 1;
        self.sequence
    }

    /// Submits an operation. Returns its ID and duration, or the rule that it breaks.
    pub(in crate::sim) fn submit(
        &mut self,
        process: ProcessId,
        operation: DiskOperation,
        completion: Completion,
        conditions: Conditions<'_>,
    ) -> std::result::Result<(u64, u64), String> {
        let id = self.new_id();
        let mut point = SyncPoint::of_names(self.sequence);
        if let Some(descriptor) = operation.descriptor() {
            let descriptor = self
                .descriptors
                .get_mut(&descriptor)
                .expect("open descriptors only");
            descriptor.in_flight_count += 1;
            let inode = self
                .inodes
                .get_mut(&descriptor.inode)
                .expect("open files are kept");
            inode.check_loans(process, &operation)?;
            point = inode.sync_point(self.sequence, self.sync_age_max);
            point.device_wide &= self.syncs_alone.is_none();
            if let DiskOperation::Write { position, data, .. } = &operation {
                let write = WriteInFlight::new(id, *position, data.clone());
                if let Some(other) = inode.overlapping_write(&write.units()) {
                    return Err(format!(
                        "two writes cover the same unit of {}: units {:?} while {:?} is in flight",
                        descriptor.path.display(),
                        write.units(),
                        other.units(),
                    ));
                }
                inode.in_flight.push(write);
            }
        }
        let mut duration = self.latency.latency(operation.usual_latency()) * self.slow_factor;
        if self.chance.chance(conditions.plan.slow_disk) {
            duration *= SLOW_DISK_FACTOR;
            conditions.counts.slow_operations += 1;
        }
        let kind = operation.fault();
        let delays = self.delays.iter().filter(|(of, _)| *of == kind);
        let delay = delays.map(|(_, delay)| delay).sum::<u64>();
        let hang = delay * u64::from(kind == DiskFault::Read);
        duration = (duration + delay).min(DURATION_MAX).max(hang);
        if self.chance.chance(conditions.plan.stuck_disk) {
            let longest = STUCK_DISK_DURATION_MAX.as_nanos() as u64;
            duration = self.chance.between(DURATION_MAX, longest);
            conditions.counts.stuck_operations += 1;
        }
        if let DiskOperation::Rename { from, .. } = &operation
            && let Some((_, stuck)) = self.stuck_renames.iter().find(|(path, _)| path == from)
        {
            duration = *stuck;
            conditions.counts.stuck_operations += 1;
        }
        let submitted = Submitted {
            process,
            operation,
            point,
            not_before: 0,
            is_orphan: false,
            is_doomed: false,
            completion,
        };
        self.submitted.insert(id, Box::new(submitted));
        Ok((id, duration))
    }

    /// When an operation may complete at the earliest; `None` when a power cut discarded it.
    pub(in crate::sim) fn not_before(&self, id: u64) -> Option<u64> {
        let submitted = self.submitted.get(&id)?;
        let mut not_before = submitted.not_before;
        for (below, until) in &self.hanging {
            if self.path_of(&submitted.operation).starts_with(below) {
                not_before = not_before.max(*until);
            }
        }
        Some(not_before)
    }

    /// Performs an operation when it completes. Returns the fault that hit it, if any.
    pub(in crate::sim) fn complete(
        &mut self,
        id: u64,
        mut conditions: Conditions<'_>,
    ) -> Option<DiskFault> {
        let submitted = self
            .submitted
            .remove(&id)
            .expect("an operation completes once");
        // A killed process cannot record a failed flush. That would be a second fault, which the
        // broker does not survive (docs/durability.md).
        let is_drawn = !(submitted.is_orphan && submitted.operation.fault() == DiskFault::Flush);
        let drawn = is_drawn
            .then(|| self.draw_fault(&submitted.operation, &mut conditions))
            .flatten();
        let fault = drawn.or(submitted.is_doomed.then_some(DiskFault::Flush));
        let result = match fault {
            Some(fault) => {
                self.fail(id, &submitted, fault);
                Err(system_error(submitted.operation.error_of_device()))
            }
            None if self.finds_no_room(&submitted.operation, conditions.plan) => {
                Err(system_error(libc::ENOSPC))
            }
            None => self.carry_out(id, &submitted),
        };
        if matches!(submitted.operation, DiskOperation::SyncDir { .. }) {
            let mut cached = self.cached.iter().filter_map(|id| self.inodes.get(id));
            let is_bare = cached.any(|inode| inode.has_cached_units());
            conditions.counts.bare_directory_syncs += u64::from(is_bare);
        }
        if result
            .as_ref()
            .is_err_and(|error| error.raw_os_error() == Some(libc::ENOSPC))
        {
            conditions.counts.no_space += 1;
        }
        if submitted.is_orphan && matches!(submitted.operation, DiskOperation::Write { .. }) {
            conditions.counts.late_writes += 1;
        }
        if let Some(descriptor) = submitted.operation.descriptor() {
            self.descriptors
                .get_mut(&descriptor)
                .expect("kept while used")
                .in_flight_count -= 1;
            self.release_if_done(descriptor);
        } else if submitted.is_orphan {
            // The kernel gives up a dead process's files after its last system call has ended.
            let of_dead = self.descriptors.iter();
            let of_dead = of_dead.filter(|(_, entry)| entry.process == submitted.process);
            let of_dead: Vec<u64> = of_dead.map(|(id, _)| *id).collect();
            of_dead.into_iter().for_each(|id| self.release_if_done(id));
        }
        submitted.completion.complete(result);
        fault
    }

    fn draw_fault(
        &mut self,
        operation: &DiskOperation,
        conditions: &mut Conditions<'_>,
    ) -> Option<DiskFault> {
        let fault = operation.fault();
        let path = operation.path(|descriptor| &self.descriptors[&descriptor].path);
        let ruled = self
            .fail_rules
            .iter_mut()
            .any(|rule| rule.fires(fault, path));
        let (probability, count) = match fault {
            DiskFault::Read => (
                conditions.plan.read_error,
                &mut conditions.counts.read_errors,
            ),
            DiskFault::Write => (
                conditions.plan.write_error,
                &mut conditions.counts.write_errors,
            ),
            DiskFault::Flush => (
                conditions.plan.flush_error,
                &mut conditions.counts.flush_errors,
            ),
            DiskFault::Name => (
                conditions.plan.name_error,
                &mut conditions.counts.name_errors,
            ),
        };
        let is_spared = conditions.plan.spares(path);
        let fires = (self.chance.chance(probability) && !is_spared) || ruled;
        *count += u64::from(fires);
        fires.then_some(fault)
    }

    /// Returns whether creating a file or directory fails for lack of space. As on real file
    /// systems, that does not always happen on a full disk.
    fn finds_no_room(&mut self, operation: &DiskOperation, plan: &FaultPlan) -> bool {
        let is_new = match operation {
            DiskOperation::Open { path, create, .. } => {
                *create && self.names.find_file(path).is_err()
            }
            DiskOperation::CreateDir { .. } => true,
            _ => false,
        };
        let is_full = self.used_unit_count * UNIT >= self.capacity_size;
        is_new && is_full && plan.name_error > 0.0 && self.chance.coin()
    }

    pub(super) fn path_of<'a>(&'a self, operation: &'a DiskOperation) -> &'a Path {
        operation.path(|descriptor| &self.descriptors[&descriptor].path)
    }

    /// Applies the partial effects of a failed operation.
    fn fail(&mut self, id: u64, submitted: &Submitted, fault: DiskFault) {
        match &submitted.operation {
            DiskOperation::Write { descriptor, .. } => {
                let sequence = self.tick();
                let inode = self.descriptors[descriptor].inode;
                self.cached.insert(inode);
                let inode = self.inodes.get_mut(&inode).expect("open files are kept");
                let units = inode.in_flight.iter().find(|write| write.id == id);
                let units = units.expect("a write is in flight").units();
                let before = inode.unit_count();
                inode.land_some(units, &mut self.chance, 0.5, sequence);
                inode.abandon_write(id, sequence);
                self.used_unit_count += inode.unit_count() - before;
            }
            DiskOperation::WriteFile { path, contents } if self.chance.coin() => {
                // Renamed, but the directory's sync failed.
                let _ = self.write_file(path, contents.clone());
            }
            DiskOperation::RemoveDirAll { path } => {
                let (sequence, removed) = (self.tick(), self.chance.below(4));
                let _ = self.names.remove_dir_all(path, sequence, removed);
                self.collect_unnamed();
            }
            _ if fault == DiskFault::Flush && !submitted.is_doomed => {
                // All flushes in flight on the device fail, which is more than Linux reports
                // (docs/durability.md). Later ones do not.
                let device = self.device_of(self.path_of(&submitted.operation));
                let flushes = self.submitted.iter().filter(|(_, other)| {
                    other.operation.fault() == DiskFault::Flush
                        && self.device_of(self.path_of(&other.operation)) == device
                });
                let doomed: Vec<u64> = flushes.map(|(id, _)| *id).collect();
                for id in doomed {
                    let other = self.submitted.get_mut(&id);
                    other.expect("it was just seen").is_doomed = true;
                }
                for id in &self.cached {
                    let inode = self.inodes.get_mut(id);
                    if let Some(inode) = inode.filter(|inode| inode.device == device) {
                        inode.lose_cached(&mut self.chance);
                    }
                }
            }
            _ => {}
        }
    }

    fn carry_out(&mut self, id: u64, submitted: &Submitted) -> Result<DiskOutput> {
        let sequence = self.tick();
        match &submitted.operation {
            DiskOperation::Open {
                path,
                write,
                create,
            } => {
                return self.open(submitted, path, *write, *create);
            }
            DiskOperation::CreateDir { path } => self.create_dir(path, sequence)?,
            DiskOperation::CreateDirAll { path } => self.create_dir_all(path, sequence)?,
            DiskOperation::RemoveDir { path } => self.names.remove_dir(path, sequence)?,
            DiskOperation::RemoveDirAll { path } => {
                // A killed process may have done only part of it.
                let count_max = if submitted.is_orphan {
                    self.chance.below(4)
                } else {
                    u64::MAX
                };
                self.names.remove_dir_all(path, sequence, count_max)?;
                self.collect_unnamed();
            }
            DiskOperation::RemoveFile { path } => {
                self.names.remove_file(path, sequence)?;
                self.collect_unnamed();
            }
            DiskOperation::Rename { from, to } => self.names.rename(from, to, sequence)?,
            DiskOperation::SyncDir { path } => {
                let directory = self.names.find_directory(path)?;
                self.names.sync(directory, submitted.point.sequence);
                self.collect_unnamed();
            }
            DiskOperation::ListDir { path } => return self.list_dir(path),
            DiskOperation::ReadFile { path, size_max } => return self.read_file(path, *size_max),
            DiskOperation::WriteFile { path, contents } => {
                self.write_file(path, contents.clone())?;
                if let Some(parent) = path.parent() {
                    let directory = self.names.find_directory(parent)?;
                    self.names.sync(directory, self.sequence);
                }
            }
            DiskOperation::Write { descriptor, .. } => {
                self.complete_write(id, *descriptor, sequence)?;
            }
            DiskOperation::Read {
                descriptor,
                position,
                size,
            } => {
                return Ok(DiskOutput::Data(self.read(*descriptor, *position, *size)));
            }
            DiskOperation::Sync { descriptor, all } => {
                self.sync(self.descriptors[descriptor].inode, submitted.point, *all);
            }
            DiskOperation::SyncUnits { descriptor, units } => {
                self.inode_of(*descriptor)
                    .sync_units(units, submitted.point);
            }
            DiskOperation::SetSize { descriptor, size } => {
                self.cached.insert(self.descriptors[descriptor].inode);
                let inode = self.inode_of(*descriptor);
                let before = inode.unit_count();
                inode.set_size(*size, sequence);
                self.used_unit_count -= before - inode.unit_count();
            }
            DiskOperation::Extend { descriptor, size } => self.inode_of(*descriptor).extend(*size),
        }
        Ok(DiskOutput::Done)
    }

    fn open(
        &mut self,
        submitted: &Submitted,
        path: &Path,
        write: bool,
        create: bool,
    ) -> Result<DiskOutput> {
        let inode = match self.names.find_file(path) {
            Ok(inode) => inode,
            Err(error) if create && error.raw_os_error() == Some(libc::ENOENT) => {
                let inode = self.new_id();
                self.names.set_file(path, inode, self.sequence)?;
                let device = self.device_of(path);
                self.inodes.insert(inode, Box::new(Inode::on(device)));
                inode
            }
            Err(error) => return Err(error),
        };
        let descriptor = self.new_id();
        let entry = self.inodes.get_mut(&inode).expect("named files are kept");
        entry.open_count += 1;
        let opened = DiskOutput::Opened {
            descriptor,
            size: entry.size(),
        };
        self.descriptors.insert(
            descriptor,
            Descriptor {
                inode,
                process: submitted.process,
                path: Arc::from(path),
                writable: write,
                in_flight_count: 0,
                is_closed: false,
            },
        );
        if submitted.is_orphan {
            self.close(descriptor);
        }
        Ok(opened)
    }

    fn complete_write(&mut self, id: u64, descriptor: u64, sequence: u64) -> Result<()> {
        let descriptor = &self.descriptors[&descriptor];
        let used_size = self.used_size(&descriptor.path);
        let inode = self
            .inodes
            .get_mut(&descriptor.inode)
            .expect("open files are kept");
        if !descriptor.writable {
            inode.abandon_write(id, sequence);
            return Err(system_error(libc::EBADF));
        }
        let write = inode.in_flight.iter().find(|write| write.id == id);
        let units = write
            .expect("a write is in flight until it completes")
            .units();
        let new_count = inode.missing_unit_count(units);
        if used_size + new_count * UNIT > self.capacity_size {
            inode.abandon_write(id, sequence);
            return Err(system_error(libc::ENOSPC));
        }
        let before = inode.unit_count();
        self.cached.insert(descriptor.inode);
        inode.complete_write(id, sequence);
        self.used_unit_count += inode.unit_count() - before;
        Ok(())
    }

    fn read(&mut self, descriptor: u64, position: u64, size: usize) -> Bytes {
        let sequence = self.sequence;
        let id = self.descriptors[&descriptor].inode;
        let inode = self.inodes.get_mut(&id).expect("open files are kept");
        if !inode.in_flight.is_empty() {
            self.cached.insert(id);
            let before = inode.unit_count();
            let units = position / UNIT..position.saturating_add(size as u64).div_ceil(UNIT);
            inode.land_some(units, &mut self.chance, 0.3, sequence);
            self.used_unit_count += inode.unit_count() - before;
        }
        inode.read(position, size)
    }

    fn sync(&mut self, inode: u64, point: SyncPoint, all: bool) {
        if point.device_wide {
            let device = self.inodes[&inode].device;
            self.cached.retain(|id| {
                let Some(inode) = self.inodes.get_mut(id) else {
                    return false;
                };
                if inode.device == device {
                    inode.flush_data(point.sequence);
                }
                inode.has_cached_units()
            });
        }
        let inode = self.inodes.get_mut(&inode).expect("open files are kept");
        inode.flush_data(point.sequence);
        inode.sync_metadata(point, all);
    }

    fn list_dir(&self, path: &Path) -> Result<DiskOutput> {
        let entries = self.names.list(path)?.map(|(name, node)| DirEntry {
            name: name.to_owned(),
            is_dir: matches!(node, Node::Directory(_)),
            size: match node {
                Node::File(inode) => self.inodes[&inode].size(),
                Node::Directory(_) => 0,
            },
        });
        Ok(DiskOutput::Entries(entries.collect()))
    }

    fn read_file(&self, path: &Path, size_max: usize) -> Result<DiskOutput> {
        let inode = &self.inodes[&self.names.find_file(path)?];
        if inode.size() > size_max as u64 {
            let message = format!(
                "{} has {} bytes, more than the {size_max} allowed",
                path.display(),
                inode.size()
            );
            return Err(std::io::Error::new(
                std::io::ErrorKind::InvalidData,
                message,
            ));
        }
        Ok(DiskOutput::Data(inode.read(0, size_max)))
    }

    pub(super) fn write_file(&mut self, path: &Path, contents: Bytes) -> Result<()> {
        let mut entry = Inode::durable(&contents, self.device_of(path));
        if self.used_size(path) + entry.unit_count() * UNIT > self.capacity_size {
            return Err(system_error(libc::ENOSPC));
        }
        let inode = self.new_id();
        let sequence = self.tick();
        entry.made_at = sequence;
        self.names.set_file(path, inode, sequence)?;
        self.used_unit_count += entry.unit_count();
        self.inodes.insert(inode, Box::new(entry));
        self.collect_unnamed();
        Ok(())
    }

    /// May leave a partial temporary file, as an interrupted replacement of a small file does.
    fn leave_aside(&mut self, operation: &DiskOperation) {
        if let DiskOperation::WriteFile { path, contents } = operation
            && self.chance.coin()
        {
            let mut aside = path.clone().into_os_string();
            aside.push(ASIDE_SUFFIX);
            let size = self.chance.below(contents.len() as u64 + 1) as usize;
            // On a full disk, or where the directory is gone, nothing is left.
            let _ = self.write_file(Path::new(&aside), contents.slice(..size));
        }
    }

    /// Forgets files that have no name, are not open and cannot reappear after a power cut.
    fn collect_unnamed(&mut self) {
        self.unnamed.extend(self.names.take_unnamed());
        self.unnamed.retain(|id| {
            let Some(inode) = self.inodes.get(id).filter(|_| !self.names.has_name(*id)) else {
                return false;
            };
            if inode.open_count == 0 {
                self.used_unit_count -= inode.unit_count();
                self.inodes.remove(id);
                return false;
            }
            true
        });
    }

    /// Tries to take the flock of a descriptor.
    pub(in crate::sim) fn try_lock(&mut self, descriptor: u64) -> bool {
        let inode = self.descriptors[&descriptor].inode;
        let inode = self.inodes.get_mut(&inode).expect("open files are kept");
        let holder = *inode.locked_by.get_or_insert(descriptor);
        holder == descriptor
    }

    /// A file's size now.
    pub(in crate::sim) fn size_of(&self, descriptor: u64) -> u64 {
        self.inodes[&self.descriptors[&descriptor].inode].size()
    }

    /// Names of a descriptor's file.
    pub(in crate::sim) fn name_count(&self, descriptor: u64) -> usize {
        self.names.count_of(self.descriptors[&descriptor].inode)
    }

    pub(super) fn inode_of(&mut self, descriptor: u64) -> &mut Inode {
        let inode = self.inodes.get_mut(&self.descriptors[&descriptor].inode);
        inode.expect("open files are kept")
    }

    /// The last handle of a descriptor is gone. The file is closed, and its lock released, after
    /// its operations in flight. Unknown descriptors were lost in a power cut.
    pub(in crate::sim) fn close(&mut self, descriptor: u64) {
        if let Some(entry) = self.descriptors.get_mut(&descriptor) {
            entry.is_closed = true;
            self.release_if_done(descriptor);
        }
    }

    fn release_if_done(&mut self, id: u64) {
        let descriptor = &self.descriptors[&id];
        let process = descriptor.process;
        let is_naming = |submitted: &Submitted| {
            let is_of_dead = submitted.is_orphan && submitted.process == process;
            is_of_dead && submitted.operation.descriptor().is_none()
        };
        if !descriptor.is_closed
            || descriptor.in_flight_count > 0
            || self.submitted.values().any(|other| is_naming(other))
        {
            return;
        }
        let inode = self
            .inodes
            .get_mut(&descriptor.inode)
            .expect("open files are kept");
        inode.open_count -= 1;
        if inode.locked_by == Some(id) {
            inode.locked_by = None;
        }
        self.descriptors.remove(&id);
    }

    /// A process was killed: its writes in flight land late, other operations late or never, its
    /// files are closed.
    pub(in crate::sim) fn kill(&mut self, process: ProcessId, now: u64) {
        for (id, submitted) in &mut self.submitted {
            if submitted.process != process || submitted.is_orphan {
                continue;
            }
            submitted.is_orphan = true;
            submitted.not_before = match self.chance.below(4) {
                0 => 0,
                _ => now + self.chance.below(LATE_WRITE_DELAY_MAX),
            };
            if let Some(descriptor) = submitted.operation.descriptor() {
                let inode = self.inodes.get_mut(&self.descriptors[&descriptor].inode);
                let inode = inode.expect("open files are kept");
                inode
                    .in_flight
                    .iter_mut()
                    .filter(|w| w.id == *id)
                    .for_each(|w| w.live = false);
            }
        }
        let chance = &mut self.chance;
        let given_up = self.submitted.extract_if(.., |_, submitted| {
            let is_of_file = submitted.operation.descriptor().is_some();
            submitted.process == process && !is_of_file && chance.coin()
        });
        let given_up: Vec<_> = given_up.map(|(_, submitted)| submitted).collect();
        for submitted in given_up {
            self.leave_aside(&submitted.operation);
        }
        let closed = self
            .descriptors
            .iter()
            .filter(|(_, entry)| entry.process == process);
        let closed: Vec<u64> = closed.map(|(id, _)| *id).collect();
        closed
            .into_iter()
            .for_each(|descriptor| self.close(descriptor));
    }

    /// Simulates a power loss: a random part of the unsynced state survives. The machine's
    /// processes are dead already.
    pub(in crate::sim) fn power_cut(
        &mut self,
        counts: &mut FaultCounts,
        tears: &mut Option<Random>,
        survival: Option<f64>,
    ) {
        self.power_cut_count += 1;
        let survival = survival.map_or_else(|| Survival::draw(&mut self.chance), Survival::Some);
        let (sequence, probability) = (self.tick(), survival.probability());
        for inode in self.inodes.values_mut() {
            let chance = &mut self.chance;
            counts.torn_writes += inode.land_some(0..u64::MAX, chance, probability, sequence);
        }
        let submitted = std::mem::take(&mut self.submitted).into_values();
        let operations = submitted.map(|it| it.operation);
        for operation in operations.filter(|it| it.descriptor().is_none()) {
            if survival.keeps(&mut self.chance) {
                self.begin(operation);
            } else {
                self.leave_aside(&operation);
            }
        }
        self.descriptors.clear();
        counts.lost_names += self.names.power_cut(&mut self.chance, survival);
        for inode in self.inodes.values_mut() {
            inode.power_cut(&mut self.chance, survival, counts, tears);
        }
        self.cached.clear();
        self.used_unit_count = self.inodes.values().map(|inode| inode.unit_count()).sum();
        self.collect_unnamed();
    }

    fn create_dir(&mut self, path: &Path, sequence: u64) -> Result<()> {
        self.names.parent_of(path)?;
        self.create_dir_all(path, sequence)
    }

    fn create_dir_all(&mut self, path: &Path, sequence: u64) -> Result<()> {
        let next_id = &mut self.next_id;
        self.names.create_dir_all(path, sequence, || {
            *next_id += 1;
            *next_id - 1
        })
    }

    /// Applies, without a sync, a name operation that is in flight at a power cut.
    pub(super) fn begin(&mut self, operation: DiskOperation) {
        let sequence = self.tick();
        // An operation that would have failed changes nothing.
        let _ = match &operation {
            DiskOperation::CreateDir { path } => self.create_dir(path, sequence),
            DiskOperation::CreateDirAll { path } => self.create_dir_all(path, sequence),
            DiskOperation::RemoveDir { path } => self.names.remove_dir(path, sequence),
            DiskOperation::RemoveDirAll { path } => {
                self.names.remove_dir_all(path, sequence, u64::MAX)
            }
            DiskOperation::RemoveFile { path } => self.names.remove_file(path, sequence),
            DiskOperation::Rename { from, to } => self.names.rename(from, to, sequence),
            DiskOperation::WriteFile { path, contents } => self.write_file(path, contents.clone()),
            _ => Ok(()),
        };
    }

    /// Returns the used and the total bytes.
    pub(in crate::sim) fn usage(&self, path: &Path) -> (u64, u64) {
        (self.used_size(path), self.capacity_size)
    }

    pub(in crate::sim) fn power_cut_count(&self) -> u64 {
        self.power_cut_count
    }

    pub(in crate::sim) fn inode_number(&self, path: &Path) -> Result<u64> {
        let (Node::File(number) | Node::Directory(number)) = self.names.find(path)?;
        Ok(number)
    }
}
