//! Runs the producers and consumers of a load on this machine.
//!
//! Clients are numbered: first the producers, then the members of the groups.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use ringlog::io::{Reactor, Shards, available_cpus};

use crate::load::clients;
use crate::load::end_to_end::{self, Group};
use crate::load::producer::{self, ProducePlan, Produced};
use crate::options::THREAD_COUNT_MAX;

/// How often a thread checks whether the load has ended.
const END_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// What some producers have done together.
#[derive(serde::Serialize, serde::Deserialize)]
pub(crate) struct Results {
    /// The acknowledged records of each producer, by partition.
    pub(crate) counts: BTreeMap<usize, Vec<u64>>,
    pub(crate) produced: Produced,
}

impl Results {
    pub(crate) fn new() -> Results {
        Results {
            counts: BTreeMap::new(),
            produced: Produced::new(),
        }
    }

    pub(crate) fn merge(&mut self, other: Results) {
        self.counts.extend(other.counts);
        self.produced.merge(other.produced);
    }
}

pub(crate) struct ClientThreads {
    shards: Shards<Result<Results>>,
    /// These threads come first.
    pub(crate) producer_thread_count: usize,
}

impl ClientThreads {
    /// Starts all threads together, so that they have one clock. `indexes` are ascending.
    pub(crate) fn start(
        plan: &Arc<ProducePlan>,
        groups: &Arc<[Group]>,
        indexes: &[usize],
    ) -> Result<ClientThreads> {
        let producer_count = indexes.partition_point(|index| *index < plan.producer_count);
        let mut threads = divide(&indexes[..producer_count]);
        let producer_thread_count = threads.len();
        threads.extend(divide(&indexes[producer_count..]));
        let (plan, groups) = (Arc::clone(plan), Arc::clone(groups));
        let shards = clients::start(threads.len(), move |reactor| {
            let indexes = threads[reactor.shard().index()].clone();
            run_thread(reactor, Arc::clone(&plan), Arc::clone(&groups), indexes)
        })?;
        Ok(ClientThreads {
            shards,
            producer_thread_count,
        })
    }

    pub(crate) fn join(self) -> Result<Results> {
        let mut results = Results::new();
        for result in self.shards.join() {
            results.merge(result??);
        }
        Ok(results)
    }
}

/// Gives each client its own thread or, if there are too many, each CPU.
fn divide(indexes: &[usize]) -> Vec<Vec<usize>> {
    let per_thread = match indexes.len() {
        0..=THREAD_COUNT_MAX => 1,
        count => count.div_ceil(available_cpus().len().min(THREAD_COUNT_MAX)),
    };
    indexes.chunks(per_thread).map(<[usize]>::to_vec).collect()
}

async fn run_thread(
    reactor: Reactor,
    plan: Arc<ProducePlan>,
    groups: Arc<[Group]>,
    indexes: Vec<usize>,
) -> Result<Results> {
    let client = |index| {
        run_client(
            reactor.clone(),
            Arc::clone(&plan),
            Arc::clone(&groups),
            index,
        )
    };
    let tasks = Vec::from_iter(
        indexes
            .into_iter()
            .map(|index| reactor.spawn(client(index))),
    );
    while !plan.state.is_released() {
        reactor.sleep(END_CHECK_INTERVAL).await;
    }
    // Ending the thread drops the clients, which might otherwise retry for minutes.
    anyhow::ensure!(!plan.state.is_cancelled(), "the load was cancelled");
    let mut results = Results::new();
    for task in tasks {
        if let Some(of_producer) = task.await? {
            results.merge(of_producer);
        }
    }
    Ok(results)
}

async fn run_client(
    reactor: Reactor,
    plan: Arc<ProducePlan>,
    groups: Arc<[Group]>,
    index: usize,
) -> Result<Option<Results>> {
    if let Some(member) = index.checked_sub(plan.producer_count) {
        let group = &groups[member / plan.member_count];
        return end_to_end::run_member(&reactor, &plan, group)
            .await
            .map(|()| None);
    }
    let results = producer::produce(&reactor, &plan, index).await;
    plan.state.record_failure(&results);
    plan.state.end_producer();
    // An agent sees only part of a group, so the driver decides when the group has all records.
    if !plan.state.is_remote() {
        let counts = results.as_ref().ok().map(|it| &it.counts[&index][..]);
        for group in groups.iter() {
            group.end_producer(&plan, index, counts);
        }
    }
    plan.state.finish(&reactor, results.is_err()).await;
    results.map(Some)
}
