//! One producer of a writing load.

pub(crate) mod shaped;
pub(crate) mod topics;

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use ringlog_client::client::{
    BatchReport, Client, ClientProperties, ClientRole, Producer, ProducerOptions, ProducerRecord,
    TopicProducer, partition_for_key,
};
use ringlog_io::{Notify, Reactor};
use ringlog_protocol::batch::HEADER_SIZE;
use ringlog_protocol::types::{Monotonic, Timestamp};

use self::topics::TopicProduced;
use crate::clients::{self, failed};
use crate::load::LoadState;
use crate::load::schedule::Schedule;
use crate::load::transactions::{Commits, Committer};
use crate::measurement::latency_log::LatencyLog;
use crate::options::TransactionSize;
use crate::records::payload::{PayloadWriter, next_random};
use crate::records::payload_pool::PayloadPool;
use crate::shape::replay::Replay;
use crate::shape::schedule::PlannedBatch;

const DEFAULT_BATCH_SIZE: usize = 128 << 10;
/// Records between two looks at the clock and at the shared state.
const LOOK_AFTER: u64 = 32;
/// How often a producer without a due record checks whether the load has ended.
const STOP_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Bytes of a record in a batch besides key and value, about.
pub(crate) const RECORD_OVERHEAD: usize = 8;

/// The load of a run. An agent receives it, and fills in the skipped fields.
#[derive(Clone, serde::Serialize, serde::Deserialize)]
pub(crate) struct ProducePlan {
    #[serde(skip)]
    pub(crate) properties: ClientProperties,
    /// The producers' `batch.size`.
    pub(crate) batch_size: usize,
    /// Without a replay, producer `i` writes to topic `i` modulo their number.
    pub(crate) topics: Vec<String>,
    /// Of all topics together.
    pub(crate) producer_count: usize,
    /// Of each topic, or of the largest one of a replay.
    pub(crate) partition_count: usize,
    /// Of all topics together; 0 without concurrent consumers.
    pub(crate) group_count: usize,
    pub(crate) group_prefix: String,
    /// Of each group.
    pub(crate) member_count: usize,
    pub(crate) record_size: usize,
    /// Both are totals of all producers.
    pub(crate) rate: Option<u64>,
    pub(crate) records: Option<u64>,
    pub(crate) keys: Option<u32>,
    pub(crate) has_random_keys: bool,
    pub(crate) is_spread: bool,
    /// Whether keys leave the choice of the partition alone.
    #[serde(default)]
    pub(crate) ignores_keys: bool,
    #[serde(default)]
    pub(crate) commits_each_poll: bool,
    pub(crate) transaction_size: Option<TransactionSize>,
    /// Decides the topics, batches and transactions. `record_size` is then the mean, and `rate`
    /// the peak.
    #[serde(default)]
    pub(crate) replay: Option<Replay>,
    #[serde(skip)]
    pub(crate) pool: Option<Arc<PayloadPool>>,
    pub(crate) run: u32,
    pub(crate) warmup: Duration,
    /// Of each producer.
    pub(crate) bytes_max: u64,
    #[serde(skip)]
    pub(crate) state: Arc<LoadState>,
}

impl ProducePlan {
    /// Returns whether each value carries the time at which it was due.
    pub(crate) fn is_stamped(&self) -> bool {
        self.group_count > 0
    }

    pub(crate) fn client_count(&self) -> usize {
        self.producer_count + self.group_count * self.member_count
    }

    pub(crate) fn topic_of(&self, producer: usize) -> &str {
        &self.topics[self.topic_index(producer)]
    }

    fn topic_index(&self, producer: usize) -> usize {
        let replayed = self.replay.as_ref().map(|it| it.team_of(producer).topic);
        replayed.unwrap_or(producer % self.topics.len())
    }

    /// Returns the index of the topic that a consumer group reads.
    pub(crate) fn topic_of_group(&self, group: usize) -> usize {
        let replayed = self.replay.as_ref().map(|it| it.group_topics[group]);
        replayed.unwrap_or(group % self.topics.len())
    }

    pub(crate) fn partitions_in(&self, topic: usize) -> usize {
        let replayed = self.replay.as_ref().map(|it| &it.shape.topics[topic]);
        replayed.map_or(self.partition_count, |it| it.partitions)
    }

    /// Returns a producer's number among those of its topic, which its values carry.
    pub(crate) fn number_in_topic(&self, producer: usize) -> usize {
        match &self.replay {
            Some(replay) => producer - replay.producers_of(self.topic_index(producer)).start,
            None => producer / self.topics.len(),
        }
    }

    pub(crate) fn producers_in(&self, topic: usize) -> usize {
        let replayed = self.replay.as_ref().map(|it| it.producers_of(topic).len());
        replayed.unwrap_or(self.producer_count / self.topics.len())
    }

    pub(crate) fn has_transactions(&self) -> bool {
        let replay = self.replay.as_ref();
        self.transaction_size.is_some() || replay.is_some_and(|it| it.shape.has_transactions())
    }

    /// Returns `None` for a producer without transactions.
    fn transaction_size_of(&self, producer: usize) -> Option<TransactionSize> {
        let Some(replay) = &self.replay else {
            return self.transaction_size;
        };
        // The schedule ends the transactions of a replay.
        let flow = replay.flow(replay.team_of(producer));
        (flow.transactions > 0).then_some(TransactionSize::Records(u64::MAX))
    }

    /// Returns a producer's share of `--records`. The shares add up exactly.
    fn records_max(&self, producer: usize) -> u64 {
        let count = self.producer_count as u64;
        let share = |total: u64| total / count + u64::from((producer as u64) < total % count);
        self.records.map_or(u64::MAX, share)
    }
}

/// What one or several producers have measured.
#[derive(serde::Serialize, serde::Deserialize)]
pub(crate) struct Produced {
    /// After the warm-up.
    pub(crate) batches: u64,
    pub(crate) records: u64,
    pub(crate) bytes: u64,
    /// Of the batches as sent, after compression.
    pub(crate) batch_bytes: u64,
    /// From sending a batch to its acknowledgement.
    pub(crate) acknowledgement: LatencyLog,
    /// From when a record was due (with a fixed rate), or when the first record of its batch was
    /// handed to the client, to its acknowledgement.
    pub(crate) record: LatencyLog,
    /// From the end of the warm-up to the last acknowledgement.
    pub(crate) elapsed: Duration,
    pub(crate) is_full: bool,
    /// The records of a replay that were due when it was stopped.
    #[serde(default)]
    pub(crate) unsent_records: u64,
    /// In a replay, by the topic's index. An agent of release 0.7.0 sends none.
    #[serde(default)]
    pub(crate) topics: BTreeMap<usize, TopicProduced>,
    /// `None` without transactions.
    pub(crate) commits: Option<Commits>,
}

/// What the producers of one thread share.
pub(crate) struct ProducerThread {
    /// Histograms are too large for each of thousands of producers to have its own.
    pub(crate) produced: RefCell<Produced>,
    /// Notified when the load starts.
    pub(crate) started: Notify,
}

/// What the acknowledgements are noted in.
struct Tally {
    /// Without the time of a fill.
    measured_from: Monotonic,
    /// Acknowledged records, by partition.
    counts: Vec<u64>,
    thread: Rc<ProducerThread>,
    /// With a fixed rate: when the records of each partition were due, and how many.
    due: Option<Vec<VecDeque<(Monotonic, u64)>>>,
    value_size: u64,
    /// In a replay: the value sizes of each partition's records, and how many have each.
    sizes: Option<Vec<VecDeque<(u64, u64)>>>,
    /// In a replay: the index of the topic.
    topic: Option<usize>,
    /// In a replay: the groups that read the topic.
    group_count: u64,
    fault: Option<String>,
    state: Arc<LoadState>,
}

impl Tally {
    /// Records a batch of a replay that is about to be sent.
    fn expect(&mut self, batch: &PlannedBatch, at: Monotonic) {
        let (due, sizes) = (self.due.as_mut().zip(self.sizes.as_mut())).expect("a replay has both");
        due[batch.partition].push_back((at, batch.record_count));
        sizes[batch.partition].push_back((batch.value_size as u64, batch.record_count));
    }

    /// Returns the bytes of a partition's next `count` values.
    fn take_bytes(&mut self, partition: usize, count: u64) -> u64 {
        let Some(sizes) = &mut self.sizes else {
            return count * self.value_size;
        };
        let mut bytes = 0;
        each_due(&mut sizes[partition], count, |size, count| {
            bytes += size * count
        });
        bytes
    }

    fn batch(&mut self, report: &BatchReport<'_>) {
        let count = u64::try_from(report.record_count).unwrap_or(0);
        let partition = report.partition as usize;
        if let Err(error) = report.result {
            let text = || format!("partition {partition}: {error}");
            self.fault.get_or_insert_with(text);
            self.state.stop();
            return;
        }
        self.counts[partition] += count;
        let bytes = self.take_bytes(partition, count);
        self.state.add(count, bytes);
        if self.group_count > 0 {
            self.state.add_shape_readings(count * self.group_count);
        }
        let measured_from = self.measured_from + self.state.fill_time();
        let is_measured = report.settled >= measured_from;
        let at = report.settled - measured_from;
        let produced = &mut *self.thread.produced.borrow_mut();
        let topic = self.topic.filter(|_| is_measured);
        let mut topic = topic.map(|index| produced.topics.entry(index).or_default());
        if let Some(topic) = &mut topic {
            topic.add_batch(count, report.size as u64);
        }
        if is_measured {
            produced.elapsed = produced.elapsed.max(at);
            produced.batches += 1;
            produced.records += count;
            produced.bytes += bytes;
            produced.batch_bytes += report.size as u64;
            let sent = report.sent.unwrap_or(report.created);
            produced
                .acknowledgement
                .record_at(at, report.settled - sent, 1);
        }
        match &mut self.due {
            Some(due) => {
                let due = &mut due[partition];
                let log = &mut produced.record;
                each_due(due, count, |since, count| {
                    if is_measured {
                        log.record_at(at, report.settled - since, count);
                    }
                    if let Some(topic) = &mut topic {
                        topic.add_latency(report.settled - since, count);
                    }
                });
            }
            None if is_measured => {
                let since = report.created;
                produced.record.record_at(at, report.settled - since, count);
            }
            None => {}
        }
    }
}

/// Takes `count` records from the front.
fn each_due<T: Copy>(due: &mut VecDeque<(T, u64)>, mut count: u64, mut take: impl FnMut(T, u64)) {
    while count > 0
        && let Some((since, waiting)) = due.front_mut()
    {
        let taken = count.min(*waiting);
        take(*since, taken);
        count -= taken;
        *waiting -= taken;
        if *waiting == 0 {
            due.pop_front();
        }
    }
}

/// Applies the client properties to the defaults of `bench produce`.
pub(crate) fn options(properties: &ClientProperties) -> Result<ProducerOptions> {
    let mut defaults = ProducerOptions::default();
    defaults.batch_size = DEFAULT_BATCH_SIZE;
    let builder = properties.producer_builder(defaults)?;
    Ok(builder.options().clone())
}

/// Runs one producer until the load is over and all its records are acknowledged. Returns their
/// number in each partition.
pub(crate) async fn produce(
    reactor: &Reactor,
    plan: &ProducePlan,
    index: usize,
    thread: &Rc<ProducerThread>,
) -> Result<Vec<u64>> {
    let replayed = (plan.replay.as_ref()).map(|replay| shaped::properties(plan, replay, index));
    let properties = replayed.as_ref().unwrap_or(&plan.properties);
    let client = clients::connect(reactor, properties, ClientRole::Producer).await?;
    let name = plan.topic_of(index);
    let partition_count = client.created_topic(name).await?.partitions.len();
    let tally = Rc::new(RefCell::new(new_tally(
        plan,
        index,
        partition_count,
        thread,
    )));
    let producer = start_producer(&client, properties, plan, index, Rc::clone(&tally)).await?;
    let topic = producer.topic(name).await.map_err(failed)?;
    let replay = (plan.replay.as_ref()).map(|replay| (replay, shaped::writer(replay, index)));
    let start = thread.started.notified();
    plan.state.set_ready();
    if !plan.state.is_started() {
        start.await;
    }
    let started = plan.state.started(reactor);
    tally.borrow_mut().measured_from = started + plan.warmup;
    let mut committer = plan
        .transaction_size_of(index)
        .map(|size| Committer::new(reactor, &producer, size, started + plan.warmup, &plan.state));
    let generated = if let Some((replay, writer)) = replay {
        let player = shaped::Player {
            reactor,
            plan,
            replay,
            index,
            producer: &producer,
            topic,
            committer: committer.as_mut(),
            tally: &tally,
            writer,
            started,
        };
        player.play().await
    } else {
        let mut generator = Generator::new(reactor, plan, index, topic, partition_count);
        generator.committer = committer.as_mut();
        generator.generate(&tally, started).await
    };
    let is_full = generated.context("cannot send a record")?;
    let commits = match committer {
        Some(committer) => Some(committer.finish().await?),
        None => None,
    };
    producer.flush().await;
    drop(producer);
    let mut tally = tally.borrow_mut();
    if let Some(fault) = tally.fault.take() {
        return Err(anyhow!("a batch was not delivered: {fault}"));
    }
    let mut produced = thread.produced.borrow_mut();
    produced.is_full |= is_full;
    produced.add_commits(commits);
    Ok(std::mem::take(&mut tally.counts))
}

/// Builds a producer that reports to `tally`, and initializes its transactions.
async fn start_producer(
    client: &Client,
    properties: &ClientProperties,
    plan: &ProducePlan,
    index: usize,
    tally: Rc<RefCell<Tally>>,
) -> Result<Producer> {
    let mut options = options(properties)?;
    options.on_batch = Some(Rc::new(move |report| tally.borrow_mut().batch(report)));
    let mut builder = properties.producer_builder(options)?;
    let is_transactional = plan.transaction_size_of(index).is_some();
    if is_transactional {
        let prefix = properties
            .transactional_id()
            .unwrap_or(plan.topic_of(index));
        builder = builder.transactional_id(format!("{prefix}-{index}"));
    }
    let producer = builder.build(client).map_err(failed)?;
    if is_transactional {
        let initialized = producer.init_transactions().await;
        initialized.context("cannot initialize transactions")?;
    }
    Ok(producer)
}

impl Produced {
    pub(crate) fn new() -> Produced {
        Produced {
            batches: 0,
            records: 0,
            bytes: 0,
            batch_bytes: 0,
            acknowledgement: LatencyLog::new(),
            record: LatencyLog::new(),
            elapsed: Duration::ZERO,
            is_full: false,
            unsent_records: 0,
            topics: BTreeMap::new(),
            commits: None,
        }
    }

    pub(crate) fn merge(&mut self, other: Produced) {
        self.batches += other.batches;
        self.records += other.records;
        self.bytes += other.bytes;
        self.batch_bytes += other.batch_bytes;
        self.acknowledgement.merge(&other.acknowledgement);
        self.record.merge(&other.record);
        self.elapsed = self.elapsed.max(other.elapsed);
        self.is_full |= other.is_full;
        self.unsent_records += other.unsent_records;
        for (index, topic) in other.topics {
            self.topics.entry(index).or_default().merge(topic);
        }
        self.add_commits(other.commits);
    }

    fn add_commits(&mut self, added: Option<Commits>) {
        let commits = self.commits.take().into_iter().chain(added);
        self.commits = commits.reduce(Commits::merge);
    }
}

fn new_tally(
    plan: &ProducePlan,
    index: usize,
    partition_count: usize,
    thread: &Rc<ProducerThread>,
) -> Tally {
    let groups = plan.replay.iter().flat_map(|it| &it.group_topics);
    let topic = plan.topic_index(index);
    Tally {
        measured_from: Monotonic::default(),
        counts: vec![0; partition_count],
        thread: Rc::clone(thread),
        due: plan.rate.map(|_| vec![VecDeque::new(); partition_count]),
        value_size: plan.record_size as u64,
        sizes: (plan.replay.as_ref()).map(|_| vec![VecDeque::new(); partition_count]),
        topic: plan.replay.as_ref().map(|_| topic),
        group_count: groups.filter(|it| **it == topic).count() as u64,
        fault: None,
        state: Arc::clone(&plan.state),
    }
}

/// Makes records and hands them to the client.
struct Generator<'a> {
    reactor: &'a Reactor,
    plan: &'a ProducePlan,
    index: usize,
    topic: TopicProducer,
    payload: PayloadWriter,
    partitions: Partitions,
    /// Next of each partition.
    sequences: Vec<u64>,
    timestamp: Timestamp,
    committer: Option<&'a mut Committer>,
}

impl Generator<'_> {
    fn new<'a>(
        reactor: &'a Reactor,
        plan: &'a ProducePlan,
        index: usize,
        topic: TopicProducer,
        partition_count: usize,
    ) -> Generator<'a> {
        let producer = plan.number_in_topic(index) as u32;
        let stamp = plan.is_stamped().then_some(0);
        Generator {
            reactor,
            plan,
            index,
            topic,
            payload: PayloadWriter::with_stamp(plan.run, producer, plan.record_size, stamp)
                .with_pool(plan.pool.clone()),
            partitions: Partitions::new(plan, partition_count, producer),
            sequences: vec![0; partition_count],
            timestamp: reactor.wall_clock(),
            committer: None,
        }
    }

    /// Sends until the load is over, or a bound is reached: then it returns `true`.
    async fn generate(&mut self, tally: &RefCell<Tally>, started: Monotonic) -> Result<bool> {
        let plan = self.plan;
        let record_size = (plan.record_size + RECORD_OVERHEAD) as u64;
        let records_max = plan.records_max(self.index);
        let count_max = records_max.min(plan.bytes_max / record_size);
        let schedule = plan.rate.map(|rate| Schedule {
            rate,
            producer: self.index,
            producer_count: plan.producer_count,
        });
        let mut count = 0;
        while count < count_max {
            // A thread that is first scheduled after the end of a short run still sends records.
            if plan.state.must_stop() && (count > 0 || schedule.is_some()) {
                return Ok(false);
            }
            let (until, due) = match schedule.map(|it| it.burst_after(count)) {
                None => (count + LOOK_AFTER, None),
                Some(burst) if self.reactor.now() < started + burst.at => {
                    self.idle(started + burst.at).await?;
                    continue;
                }
                Some(burst) => (burst.due_count, Some(started + burst.at)),
            };
            self.timestamp = self.reactor.wall_clock();
            self.payload.set_stamp(|| {
                let due = due.unwrap_or_else(|| self.reactor.now());
                plan.state.common_time(self.reactor, due).0
            });
            while count < until.min(count_max) {
                self.send(tally, due).await?;
                if let Some(committer) = self.committer.as_mut().filter(|it| it.is_due()) {
                    committer.commit().await?;
                }
                count += 1;
                if due.is_some() && count % LOOK_AFTER == 0 && plan.state.must_stop() {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Sleeps at most until `due`. Commits a transaction whose time ends meanwhile.
    async fn idle(&mut self, due: Monotonic) -> Result<()> {
        let commit_at = self.committer.as_deref().and_then(Committer::deadline);
        let left = commit_at.map_or(due, |it| it.min(due)) - self.reactor.now();
        self.reactor.sleep(left.min(STOP_CHECK_INTERVAL)).await;
        if let Some(committer) = self.committer.as_mut().filter(|it| it.is_due()) {
            committer.commit().await?;
        }
        Ok(())
    }

    async fn send(&mut self, tally: &RefCell<Tally>, due: Option<Monotonic>) -> Result<()> {
        if let Some(committer) = &mut self.committer {
            committer.add_record()?;
        }
        let (partition, key) = self.partitions.next();
        if let (Some(due), Some(waiting)) = (due, &mut tally.borrow_mut().due) {
            let waiting = &mut waiting[partition];
            match waiting.back_mut() {
                Some((since, count)) if *since == due => *count += 1,
                _ => waiting.push_back((due, 1)),
            }
        }
        let sequence = self.sequences[partition];
        self.sequences[partition] += 1;
        let record = ProducerRecord {
            partition: Some(partition as i32),
            key: key.as_ref().map(<[u8; KEY_SIZE]>::as_slice),
            value: Some(self.payload.value(partition as u32, sequence)),
            headers: &[],
            timestamp: Some(self.timestamp),
        };
        self.topic.send(&record).await.map_err(failed)?;
        Ok(())
    }
}

const KEY_SIZE: usize = 8;

/// Which partition is next: by key, by turns of one record, or by turns of about one batch, as a
/// sticky partitioner does.
struct Partitions {
    count: usize,
    current: usize,
    records_per_turn: u64,
    left_of_turn: u64,
    keys: Option<u32>,
    next_key: u32,
    /// The generator's state, if keys are drawn at random.
    random: Option<u64>,
    ignores_keys: bool,
}

impl Partitions {
    fn new(plan: &ProducePlan, count: usize, producer: u32) -> Partitions {
        let record_size = plan.record_size + RECORD_OVERHEAD;
        let of_batch = plan.batch_size.saturating_sub(HEADER_SIZE) / record_size;
        let records_per_turn = if plan.is_spread {
            1
        } else {
            of_batch.max(1) as u64
        };
        // The producers begin at different partitions and keys.
        let first_of = |count: usize| producer as usize * count / plan.producers_in(0);
        Partitions {
            count,
            current: first_of(count),
            records_per_turn,
            left_of_turn: records_per_turn,
            keys: plan.keys.filter(|&keys| keys > 0),
            next_key: first_of(plan.keys.unwrap_or(0) as usize) as u32,
            random: plan
                .has_random_keys
                .then_some(u64::from(producer) << 32 | 1),
            ignores_keys: plan.ignores_keys,
        }
    }

    fn next(&mut self) -> (usize, Option<[u8; KEY_SIZE]>) {
        let key = self.keys.map(|keys| {
            let key = format!("{:08x}", self.next_key);
            let random = self
                .random
                .as_mut()
                .map(|it| (next_random(it) >> 32) as u32);
            self.next_key = random.unwrap_or(self.next_key + 1) % keys;
            <[u8; KEY_SIZE]>::try_from(key.as_bytes()).expect("eight digits")
        });
        if let Some(key) = key.filter(|_| !self.ignores_keys) {
            return (partition_for_key(&key, self.count) as usize, Some(key));
        }
        if self.left_of_turn == 0 {
            self.current = (self.current + 1) % self.count;
            self.left_of_turn = self.records_per_turn;
        }
        self.left_of_turn -= 1;
        (self.current, key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_records_are_taken_in_the_order_in_which_they_were_due() {
        let mut due = VecDeque::from([(Monotonic(1), 3), (Monotonic(2), 2), (Monotonic(3), 9)]);
        let mut taken = Vec::new();
        each_due(&mut due, 4, |since, count| taken.push((since.0, count)));
        each_due(&mut due, 2, |since, count| taken.push((since.0, count)));
        assert_eq!(taken, [(1, 3), (2, 1), (2, 1), (3, 1)]);
        assert_eq!(due, [(Monotonic(3), 8)]);
    }
}
