//! Runs the producers and consumers of a load on this machine.
//!
//! Clients are numbered: first the producers, then the members of the groups.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use ringlog_io::{Notify, Reactor, Shards, available_cpus};

use crate::clients;
use crate::load::POLL_INTERVAL;
use crate::load::end_to_end::{self, Group};
use crate::load::producer::{self, ProducePlan, Produced, ProducerThread};
use crate::options::THREAD_COUNT_MAX;

/// How often a thread checks whether the load has ended.
const END_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// Producers with a fixed rate share a thread up to this load, which leaves it mostly idle even
/// with a request for each record. One wake-up then serves several of them.
const THREAD_RECORDS_PER_S: u64 = 10_000;
const THREAD_BYTES_PER_S: u64 = 10_000_000;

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
        let cpu_count = available_cpus().len();
        let needed = plan
            .rate
            .map(|rate| threads_for_rate(rate, plan.record_size));
        let mut threads = divide(&indexes[..producer_count], needed, cpu_count);
        let producer_thread_count = threads.len();
        threads.extend(divide(&indexes[producer_count..], None, cpu_count));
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

fn threads_for_rate(rate: u64, record_size: usize) -> usize {
    let for_bytes = rate
        .saturating_mul(record_size as u64)
        .div_ceil(THREAD_BYTES_PER_S);
    rate.div_ceil(THREAD_RECORDS_PER_S).max(for_bytes) as usize
}

/// Deals the clients out to the `needed` threads, but at most one per CPU. If the need is unknown,
/// each client gets a thread unless there are too many.
fn divide(indexes: &[usize], needed: Option<usize>, cpu_count: usize) -> Vec<Vec<usize>> {
    let count = match needed {
        Some(count) => count.min(cpu_count),
        None if indexes.len() > THREAD_COUNT_MAX => cpu_count,
        None => indexes.len(),
    };
    let count = count.min(indexes.len()).min(THREAD_COUNT_MAX);
    let own = |first: usize| indexes[first..].iter().copied().step_by(count).collect();
    (0..count).map(own).collect()
}

async fn run_thread(
    reactor: Reactor,
    plan: Arc<ProducePlan>,
    groups: Arc<[Group]>,
    indexes: Vec<usize>,
) -> Result<Results> {
    let thread = Rc::new(ProducerThread {
        produced: RefCell::new(Produced::new()),
        started: Notify::new(),
    });
    let client = |index| {
        run_client(
            reactor.clone(),
            Arc::clone(&plan),
            Arc::clone(&groups),
            Rc::clone(&thread),
            index,
        )
    };
    let tasks = Vec::from_iter(indexes.iter().map(|index| reactor.spawn(client(*index))));
    while indexes[0] < plan.producer_count && !plan.state.is_started() {
        reactor.sleep(POLL_INTERVAL).await;
    }
    thread.started.notify_all();
    while !plan.state.is_released() {
        reactor.sleep(END_CHECK_INTERVAL).await;
    }
    // Ending the thread drops the clients, which might otherwise retry for minutes.
    anyhow::ensure!(!plan.state.is_cancelled(), "the load was cancelled");
    let mut results = Results::new();
    for (index, task) in indexes.into_iter().zip(tasks) {
        results
            .counts
            .extend(task.await?.map(|counts| (index, counts)));
    }
    results.produced = thread.produced.replace(results.produced);
    Ok(results)
}

/// Returns a producer's acknowledged records by partition, and `None` for a consumer.
async fn run_client(
    reactor: Reactor,
    plan: Arc<ProducePlan>,
    groups: Arc<[Group]>,
    thread: Rc<ProducerThread>,
    index: usize,
) -> Result<Option<Vec<u64>>> {
    if let Some(member) = index.checked_sub(plan.producer_count) {
        let group = &groups[member / plan.member_count];
        return end_to_end::run_member(&reactor, &plan, group)
            .await
            .map(|()| None);
    }
    let results = producer::produce(&reactor, &plan, index, &thread).await;
    plan.state.record_failure(&results);
    plan.state.end_producer();
    // An agent sees only part of a group, so the driver decides when the group has all records.
    if !plan.state.is_remote() {
        let counts = results.as_deref().ok();
        for group in groups.iter() {
            group.end_producer(&plan, index, counts);
        }
    }
    if results.is_err() {
        plan.state.stop();
    }
    plan.state.set_finished();
    results.map(Some)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fixed_rate_decides_the_number_of_threads() {
        for (clients, rate, size, expected) in [
            (50, Some(5000), 1024, 1),
            (50, Some(300), 100_000, 3),
            (1000, Some(1_000_000), 100, 8),
            (2, Some(1_000_000), 100, 2),
            (50, None, 100, 50),
            (1000, None, 100, 8),
            (0, None, 100, 0),
        ] {
            let indexes = Vec::from_iter(0..clients);
            let threads = divide(&indexes, rate.map(|it| threads_for_rate(it, size)), 8);
            let mut dealt = threads.concat();
            dealt.sort_unstable();
            assert_eq!((threads.len(), dealt), (expected, indexes));
        }
    }
}
