//! The object store of a single broker's seed, and what tiering must achieve after the faults.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use ringlog_client::client::{Admin, ClientError, ConfigTarget};
use ringlog_protocol::types::{PartitionIndex, TopicId, TopicIdPartition};

use super::{BROKER, Driver, Incarnation, STEP_COUNT_MAX, WAIT_MAX};
use crate::checker::Invariant;
use crate::clients::Cast;
use crate::segments::Replica;
use crate::tiering::{LocalRetention, Store, TieringEvent};
use crate::transactions::Host;

const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// A broker repeats the error of a corrupt download for less than this.
const FAILURE_MEMORY_MAX: Duration = Duration::from_secs(2);

/// A topic that is or may have been tiered.
struct TieredTopic {
    name: String,
    topic_id: TopicId,
    retention: LocalRetention,
    is_enabled: bool,
    /// The partitions in which nothing can stop uploads for good.
    partitions: BTreeSet<PartitionIndex>,
}

impl Driver {
    pub(crate) fn store(&self) -> Option<&Store> {
        self.ledger.store.as_ref()
    }

    pub(super) fn start_store_outages(&self) {
        if let Some(store) = self.store() {
            let node = self.ledger.scenario.config.node_id;
            store.start_outages(&self.sim, self.client_machine, &[node]);
        }
    }

    pub(super) fn may_begin_store_outage(&self) -> bool {
        self.store().is_some_and(Store::may_begin_outage)
    }

    /// Call after the clients have finished, which they did `during_outage` or not.
    pub(super) fn heal_store(&self, incarnation: &Incarnation, during_outage: bool) {
        if let Some(store) = self.store() {
            store.heal();
            if during_outage {
                store.count(TieringEvent::LiveDuringOutage);
            }
            if store.has_corrupted_reads() {
                self.go_on(incarnation, STEP_COUNT_MAX, FAILURE_MEMORY_MAX, |_| false);
            }
        }
    }

    /// Requires uploads, local retention and the collection of orphans to catch up.
    pub(super) fn await_tiering(&self, incarnation: &Incarnation) {
        let Some(store) = self.store().filter(|_| !self.ledger.is_violated()) else {
            return;
        };
        let deadline = self.sim.now() + WAIT_MAX;
        let verdict = self.tiered_topics(incarnation).and_then(|topics| {
            loop {
                let verdict = self.check_tiering(store, &topics);
                let has_ended =
                    self.ledger.is_violated() || !self.sim.is_running(incarnation.process);
                if verdict.is_ok() || has_ended || self.sim.now() >= deadline {
                    return verdict.map(|()| topics);
                }
                self.go_on(incarnation, STEP_COUNT_MAX, CHECK_INTERVAL, |_| false);
            }
        });
        match verdict {
            Ok(topics) => (topics.iter().flat_map(|topic| &topic.partitions))
                .for_each(|_| store.count(TieringEvent::CaughtUp)),
            Err(text) => {
                let text = format!("{WAIT_MAX:?} after the last fault, {text}");
                self.ledger.violated(Invariant::Liveness.broken(text));
            }
        }
    }

    fn tiered_topics(&self, incarnation: &Incarnation) -> Result<Vec<TieredTopic>, String> {
        let result = Rc::new(RefCell::new(None));
        let process = self.sim.start(self.client_machine, 1, |reactor| {
            let (cast, result) = (Cast::new(reactor, self.ledger.clone()), result.clone());
            async move { drop(result.replace(Some(describe(&cast).await))) }
        });
        self.go_on(incarnation, STEP_COUNT_MAX, WAIT_MAX, |_| {
            !self.sim.is_running(process)
        });
        let described = result.take().ok_or("the topics cannot be described")?;
        described.map_err(|error| format!("the topics cannot be described: {error}"))
    }

    fn check_tiering(&self, store: &Store, topics: &[TieredTopic]) -> Result<(), String> {
        store.settle_disputes(|of| self.ledger.may_be_corrupt([of.topic_id]));
        for topic in topics {
            for &partition in &topic.partitions {
                let (topic_id, name) = (topic.topic_id, format!("{}-{partition}", topic.name));
                let of = TopicIdPartition {
                    topic_id,
                    partition,
                };
                let roots = self.ledger.scenario.config.log_dirs.iter();
                let mut directories = roots.map(|root| root.join(&name));
                let directory =
                    directories.find(|it| crate::damage::is_of(&self.sim, BROKER, it, topic_id));
                let verdict = match directory {
                    _ if !topic.is_enabled => store.check_disabled(&topic.name, of),
                    Some(directory) => {
                        let log = Replica::read(&self.sim, BROKER, &directory, usize::MAX);
                        store.check_leader((&topic.name, of), topic.retention, &log)
                    }
                    // The file with the topic ID may be corrupt.
                    None => Ok(()),
                };
                verdict.map_err(|text| format!("{name}: {text}"))?;
            }
        }
        // A partition that is offline collects no orphans.
        if self.ledger.has_corruption() {
            return store.check_topics_removed();
        }
        store.check_collected()
    }
}

/// Asks the broker, because a change of settings may have had an unknown outcome.
async fn describe(cast: &Cast) -> Result<Vec<TieredTopic>, ClientError> {
    const KEY: &str = "remote.storage.enable";
    let (ledger, mut topics) = (&cast.ledger, Vec::new());
    let admin = Admin::new(&cast.connect(cast.options(5)).await);
    for view in admin.describe_topics(None).await? {
        let name = view.name.to_string();
        let mut partitions: BTreeSet<_> = (0..view.partitions.len() as PartitionIndex).collect();
        let retention = if let Some(plan) = &ledger.scenario.transactions {
            let topic = plan.topic(&name);
            // A transaction that the coordinator has lost holds back the last stable offset.
            let state = (ringlog_state::metadata::TRANSACTION_STATE_TOPIC, 0);
            partitions.retain(|&index| {
                topic.is_some_and(|it| !ledger.may_lose((it.name, index)))
                    && !ledger.may_lose(state)
            });
            topic.and_then(|topic| topic.local_retention)
        } else {
            partitions.retain(|_| !ledger.may_be_corrupt([view.topic_id]));
            let plan = ledger.scenario.topics.iter().find(|it| it.name == name);
            plan.and_then(|plan| plan.local_retention)
        };
        let Some(retention) = retention else {
            continue;
        };
        let target = ConfigTarget::Topic(name.clone());
        let entries = admin.describe_configs(&target, Some(&[KEY])).await?;
        topics.push(TieredTopic {
            name,
            topic_id: view.topic_id,
            retention,
            is_enabled: entries.iter().any(|it| it.value.as_deref() == Some("true")),
            partitions,
        });
    }
    Ok(topics)
}
