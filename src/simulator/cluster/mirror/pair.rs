//! The two clusters, their topics, and requests to them.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::time::Duration;

use ringlog_broker::shard::{BrokenReplication, RandomMoves};
use ringlog_client::client::{Admin, Client, ClientOptions, NewTopic};
use ringlog_io::sim::Simulation;
use ringlog_protocol::types::{KafkaErrorCode, NodeId, Offset, PartitionIndex, TopicIdPartition};
use ringlog_state::metadata::{GROUP_METADATA_TOPIC, TRANSACTION_STATE_TOPIC};

use super::event::Event;
use super::history::History;
use super::writer::{Batch, Writers};
use crate::Tally;
use crate::cluster::checker::MetadataChecker;
use crate::cluster::clients::Link;
use crate::cluster::faults::LATE_WRITE_WAIT;
use crate::cluster::nodes::{Cluster, Ending};
use crate::cluster::plan::{Cleanup, LOG_DIRECTORY, Plan};
use crate::cluster::shared::Shared;
use crate::tiering::{Store, is_tiered_seed};

pub(super) const MIRROR: &str = "mirror";
pub(super) const SOURCE_ID: &str = "c2ltdWxhdGVkLXNvdXJjZQ";
const DESTINATION_ID: &str = "c2ltdWxhdGVkLXRhcmdldA";

pub(super) const PLAIN: &str = "plain";
pub(super) const COMPACTED: &str = "compacted";
pub(super) const TRANSACTIONAL: &str = "transactional";
/// Created while the mirror runs.
pub(super) const ADDED: &str = "added";
/// The only topic whose retention deletes records.
pub(super) const EXPIRING: &str = "expiring";
/// The topic of the surprise. Only the driver writes it.
pub(super) const VICTIM: &str = "victim";

const TOPICS: [(&str, Cleanup); 8] = [
    (PLAIN, Cleanup::DeleteRecords),
    (COMPACTED, Cleanup::Compaction),
    (TRANSACTIONAL, Cleanup::DeleteRecords),
    (ADDED, Cleanup::DeleteRecords),
    (EXPIRING, Cleanup::DeleteRecords),
    (VICTIM, Cleanup::DeleteRecords),
    (TRANSACTION_STATE_TOPIC, Cleanup::Compaction),
    (GROUP_METADATA_TOPIC, Cleanup::Compaction),
];

/// How long the clusters may take to meet one condition.
const CONDITION_TIME_MAX: Duration = Duration::from_secs(90);
const CALL_TIME_MAX: Duration = Duration::from_secs(5);
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

pub(super) type Verdict<T = ()> = Result<T, String>;
pub(super) type Partition = (&'static str, PartitionIndex);

/// The files of some of a cluster's nodes.
pub(super) type Backup = BTreeMap<NodeId, Vec<(PathBuf, Vec<u8>)>>;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Side {
    Source,
    Destination,
}

pub(super) struct Pair {
    pub(super) source: Cluster,
    pub(super) destination: Cluster,
    /// The mirror that is described, resumed and promoted.
    pub(super) mirror: &'static str,
    pub(super) writers: Rc<Writers>,
    pub(super) histories: BTreeMap<Partition, History>,
    /// A request to pause was sent, and may take effect at any later time.
    pub(super) may_be_paused: bool,
    /// The delayed packets that are known to have arrived.
    pub(super) delayed_count: u64,
    pub(super) tally: Tally,
}

impl Pair {
    pub(super) fn new(sim: &Rc<Simulation>, broken: Option<BrokenReplication>) -> Pair {
        let new_cluster = |id, node_counts: [NodeId; 3], has_tiering: bool| {
            let mut random = sim.random(id);
            let node_count = node_counts[random.below(3) as usize];
            let plan = Plan::power_safe(sim, &mut random, node_count, &TOPICS, has_tiering);
            plan.cluster_id.set(id);
            logging::info!("{plan:?}");
            let store = has_tiering.then(|| Store::new(sim.random("store")));
            Cluster::new(Rc::clone(sim), Shared::new(plan, random, store), broken)
        };
        let source = new_cluster(SOURCE_ID, [1, 1, 3], false);
        let mut destination = new_cluster(DESTINATION_ID, [1, 3, 3], is_tiered_seed(sim.seed()));
        if destination.shared.one_in(3) {
            destination.shard_moves.0 = Some(RandomMoves::default());
        }
        let mut tally = Tally::default();
        Event::ALL.iter().for_each(|it| tally.add(it.name(), 0));
        Pair {
            source,
            destination,
            mirror: MIRROR,
            writers: Rc::default(),
            histories: BTreeMap::new(),
            may_be_paused: false,
            delayed_count: 0,
            tally,
        }
    }

    pub(super) fn cluster(&mut self, side: Side) -> &mut Cluster {
        match side {
            Side::Source => &mut self.source,
            Side::Destination => &mut self.destination,
        }
    }

    pub(super) fn history(&mut self, partition: Partition) -> &mut History {
        self.histories
            .get_mut(&partition)
            .expect("a created partition")
    }

    pub(super) fn partitions(&self) -> Vec<Partition> {
        self.histories.keys().copied().collect()
    }

    pub(super) fn below(&self, bound: u64) -> u64 {
        self.source.shared.below(bound)
    }

    pub(super) fn count(&mut self, event: Event) {
        self.source.log(format_args!("{}", event.name()));
        self.tally.add(event.name(), 1);
    }

    /// A move restarts a partition's copy, so incessant moves count as a fault.
    pub(super) fn suspend_shard_moves(&self, is_suspended: bool) {
        for cluster in [&self.source, &self.destination] {
            if let Some(moves) = &cluster.shard_moves.0 {
                moves.set_suspended(is_suspended);
            }
        }
    }

    pub(super) fn violation(&self) -> Option<String> {
        let of_source = self
            .source
            .shared
            .violation()
            .map(|it| format!("source: {it}"));
        of_source.or_else(|| self.destination.shared.violation())
    }

    pub(super) fn run_for(&mut self, duration: Duration) {
        let end = self.source.sim.now() + duration;
        while self.source.sim.now() < end && self.violation().is_none() {
            self.source.run_for(Duration::from_millis(1));
            self.destination.run_for(Duration::from_millis(1));
        }
    }

    /// Repeats `attempt` until it succeeds. Its last error is a violation if that takes too long.
    pub(super) fn eventually<T>(
        &mut self,
        goal: &str,
        attempt: impl Fn(&mut Pair) -> Verdict<T>,
    ) -> Verdict<T> {
        let deadline = self.source.sim.now() + CONDITION_TIME_MAX;
        loop {
            match (attempt(self), self.violation()) {
                (_, Some(violation)) => return Err(violation),
                (Ok(value), _) => return Ok(value),
                (Err(text), _) if self.source.sim.now() >= deadline => {
                    return Err(format!(
                        "cannot {goal} within {CONDITION_TIME_MAX:?}: {text}"
                    ));
                }
                (Err(text), _) => self.source.log(format_args!("cannot {goal} yet: {text}")),
            }
            self.run_for(CHECK_INTERVAL);
        }
    }

    pub(super) fn call<T: 'static, F: Future<Output = Verdict<T>> + 'static>(
        &mut self,
        side: Side,
        client: impl Fn(Link) -> F,
    ) -> Verdict<T> {
        let result = self.cluster(side).run_client(CALL_TIME_MAX, client);
        result.ok_or_else(|| format!("{side:?} did not respond"))?
    }

    pub(super) fn admin<
        T: 'static,
        E: Display + 'static,
        F: Future<Output = Result<T, E>> + 'static,
    >(
        &mut self,
        side: Side,
        request: impl FnOnce(Admin) -> F + Clone + 'static,
    ) -> Verdict<T> {
        self.call(side, |link| {
            let request = request.clone();
            let mut options = ClientOptions::new(&servers_of(&link.shared));
            options.connect_timeout = Duration::from_millis(500);
            options.allow_auto_create_topics = false;
            async move {
                let client = Client::connect(&link.reactor, options).await;
                let admin = Admin::new(&client.map_err(|it| it.to_string())?);
                request(admin).await.map_err(|it| it.to_string())
            }
        })
    }

    pub(super) fn send(
        &mut self,
        side: Side,
        partition: Partition,
        batch: &Batch,
    ) -> Verdict<Offset> {
        self.call(side, |mut link| {
            let batch = batch.clone();
            async move { batch.send(&mut link, partition).await }
        })
    }

    /// Creates a topic in the source.
    pub(super) fn create_topic(
        &mut self,
        name: &'static str,
        partition_count: i32,
        configs: &[(&str, &str)],
    ) -> Verdict {
        let topic = NewTopic {
            name: name.to_owned(),
            partition_count: Some(partition_count),
            replication_factor: None,
            configs: configs
                .iter()
                .map(|it| (it.0.to_owned(), it.1.to_owned()))
                .collect(),
        };
        self.eventually("create a topic", |pair| {
            let topics = [topic.clone()];
            let results = pair.admin(Side::Source, move |it| async move {
                it.create_topics(&topics, false).await
            })?;
            id_of(&pair.source.shared, (name, 0)).map_err(|_| format!("{results:?}"))
        })?;
        let is_compacted = topic.configs.contains_key("cleanup.policy");
        (0..partition_count).for_each(|index| self.track((name, index), is_compacted));
        Ok(())
    }

    pub(super) fn track(&mut self, partition: Partition, is_compacted: bool) {
        self.histories
            .entry(partition)
            .or_insert_with(|| History::new(is_compacted));
        if partition.0 != VICTIM {
            self.writers.ends.borrow_mut().entry(partition).or_default();
        }
    }

    pub(super) fn delete_topic(&mut self, side: Side, name: &'static str) -> Verdict {
        let shared = Rc::clone(&self.cluster(side).shared);
        let id = id_of(&shared, (name, 0))?.topic_id;
        shared.metadata().deleted.insert(id);
        shared.store.iter().for_each(|it| it.permit_removal(id));
        self.eventually("delete a topic", |pair| {
            pair.admin(side, move |it| async move {
                it.delete_topics_by_id(&[id]).await
            })?;
            shared.metadata().check_deletions()
        })
    }

    pub(super) fn delete_records(&mut self, (topic, index): Partition, end: Offset) -> Verdict {
        self.admin(Side::Source, move |it| async move {
            it.delete_records(topic, &[(index, Some(end))])
                .await?
                .remove(0)
                .map(drop)
        })
    }

    pub(super) fn pause(&mut self) -> Verdict {
        self.may_be_paused = true;
        self.admin(Side::Destination, |it| async move {
            it.pause_mirror(MIRROR).await
        })
    }

    pub(super) fn resume(&mut self, accepts_gaps: bool) -> Verdict {
        self.check_stored_stops();
        let name = self.mirror;
        self.admin(Side::Destination, move |it| async move {
            it.resume_mirror(name, accepts_gaps).await
        })
    }
}

impl Cluster {
    /// Takes an atomic snapshot of all nodes.
    pub(super) fn back_up(&self) -> Backup {
        let ids = self.nodes.keys();
        ids.map(|&id| (id, self.read_tree(id, Path::new(LOG_DIRECTORY))))
            .collect()
    }

    /// Restarts the nodes of a backup on their files. A node without files is formatted.
    pub(super) fn restore(&mut self, backup: Backup) {
        backup
            .keys()
            .for_each(|&id| self.end_and_wait(id, Ending::Kill));
        self.run_for(LATE_WRITE_WAIT);
        if backup.len() == self.nodes.len() {
            *self.shared.metadata() = MetadataChecker::default();
        }
        for (id, files) in backup {
            self.replace_files(id, &files);
            if files.is_empty() {
                self.format(id);
            }
            self.start(id);
        }
    }
}

pub(super) fn servers_of(shared: &Shared) -> String {
    let ids = shared.shuffled(shared.plan.ids()).into_iter();
    Vec::from_iter(ids.map(|id| shared.plan.address(id).to_string())).join(",")
}

pub(super) fn id_of(shared: &Shared, partition: Partition) -> Verdict<TopicIdPartition> {
    let metadata = shared.metadata();
    let found = metadata
        .live()
        .find(|(of, it)| (it.topic.name, of.partition) == partition);
    found
        .map(|it| it.0)
        .ok_or_else(|| format!("{partition:?} does not exist"))
}

pub(super) fn leader_of(shared: &Shared, partition: Partition) -> Verdict<NodeId> {
    let of = id_of(shared, partition)?;
    let leader = shared.metadata().partitions[&of].latest.leader;
    (leader >= 0)
        .then_some(leader)
        .ok_or_else(|| format!("{partition:?} has no leader"))
}

pub(super) fn check_code(code: i16) -> Verdict {
    KafkaErrorCode::error_of(code).map_or(Ok(()), |it| Err(it.to_string()))
}
