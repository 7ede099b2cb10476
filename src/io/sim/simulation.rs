//! The interface through which tests control a simulation.

use std::cell::{Cell, RefCell};
use std::future::Future;
use std::io::Write;
use std::net::SocketAddr;
use std::path::Path;
use std::rc::Rc;
use std::time::Duration;

use ringlog_protocol::types::{Monotonic, ShardId};

use super::executor::{Executor, TaskKey};
use super::faults::{DiskFault, FailRule, FaultCounts, FaultPlan};
use super::network::{Network, PortFault};
use super::options::SimOptions;
use super::random::Random;
use super::trace::Step;
use super::world::{Drift, Process, ProcessState, SharedWorld, World};
use super::{Handle, MachineId, ProcessId};
use crate::reactor::Side;
use crate::{DiskFacts, Reactor};

/// Virtual nanoseconds that one poll of a task takes, at most.
const POLL_DURATION_MAX: u64 = 2_048;

/// A shard that has not run for this many virtual nanoseconds has slept. All shards share one
/// clock, so a shorter gap can be the time of the others' tasks.
const SLEEP_MIN: u64 = 100_000;

/// A seeded world of machines, disks, a network and processes on one virtual clock, all on the
/// calling thread.
///
/// A process is some shards, each running `body(reactor)`; it ends when all bodies have returned,
/// and a shard's other tasks end with its body. One [`step`](Simulation::step) polls one task or
/// runs one event (a timer, the end of a disk operation, an arrival); which one is drawn from the
/// seed. When nothing is ready the clock jumps to the next event.
///
/// ```
/// use ringlog_io::sim::{MachineId, SimOptions, Simulation};
///
/// let sim = Simulation::new(SimOptions::with_seed(7));
/// let sum = sim.run(MachineId::FIRST, |reactor| async move {
///     reactor.sleep(std::time::Duration::from_secs(3600)).await;
///     reactor.spawn(async { 1 }).await + 1
/// });
/// assert_eq!(sum, 2);
/// ```
pub struct Simulation {
    world: SharedWorld,
    executor: Rc<Executor>,
    step_count: Cell<u64>,
    /// Ready tasks of paused processes.
    parked: RefCell<Vec<(ProcessId, TaskKey)>>,
}

impl Simulation {
    /// A world with one machine, [`MachineId::FIRST`].
    pub fn new(options: SimOptions) -> Simulation {
        let executor = Rc::new(Executor::new(options.seed));
        let mut world = World::new(options);
        world.add_machine();
        Simulation {
            world: SharedWorld::new(world),
            executor,
            step_count: Cell::new(0),
            parked: RefCell::default(),
        }
    }

    pub fn seed(&self) -> u64 {
        self.world.lock().options.seed
    }

    /// Adds a machine with an empty disk.
    pub fn add_machine(&self) -> MachineId {
        self.world.lock().add_machine()
    }

    /// Returns a random stream for the test itself, independent of the simulation's.
    pub fn random(&self, purpose: &str) -> Random {
        Random::stream(self.seed(), purpose, u64::MAX)
    }

    /// Puts everything below `path` on its own device, with separate flushes and flush errors.
    pub fn mount(&self, machine: MachineId, path: &Path) {
        let mut world = self.world.lock();
        world.machine(machine).disk.mounts.push(path.to_owned());
    }

    /// Starts a process: `body` is called once for each shard, at once, and its futures run with
    /// the next steps.
    pub fn start<F: Future<Output = ()> + 'static>(
        &self,
        machine: MachineId,
        shard_count: usize,
        body: impl Fn(Reactor) -> F,
    ) -> ProcessId {
        assert!(shard_count > 0, "a process without a shard does nothing");
        let process = {
            let mut world = self.world.lock();
            world.machine(machine);
            let started_at = world.now;
            world.processes.push(Process {
                machine,
                state: ProcessState::Running,
                running_shard_count: shard_count,
                is_paused: false,
                paused_at: 0,
                paused_ns: 0,
                ran_at: vec![started_at; shard_count],
                wakeup_count: 0,
                started_at,
            });
            ProcessId(world.processes.len() as u32 - 1)
        };
        for shard in 0..shard_count {
            let shard = ShardId(u16::try_from(shard).expect("fewer shards than 65,536"));
            let world = self.world.clone();
            let executor = Rc::clone(&self.executor);
            let handle = Handle::new(world, executor, process, shard, shard_count);
            let future = body(Reactor {
                side: Side::Sim(handle.clone()),
            });
            handle.spawn_body(Box::pin(future));
        }
        process
    }

    /// Runs `body` as a process of one shard until it returns, with everything else that goes on in
    /// the world meanwhile.
    ///
    /// # Panics
    /// As [`Simulation::run_until`], and when the process was killed.
    pub fn run<T: 'static, F: Future<Output = T> + 'static>(
        &self,
        machine: MachineId,
        body: impl FnOnce(Reactor) -> F,
    ) -> T {
        let result = Rc::new(RefCell::new(None));
        let body = RefCell::new(Some(body));
        let process = self.start(machine, 1, |reactor| {
            let future = body.borrow_mut().take().expect("one shard")(reactor);
            let result = Rc::clone(&result);
            async move {
                let value = future.await;
                *result.borrow_mut() = Some(value);
            }
        });
        self.run_until(|sim| !sim.is_running(process));
        let value = result.borrow_mut().take();
        value.unwrap_or_else(|| panic!("seed {}: the process was killed", self.seed()))
    }

    /// Whether a process neither has ended nor was killed.
    pub fn is_running(&self, process: ProcessId) -> bool {
        self.world.lock().process(process).state == ProcessState::Running
    }

    /// Whether a process has ended by itself.
    pub fn has_finished(&self, process: ProcessId) -> bool {
        self.world.lock().process(process).state == ProcessState::Finished
    }

    /// Runs one task poll or event. Returns false if nothing is left to do, now or later.
    pub fn step(&self) -> bool {
        self.step_within(u64::MAX)
    }

    /// Does at most this many steps, fewer when there is nothing more to do; returns how many.
    pub fn run_steps(&self, count: u64) -> u64 {
        (0..count).take_while(|_| self.step()).count() as u64
    }

    /// Lets this much virtual time pass.
    pub fn run_for(&self, duration: Duration) {
        let end = self.world.lock().now + nanos(duration);
        while self.world.lock().now < end && self.step_within(end) {}
        let mut world = self.world.lock();
        world.now = world.now.max(end);
    }

    /// Steps until a condition holds.
    ///
    /// # Panics
    /// Names the seed when nothing can happen any more, or after
    /// [`step_count_max`](SimOptions::step_count_max) steps.
    pub fn run_until(&self, mut condition: impl FnMut(&Simulation) -> bool) {
        let step_count_max = self.world.lock().options.step_count_max;
        let last = self.step_count.get() + step_count_max;
        while !condition(self) {
            if !self.step() {
                panic!(
                    "seed {}: deadlock at {} ns after {} steps: {} tasks wait, and nothing is \
                     ready or will happen",
                    self.seed(),
                    self.now().0,
                    self.step_count(),
                    self.executor.task_count(),
                );
            }
            assert!(
                self.step_count.get() < last,
                "seed {}: still waiting after {step_count_max} steps",
                self.seed()
            );
        }
    }

    fn step_within(&self, limit: u64) -> bool {
        let has_ready = self.executor.has_ready();
        let mut world = self.world.lock();
        let is_due = world.is_event_due();
        if !is_due && !has_ready && !world.jump_to_next_event(limit) {
            return false;
        }
        self.step_count.set(self.step_count.get() + 1);
        if !has_ready || (is_due && world.schedule.coin()) {
            world.run_event();
            return true;
        }
        let drawn = world.schedule.next_u64();
        world.now += drawn % POLL_DURATION_MAX;
        drop(world);
        self.poll_one(drawn);
        true
    }

    fn poll_one(&self, drawn: u64) {
        let Some((key, owner)) = self.executor.take_ready(drawn) else {
            return;
        };
        {
            let mut world = self.world.lock();
            if world.process(owner.process).is_paused {
                self.parked.borrow_mut().push((owner.process, key));
                return;
            }
            let busy_until = world.cpus.of(owner.process, owner.shard).busy_until;
            if busy_until > world.now {
                world
                    .events
                    .add_timer(busy_until, self.executor.postpone(key));
                return;
            }
            let (process, shard) = (owner.process.0, owner.shard.0);
            let now = world.now;
            let running = world.process(owner.process);
            let ran_at = std::mem::replace(&mut running.ran_at[owner.shard.index()], now);
            running.wakeup_count += u64::from(now - ran_at >= SLEEP_MIN);
            world.trace.record(
                now,
                Step::Run {
                    process,
                    shard,
                    task: key.slot,
                },
            );
        }
        let on_panic = SeedOnPanic(self);
        // Distinguishes the log lines of different machines. Nothing is evaluated without a log.
        let _span = logging::error_span!(
            "sim",
            at = %format_args!("{:.6}", self.now().0 as f64 / 1e9),
            machine = %self.address_of(owner.process),
        )
        .entered();
        let has_ended = self.executor.poll(key);
        std::mem::forget(on_panic);
        if has_ended && owner.is_body {
            self.end_shard(owner.process, owner.shard);
        }
    }

    fn address_of(&self, process: ProcessId) -> std::net::IpAddr {
        self.world.lock().process(process).machine.address()
    }

    fn end_shard(&self, process: ProcessId, shard: ShardId) {
        self.executor
            .drop_tasks(|owner| owner.process == process && owner.shard == shard);
        let mut world = self.world.lock();
        let now = world.now;
        let entry = world.process(process);
        entry.running_shard_count -= 1;
        if entry.running_shard_count == 0 {
            entry.state = ProcessState::Finished;
            // As with any process, exiting closes its remaining files and connections.
            let machine = entry.machine;
            world.machine(machine).disk.kill(process, now);
            Network::kill(&mut world, process, false);
            drop(world);
            self.executor.let_go(process);
        }
    }

    /// Virtual time since the world began. A process's own clock begins with the process.
    pub fn now(&self) -> Monotonic {
        Monotonic(self.world.lock().now)
    }

    /// Returns the packets that all machines have sent. TCP's acknowledgements are not simulated.
    pub fn packet_count(&self) -> u64 {
        self.world.lock().network.packet_count
    }

    pub fn step_count(&self) -> u64 {
        self.step_count.get()
    }

    /// Returns how often a shard of the process has run after a sleep.
    pub fn wakeup_count(&self, process: ProcessId) -> u64 {
        self.world.lock().process(process).wakeup_count
    }

    /// A hash of all that happened, in order.
    pub fn trace_hash(&self) -> u64 {
        self.world.lock().trace.hash()
    }

    /// All that happened as text, a line each, if [`SimOptions::keep_trace`] is set.
    pub fn trace_text(&self) -> Option<String> {
        self.world.lock().trace.text().map(str::to_owned)
    }

    pub fn fault_counts(&self) -> FaultCounts {
        self.world.lock().counts.clone()
    }
}

/// Fault injection.
impl Simulation {
    /// Replaces the plan of random faults.
    pub fn set_faults(&self, plan: FaultPlan) {
        self.world.lock().plan = plan;
    }

    /// kill -9: the process's futures are dropped where they wait. Disk operations that it had
    /// submitted go on and may end up to 60 ms later; locks that it held on a file go after the
    /// operations on that very descriptor, other locks at once. Its connections end, in order or by
    /// a reset.
    pub fn kill(&self, process: ProcessId) {
        if self.is_running(process) {
            self.end_process(process, false);
            let mut world = self.world.lock();
            world.counts.kills += 1;
            world.record_fault("kill", process.0.into());
        }
    }

    fn end_process(&self, process: ProcessId, is_power_cut: bool) {
        {
            let mut world = self.world.lock();
            let now = world.now;
            let entry = world.process(process);
            entry.state = ProcessState::Killed;
            let machine = entry.machine;
            if !is_power_cut {
                world.machine(machine).disk.kill(process, now);
            }
            Network::kill(&mut world, process, is_power_cut);
        }
        self.executor.drop_tasks(|owner| owner.process == process);
        self.executor.let_go(process);
    }

    /// Stops a process where it is (SIGSTOP, a long pause of its host): its tasks do not run, while
    /// its disk operations and connections go on.
    pub fn pause(&self, process: ProcessId) {
        let mut world = self.world.lock();
        let now = world.now;
        let paused = world.process(process);
        if !std::mem::replace(&mut paused.is_paused, true) {
            paused.paused_at = now;
        }
        world.counts.pauses += 1;
        world.record_fault("pause", process.0.into());
    }

    /// Makes each appended batch occupy its shard for `cost`. Brokers that start afterwards balance
    /// their shards by that time.
    pub fn set_batch_cost(&self, cost: Duration) {
        self.world.lock().cpus.batch_cost = Some(nanos(cost));
    }

    /// Lets a paused process go on.
    pub fn resume(&self, process: ProcessId) {
        let mut world = self.world.lock();
        let now = world.now;
        let paused = world.process(process);
        if std::mem::take(&mut paused.is_paused) {
            paused.paused_ns += now - paused.paused_at;
        }
        drop(world);
        self.parked.borrow_mut().retain(|(owner, key)| {
            if *owner == process {
                self.executor.put_back(*key);
            }
            *owner != process
        });
    }

    /// Cuts a machine's power and restores it at once. Its processes are dead, and a random part of
    /// the unsynced state survives (see the module `disk`). Start new processes to continue.
    pub fn power_cut(&self, machine: MachineId) {
        let processes: Vec<ProcessId> = {
            let world = self.world.lock();
            let all = world.processes.iter().enumerate();
            all.filter(|(_, entry)| entry.machine == machine)
                .filter(|(_, entry)| entry.state == ProcessState::Running)
                .map(|(index, _)| ProcessId(index as u32))
                .collect()
        };
        for process in processes {
            self.end_process(process, true);
        }
        let mut world = self.world.lock();
        let world = &mut *world;
        world.counts.power_cuts += 1;
        world.record_fault("power cut", machine.0.into());
        let disk = &mut world.machines[machine.0 as usize].disk;
        disk.power_cut(&mut world.counts, &mut world.tears, world.survival);
    }

    /// Makes power cuts also tear units, so that any subset of unflushed sectors may survive.
    pub fn with_torn_units(self) -> Simulation {
        let tears = self.random("tears");
        self.world.lock().tears = Some(tears);
        self
    }

    /// Makes every later power cut lose all that is not durable, instead of a random part.
    pub fn lose_all_unflushed_data(&self) {
        self.world.lock().survival = Some(0.0);
    }

    /// Fails the next `count` operations of a kind on the paths that `path` selects, with EIO.
    pub fn fail_disk(
        &self,
        machine: MachineId,
        fault: DiskFault,
        count: u64,
        path: impl Fn(&Path) -> bool + Send + 'static,
    ) {
        let rule = FailRule {
            fault,
            path: Box::new(path),
            count_left: count,
        };
        self.world
            .lock()
            .machine(machine)
            .disk
            .fail_rules
            .push(rule);
    }

    /// Gives a disk a serial number, by which a broker can distinguish it from a copy.
    pub fn set_disk_serial_number(&self, machine: MachineId, number: &str) {
        self.world.lock().machine(machine).disk.serial_number = Some(number.to_owned());
    }

    /// Makes every operation of a disk take this many times as long; 1 is usual.
    pub fn set_disk_slowness(&self, machine: MachineId, factor: u64) {
        self.world.lock().machine(machine).disk.slow_factor = factor;
    }

    /// Makes every sync on a disk cover only its own file. `tell` changes the disk's facts to
    /// match.
    pub fn sync_files_alone(&self, machine: MachineId, tell: fn(&mut DiskFacts)) {
        self.world.lock().machine(machine).disk.syncs_alone = Some(tell);
    }

    /// Makes a disk behave like ext4 before Linux 6.14, where syncing a long-unchanged file flushes
    /// nothing and reports success. Here, that happens after the given number of disk changes.
    pub fn forget_old_syncs(&self, machine: MachineId, change_count: u64) {
        self.world.lock().machine(machine).disk.sync_age_max = Some(change_count);
    }

    /// Makes every operation of a kind on a disk take this much longer. Only a read can then take
    /// over a second.
    pub fn delay_disk(&self, machine: MachineId, kind: DiskFault, delay: Duration) {
        let delay = nanos(delay);
        let mut world = self.world.lock();
        world.machine(machine).disk.delays.push((kind, delay));
    }

    /// Sets or changes the limits of the device that `path` is on.
    pub fn limit_disk(&self, machine: MachineId, path: &Path, limits: super::DiskLimits) {
        self.use_drive(machine, path, limits.into());
    }

    /// Like [`Simulation::limit_disk`], for a drive that may also seek or stall.
    pub fn use_drive(&self, machine: MachineId, path: &Path, drive: super::Drive) {
        self.world.lock().machine(machine).disk.limit(path, drive);
    }

    /// Returns how many writes with `RWF_DSYNC` have failed before their flush since the last call.
    pub fn take_failed_durable_writes(&self) -> u64 {
        std::mem::take(&mut self.world.lock().failed_durable_writes)
    }

    /// Undoes [`Simulation::delay_disk`] for later operations.
    pub fn end_disk_delays(&self, machine: MachineId) {
        self.world.lock().machine(machine).disk.delays.clear();
    }

    /// Makes renaming a file or directory take this long.
    pub fn stick_rename(&self, machine: MachineId, from: &Path, duration: Duration) {
        let stuck = (from.to_owned(), nanos(duration));
        let mut world = self.world.lock();
        world.machine(machine).disk.stuck_renames.push(stuck);
    }

    /// Makes every operation below a path hang for the given time, including those in flight.
    pub fn hang_disk(&self, machine: MachineId, below: &Path, duration: Duration) {
        let mut world = self.world.lock();
        let until = world.now + nanos(duration);
        let hanging = &mut world.machine(machine).disk.hanging;
        hanging.push((below.to_owned(), until));
    }

    /// Stops one shard for `time`, as a call into a frozen file system does.
    pub fn block_shard(&self, process: ProcessId, shard: ShardId, time: Duration) {
        let mut world = self.world.lock();
        let now = world.now;
        world.cpus.occupy(process, shard, now, nanos(time));
    }

    /// Makes every message from one shard to another of its process take this much longer.
    pub fn delay_mesh(&self, from: ShardId, to: ShardId, delay: Duration) {
        let delay = nanos(delay);
        self.world.lock().mesh_delays.push((from, to, delay));
    }

    /// Makes a host name resolve to these machines.
    pub fn set_host(&self, name: &str, machines: &[MachineId]) {
        let ips = machines.iter().map(|machine| machine.address()).collect();
        self.world.lock().hosts.insert(name.to_owned(), ips);
    }

    /// Sets how many bytes a disk holds: writes to new blocks beyond it fail with ENOSPC.
    pub fn set_disk_capacity(&self, machine: MachineId, size: u64) {
        self.world.lock().machine(machine).disk.capacity_size = size;
    }

    /// Lets another program fill the device of `path` to `used_size` bytes, or delete its files.
    pub fn fill_disk(&self, machine: MachineId, path: &Path, used_size: Option<u64>) {
        self.world
            .lock()
            .machine(machine)
            .disk
            .fill(path, used_size);
    }

    /// Returns the used and the total bytes of the device of `path`.
    pub fn disk_usage(&self, machine: MachineId, path: &Path) -> (u64, u64) {
        self.world.lock().machine(machine).disk.usage(path)
    }

    /// Flips bits of one byte of a file, to simulate bit rot. Returns false if there is no such
    /// byte.
    pub fn corrupt(&self, machine: MachineId, path: &Path, position: u64) -> bool {
        let mut world = self.world.lock();
        let is_there = world.machine(machine).disk.corrupt(path, position);
        world.counts.corruptions += u64::from(is_there);
        is_there
    }

    /// Undoes a successful write: a unit's bytes from `kept_size` on revert to those in `before`,
    /// which is a whole unit. `unit` counts from 0. Returns false if the unit does not exist.
    pub fn lose_write(
        &self,
        machine: MachineId,
        path: &Path,
        unit: u64,
        kept_size: usize,
        before: &[u8],
    ) -> bool {
        let mut world = self.world.lock();
        let disk = &mut world.machine(machine).disk;
        let is_there = disk.lose_write(path, unit, kept_size, before);
        world.counts.lost_writes += u64::from(is_there);
        is_there
    }

    /// Redirects a successful write to another unit of its file. That unit gets the contents, and
    /// the original one loses them as in [`Simulation::lose_write`].
    pub fn misdirect_write(
        &self,
        machine: MachineId,
        path: &Path,
        (from, to): (u64, u64),
        kept_size: usize,
        before: &[u8],
    ) -> bool {
        let mut world = self.world.lock();
        let disk = &mut world.machine(machine).disk;
        let is_there =
            disk.copy_unit(path, from, to) && disk.lose_write(path, from, kept_size, before);
        world.counts.misdirected_writes += u64::from(is_there);
        is_there
    }

    /// The files in a directory, by name; none if there is no such directory.
    pub fn files(&self, machine: MachineId, path: &Path) -> Vec<String> {
        self.world.lock().machine(machine).disk.file_names(path)
    }

    /// The names of the directories in a directory.
    pub fn directories(&self, machine: MachineId, path: &Path) -> Vec<String> {
        let mut world = self.world.lock();
        world.machine(machine).disk.directory_names(path)
    }

    /// Removes a directory tree, if it exists. Every name on the disk is durable afterwards.
    pub fn remove_directory(&self, machine: MachineId, path: &Path) {
        self.world.lock().machine(machine).disk.remove_tree(path);
    }

    /// A file's contents as a process would read them; `None` if there is none.
    pub fn file_contents(&self, machine: MachineId, path: &Path) -> Option<Vec<u8>> {
        self.world.lock().machine(machine).disk.contents(path)
    }

    /// Puts a file on a disk, with its directories. Every name on the disk is durable after it.
    pub fn put_file(
        &self,
        machine: MachineId,
        path: &Path,
        contents: &[u8],
    ) -> std::io::Result<()> {
        self.world
            .lock()
            .machine(machine)
            .disk
            .put_file(path, contents)
    }

    /// Creates a hard link, as a backup may.
    pub fn link_file(&self, machine: MachineId, from: &Path, to: &Path) -> std::io::Result<()> {
        self.world.lock().machine(machine).disk.link(from, to)
    }

    /// Shares a file's blocks with a copy, as `cp --reflink` does. Later writes to the file go to
    /// new blocks.
    pub fn share_blocks(&self, machine: MachineId, path: &Path) -> std::io::Result<()> {
        self.world.lock().machine(machine).disk.share(path)
    }

    /// Lets a machine's wall clock jump by this many milliseconds, either way.
    pub fn jump_wall_clock(&self, machine: MachineId, milliseconds: i64) {
        let mut world = self.world.lock();
        world.machine(machine).wall_clock_offset += milliseconds;
        world.counts.wall_clock_jumps += 1;
    }

    /// Lets a machine's wall clock gain this many millionths from now on, or lose them.
    pub fn drift_wall_clock(&self, machine: MachineId, ppm: i64) {
        let mut world = self.world.lock();
        let now = world.now;
        let machine = world.machine(machine);
        machine.wall_clock_offset += machine.drift.offset(now);
        machine.drift = Drift { ppm, since: now };
        world.counts.wall_clock_drifts += 1;
    }

    /// Makes a random connection of a process half open: data from either end is silently lost.
    pub fn forget_a_connection(&self, process: ProcessId) {
        Network::forget_a_connection(&mut self.world.lock(), process);
    }

    /// Resets every connection of a process now: data in transit is lost.
    pub fn reset_connections(&self, process: ProcessId) {
        Network::reset_connections(&mut self.world.lock(), process);
    }

    /// Holds back everything between two machines, in both directions.
    pub fn partition(&self, a: MachineId, b: MachineId) {
        self.partition_one_way(a, b);
        self.partition_one_way(b, a);
    }

    /// Holds back everything from one machine to another.
    pub fn partition_one_way(&self, from: MachineId, to: MachineId) {
        self.world.lock().network.set_blocked(from, to, true);
    }

    /// Sets or ends the fault of the connections from a machine to an address.
    pub fn set_port_fault(&self, from: MachineId, to: SocketAddr, fault: Option<PortFault>) {
        self.world.lock().network.ports.set(from, to, fault);
    }

    /// Gives the path between two machines a latency and a bandwidth.
    pub fn set_link(&self, a: MachineId, b: MachineId, link: super::Link) {
        self.world.lock().network.links.set(a, b, link);
    }

    /// Ends a partition in one direction.
    pub fn heal_one_way(&self, from: MachineId, to: MachineId) {
        self.world.lock().network.set_blocked(from, to, false);
    }

    /// Ends a partition of two machines, and delivers the delayed packets.
    pub fn heal(&self, a: MachineId, b: MachineId) {
        let mut world = self.world.lock();
        world.network.set_blocked(a, b, false);
        world.network.set_blocked(b, a, false);
    }
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).expect("a duration below 584 years")
}

impl Drop for Simulation {
    fn drop(&mut self) {
        self.executor.close();
    }
}

/// Names the seed beside the message of a task that panics.
struct SeedOnPanic<'a>(&'a Simulation);

impl Drop for SeedOnPanic<'_> {
    fn drop(&mut self) {
        let sim = self.0;
        // Nothing can be done about a standard error that is closed.
        let _ = writeln!(
            std::io::stderr(),
            "in the simulation of seed {} at {} ns, step {}",
            sim.seed(),
            sim.now().0,
            sim.step_count()
        );
    }
}
