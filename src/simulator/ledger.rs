//! The record of what the clients observed, which the driver reads. It outlives every broker of a
//! seed.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{ControlFlow, Range};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use ringlog_client::client::{ClientError, FetchedPartition};
use ringlog_io::Notify;
use ringlog_io::sim::Random;
use ringlog_protocol::batch::Decompressor;
use ringlog_protocol::types::{Monotonic, Offset, PartitionIndex, Timestamp, TopicId};
use ringlog_storage::log::{CorruptionReport, CoveragePoints};

use super::checker::{
    Corruption, GroupHistory, Guarantee, Invariant, KnownBounds, NameState, Record, RecordRegistry,
    Seen, Topics, Violation,
};
use super::imitation::Imitation;
use super::scenario::Scenario;
use super::tally::{State, Tally};
use super::tiering::{Store, TieringEvent};

/// Shared by the driver and all clients of a seed, on one thread.
pub(super) struct Ledger {
    pub(super) scenario: Scenario,
    /// Set if the seed has tiered topics.
    pub(super) store: Option<Store>,
    pub(super) topics: RefCell<Topics>,
    pub(super) groups: RefCell<GroupHistory>,
    registry: RefCell<RecordRegistry>,
    /// The offset of the last acknowledged record, minus its number among its producer's.
    offset_shift: Cell<Offset>,
    random: RefCell<Random>,
    /// How often each state was reached.
    states: RefCell<[u64; State::COUNT]>,
    decompressor: RefCell<Decompressor>,
    violation: RefCell<Option<Violation>>,
    /// Operations that clients have begun while a broker served.
    steps: Cell<u64>,
    /// Clients end as soon as their pending operations complete.
    pub(super) is_over: Cell<bool>,
    /// The number of running clients, by kind.
    clients: RefCell<BTreeMap<&'static str, usize>>,
    /// Brokers started so far.
    pub(super) incarnation: Cell<u64>,
    /// Since when, on the clients' clock, no broker has served or the last one has been stopping.
    pub(super) away_since: Cell<Option<Monotonic>>,
    /// Notified when a broker begins to serve.
    pub(super) served: Notify,
    pub(super) power_cut_count: Cell<u64>,
    /// Counts the events that may invalidate earlier observations: power cuts, and startups that
    /// may have lost records to corruption.
    pub(super) loss_count: Cell<u64>,
    /// The multiplier for pauses. A calm incarnation raises it, so that timers of several seconds
    /// fire.
    pub(super) pace: Cell<u32>,
    /// A configuration change may reject a batch that was valid when it was built.
    pub(super) may_reject: Cell<bool>,
    /// An abandoned configuration change may still be applied.
    pub(super) has_stray_settings: Cell<bool>,
    /// A disk has failed since the last power cut, so its reads may return anything.
    pub(super) is_disk_suspect: Cell<bool>,
    /// The coverage points of all brokers.
    pub(super) coverage: CoveragePoints,
    /// The directories of the logs that were corrupted.
    corrupt_logs: RefCell<BTreeMap<PathBuf, (TopicId, PartitionIndex)>>,
}

impl Ledger {
    pub(super) fn new(scenario: Scenario, random: Random, store: Option<Store>) -> Rc<Ledger> {
        Rc::new(Ledger {
            scenario,
            store,
            topics: RefCell::default(),
            groups: RefCell::default(),
            registry: RefCell::default(),
            offset_shift: Cell::new(0),
            random: RefCell::new(random),
            states: RefCell::new([0; State::COUNT]),
            decompressor: RefCell::new(Decompressor::new()),
            violation: RefCell::default(),
            steps: Cell::new(0),
            is_over: Cell::new(false),
            clients: RefCell::default(),
            incarnation: Cell::new(0),
            away_since: Cell::new(Some(Monotonic::default())),
            served: Notify::new(),
            power_cut_count: Cell::new(0),
            loss_count: Cell::new(0),
            pace: Cell::new(1),
            may_reject: Cell::new(false),
            has_stray_settings: Cell::new(false),
            is_disk_suspect: Cell::new(false),
            coverage: CoveragePoints::counting(),
            corrupt_logs: RefCell::default(),
        })
    }

    pub(super) fn below(&self, bound: u64) -> u64 {
        self.random.borrow_mut().below(bound)
    }

    pub(super) fn one_in(&self, count: u64) -> bool {
        self.below(count) == 0
    }

    /// Returns a random pause of up to `ms_max` milliseconds, usually a short one.
    pub(super) fn pause(&self, ms_max: u64) -> Duration {
        let max = match self.below(4) {
            0 => ms_max,
            _ => ms_max / 8 + 1,
        };
        Duration::from_micros(self.below(max * 1_000)) * self.pace.get()
    }

    /// Counts one client operation. Attempts while no broker serves do not count, because a seed
    /// would otherwise end before anything has happened.
    pub(super) fn step(&self) {
        let is_served = self.away_since.get().is_none();
        self.steps.set(self.steps.get() + u64::from(is_served));
    }

    pub(super) fn steps(&self) -> u64 {
        self.steps.get()
    }

    pub(super) fn reached(&self, state: State) {
        self.states.borrow_mut()[state as usize] += 1;
    }

    #[cfg(test)]
    pub(super) fn count_of(&self, state: State) -> u64 {
        self.states.borrow()[state as usize]
    }

    pub(super) fn tally(&self) -> Tally {
        let mut tally = Tally::new();
        tally.add_states(&self.states.borrow());
        tally
    }

    pub(super) fn client_begins(&self, what: &'static str) {
        *self.clients.borrow_mut().entry(what).or_default() += 1;
    }

    pub(super) fn client_ends(&self, what: &'static str) {
        let mut clients = self.clients.borrow_mut();
        let count = clients.get_mut(what).expect("it has begun");
        *count -= 1;
        if *count == 0 {
            clients.remove(what);
        }
    }

    /// Returns the kinds of the clients that are still running.
    pub(super) fn clients(&self) -> Vec<&'static str> {
        self.clients.borrow().keys().copied().collect()
    }

    /// Returns the first violation that was found, if any.
    pub(super) fn violation(&self) -> Option<Violation> {
        let of_store = || self.store.as_ref()?.violation();
        self.violation.borrow().clone().or_else(of_store)
    }

    pub(super) fn is_violated(&self) -> bool {
        self.violation().is_some()
    }

    pub(super) fn violated(&self, what: Violation) {
        self.violation.replace(self.violation().or(Some(what)));
    }

    /// Records the violation in `result`, if any.
    pub(super) fn check<T>(&self, result: Result<T, Violation>) -> Option<T> {
        result.map_err(|what| self.violated(what)).ok()
    }

    pub(super) fn add_producer(&self, guarantee: Guarantee) -> u32 {
        self.registry.borrow_mut().add_producer(guarantee)
    }

    pub(super) fn next_record(&self, producer: u32) -> Record {
        let regular_size = self.scenario.regular.map_or(0, |it| it.value_size as u32);
        let load = self
            .scenario
            .regular
            .filter(|_| self.scenario.has_imitations);
        let record = self.registry.borrow_mut().next(producer, regular_size);
        // Like a real producer, it can only assume that no other producer has written since.
        let offset = (record.number as Offset + self.offset_shift.get()).max(0);
        Record {
            imitation: load.map(|it| Imitation::at(offset, &it)),
            ..record
        }
    }

    /// Returns how often the topic's durability mode is known to have changed.
    pub(super) fn class_changes(&self, topic_id: TopicId) -> u64 {
        let topics = self.topics.borrow();
        topics.get(topic_id).map_or(0, |topic| topic.class_changes)
    }

    /// Returns a name's current topic.
    pub(super) fn name_state(&self, name: &str) -> Option<NameState> {
        self.topics.borrow().state_of(name)
    }

    /// Records the acknowledgement of consecutive records from `base_offset` on.
    pub(super) fn acknowledged(
        &self,
        topic_id: TopicId,
        partition: PartitionIndex,
        base_offset: Offset,
        records: &[Record],
        seen: Seen,
    ) {
        for (offset, &record) in (base_offset..).zip(records) {
            self.offset_shift.set(offset - record.number as Offset);
            self.observe(topic_id, partition, offset, record, seen);
        }
        self.reached(match seen {
            Seen::AcknowledgedByLeader => State::AcknowledgedByLeader,
            Seen::AcknowledgedByAll | Seen::Read => State::AcknowledgedByAll,
        });
    }

    fn observe(
        &self,
        topic_id: TopicId,
        partition: PartitionIndex,
        offset: Offset,
        record: Record,
        seen: Seen,
    ) {
        logging::debug!(%topic_id, partition, offset, %record, ?seen, "observed");
        let guarantee = self.registry.borrow().seen(record);
        let observed = guarantee.and_then(|guarantee| {
            let mut topics = self.topics.borrow_mut();
            topics.observe(topic_id, partition, offset, (record, guarantee), seen)
        });
        self.check(observed);
    }

    /// Checks the complete offset range of a partition. `known` are the [`Ledger::known_bounds`]
    /// from before it was read.
    pub(super) fn ranges(
        &self,
        topic_id: TopicId,
        partition: PartitionIndex,
        offsets: Range<Offset>,
        known: KnownBounds,
    ) {
        let mut topics = self.topics.borrow_mut();
        let checked = topics.partition_mut(topic_id, partition);
        let checked = checked.and_then(|checker| checker.observe_all(offsets, known));
        self.check(checked.map_err(|fault| topics.named(topic_id, partition, fault)));
    }

    /// Returns, for each partition that a topic may have, the lowest log start offset and high
    /// watermark that any later request may get, unless data is lost.
    pub(super) fn known_bounds(&self, topic_id: TopicId) -> Vec<KnownBounds> {
        let topics = self.topics.borrow();
        let partitions = topics.get(topic_id).map(|topic| topic.partitions.iter());
        let known = partitions.into_iter().flatten();
        known.map(|checker| checker.known_bounds()).collect()
    }

    /// Checks the log's bounds in a fetch result. `known` are the [`Ledger::known_bounds`] from
    /// when it was requested, or the bounds in an earlier response to the same reader.
    pub(super) fn bounds(&self, topic_id: TopicId, fetched: &FetchedPartition, known: KnownBounds) {
        let (start, end) = (fetched.log_start_offset, fetched.end_offset);
        let mut topics = self.topics.borrow_mut();
        let survives = topics.survives(topic_id, Seen::Read);
        let checked = topics.partition_mut(topic_id, fetched.partition);
        let checked = checked.and_then(|checker| {
            // A leader reports -1 until it has read a tiered partition's manifest.
            if start != -1 || self.store.is_none() {
                checker.observe_start(start, known)?;
            }
            checker.observe_end(end, known.end.min(checker.end_floor()), survives)?;
            if fetched.next_offset <= end {
                return Ok(());
            }
            let next_offset = fetched.next_offset;
            Err(Invariant::HighWatermark.broken(format!(
                "a consumer read up to offset {next_offset}, beyond the high watermark {end}"
            )))
        });
        self.check(checked.map_err(|fault| topics.named(topic_id, fetched.partition, fault)));
    }

    /// Checks that fetched batches have contiguous offsets and only records that were sent. Returns
    /// each record's offset and timestamp.
    pub(super) fn read(
        &self,
        topic_id: TopicId,
        fetched: &FetchedPartition,
    ) -> Vec<(Offset, Timestamp)> {
        let partition = fetched.partition;
        if let Some(store) = &self.store
            && fetched.next_offset > fetched.fetch_offset
        {
            let read = (&*fetched.topic, partition);
            store.count_if_remote(TieringEvent::RemoteRead, read, fetched.fetch_offset);
        }
        let mut expected = fetched.fetch_offset;
        let batches = fetched.batches();
        let types: Vec<_> = batches
            .map(|batch| (batch.last_offset(), batch.timestamp_type()))
            .collect();
        let mut times = Vec::new();
        let read = {
            let mut decompressor = self.decompressor.borrow_mut();
            fetched.for_each_record(&mut decompressor, |record| {
                let batch = types.partition_point(|(last, _)| *last < record.offset);
                let timestamp_type = types.get(batch).map(|(_, of_batch)| *of_batch);
                times.push((record.offset, record.timestamp));
                let result = if record.offset == expected {
                    Record::of_read(record, timestamp_type.unwrap_or_default())
                } else {
                    Err(Invariant::Contiguous.broken(format!(
                        "offset {} follows {}",
                        record.offset,
                        expected - 1
                    )))
                };
                expected = record.offset + 1;
                match result {
                    Ok(sent) => {
                        self.observe(topic_id, partition, record.offset, sent, Seen::Read);
                        ControlFlow::Continue(())
                    }
                    Err(fault) => {
                        let topics = self.topics.borrow();
                        self.violated(topics.named(topic_id, partition, fault));
                        ControlFlow::Break(())
                    }
                }
            })
        };
        if let Err(error) = read {
            self.got_corruption(&error);
        } else if expected != fetched.next_offset && !self.is_violated() {
            let fault = format!(
                "the records end at {expected}, but the batches end at {}",
                fetched.next_offset
            );
            let fault = Invariant::Contiguous.broken(fault);
            self.violated(self.topics.borrow().named(topic_id, partition, fault));
        }
        times
    }

    /// Reports a corrupt batch that reached a reader, although brokers verify what they read.
    pub(super) fn got_corruption(&self, error: &ClientError) {
        if !self.is_disk_suspect.get() {
            self.violated(Invariant::Sent.broken(error.to_string()));
        }
    }

    /// Returns whether a partition of one of these topics was corrupted.
    pub(super) fn may_be_corrupt(&self, topic_ids: impl IntoIterator<Item = TopicId>) -> bool {
        let topics = self.topics.borrow();
        let mut known = topic_ids.into_iter().filter_map(|id| topics.get(id));
        known.any(|topic| topic.partitions.iter().any(|p| p.is_corrupt()))
    }

    /// Records that the broker has stopped serving, or is about to.
    pub(super) fn broker_leaves(&self, now: Monotonic) {
        self.away_since.set(self.away_since.get().or(Some(now)));
    }

    /// Records a power cut of the broker's machine. No client may still hold an earlier response.
    pub(super) fn power_cut(&self) {
        self.power_cut_count.set(self.power_cut_count.get() + 1);
        self.loss_count.set(self.loss_count.get() + 1);
        self.is_disk_suspect.set(false);
        if self.scenario.groups.is_kill_safe {
            self.groups.borrow_mut().may_roll_back();
        }
        let mut topics = self.topics.borrow_mut();
        topics
            .partitions_mut()
            .for_each(|partition| partition.power_cut());
    }

    /// Records that a broker has begun to serve. Logs that stay offline were not recovered, nor
    /// were those in an offline directory (`is_all_open`).
    pub(super) fn opened(&self, is_all_open: bool) {
        self.away_since.set(None);
        self.served.notify_all();
        let reported = self.record_reports();
        let corrupted = self.corrupt_logs.borrow();
        let mut topics = self.topics.borrow_mut();
        for (log, (topic_id, partition)) in &*corrupted {
            let Ok(checker) = topics.partition_mut(*topic_id, *partition) else {
                continue;
            };
            checker.set_offline(reported.offline.contains(log));
            if checker.judge_corruption(reported.truncations.get(log).copied()) {
                self.loss_count.set(self.loss_count.get() + 1);
            }
        }
        if is_all_open {
            let partitions = topics.partitions_mut();
            partitions.for_each(|partition| partition.opened());
        }
    }

    /// Returns whether any log was corrupted.
    pub(super) fn has_corruption(&self) -> bool {
        !self.corrupt_logs.borrow().is_empty()
    }

    /// Records the corruption of a file of the log in this directory.
    pub(super) fn corrupted(
        &self,
        log: &Path,
        (topic_id, partition): (TopicId, PartitionIndex),
        corruption: Corruption,
    ) {
        let mut topics = self.topics.borrow_mut();
        if let Ok(checker) = topics.partition_mut(topic_id, partition) {
            checker.corrupted(corruption);
            let mut logs = self.corrupt_logs.borrow_mut();
            logs.insert(log.to_owned(), (topic_id, partition));
        }
    }

    /// Processes the brokers' corruption reports.
    pub(super) fn record_reports(&self) -> Reported {
        let mut reported = Reported::default();
        for report in self.coverage.take_reports() {
            logging::debug!(?report, "corruption reported");
            let (log, state) = match &report {
                CorruptionReport::Cut { log, end } => {
                    let least: &mut Offset =
                        reported.truncations.entry(log.clone()).or_insert(*end);
                    *least = (*least).min(*end);
                    (Some(log.as_path()), State::DamageCut)
                }
                CorruptionReport::Offline { file, .. } => {
                    reported.offline.extend(file.parent().map(Path::to_owned));
                    (file.parent(), State::DamageOffline)
                }
                CorruptionReport::Unreadable { file, .. } => (file.parent(), State::DamageRefused),
                CorruptionReport::Missing { log, .. } => (Some(log.as_path()), State::DamageCut),
            };
            let corrupted = self.corrupt_logs.borrow();
            let Some((topic_id, partition)) = log.and_then(|log| corrupted.get(log)) else {
                if let CorruptionReport::Missing { log, from, to } = &report {
                    let text = format!("{}: offsets {from}..{to} are missing", log.display());
                    self.violated(Invariant::Kept.broken(text));
                }
                continue;
            };
            self.reached(state);
            let mut topics = self.topics.borrow_mut();
            if let Ok(checker) = topics.partition_mut(*topic_id, *partition) {
                checker.corruption_reported();
            }
        }
        reported
    }
}

/// The corruption that brokers have reported since the last call, by the logs' directories.
#[derive(Default)]
pub(super) struct Reported {
    /// The end offset of each truncated log.
    truncations: BTreeMap<PathBuf, Offset>,
    offline: BTreeSet<PathBuf>,
}
