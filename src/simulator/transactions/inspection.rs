//! After the faults, every transaction must end, and every record and offset must be readable.

use std::rc::Rc;
use std::time::Duration;

use ringlog_io::Reactor;
use ringlog_protocol::messages::{DescribeTransactionsRequest, TransactionalId};
use ringlog_protocol::types::{KafkaErrorCode, Monotonic, Offset};
use ringlog_state::metadata::GROUP_METADATA_TOPIC;

use super::event::Event;
use super::link::{Link, Target};
use super::plan::{GROUP_COUNT, ID_COUNT, transactional_id};
use super::reader::{Bound, fetch_offset, list_offset, read};
use super::worker::Worker;
use super::world::{Partition, World};
use crate::Invariant;
use crate::wire::text;

/// Much longer than any transaction's timeout, and shorter than the drivers' own limits.
const SETTLE_TIME_MAX: Duration = Duration::from_secs(40);

/// Why a condition does not hold yet.
type Pending = Result<(), String>;

/// Call after the clients have finished.
pub(crate) async fn inspect(reactor: Reactor, world: Rc<World>) {
    let mut link = Link::new(&reactor, &world);
    let deadline = reactor.now() + SETTLE_TIME_MAX;
    // Set once the transactions have passed, if the seed has a share group.
    let mut worker: Option<Worker> = None;
    while !world.may_lose_state() {
        let inspected = match &mut worker {
            Some(worker) => worker.drain().await,
            None => inspect_once(&mut link, deadline).await,
        };
        let Err(reason) = inspected else {
            if worker.is_some() || !world.plan.has_share_group() {
                return;
            }
            worker = Some(Worker::new(&link));
            continue;
        };
        if reactor.now() >= deadline {
            let text = format!("{SETTLE_TIME_MAX:?} after the last request, {reason}");
            return world.fail(Invariant::Liveness.broken(text));
        }
        link.sleep_up_to(&[500]).await;
    }
}

async fn inspect_once(link: &mut Link, deadline: Monotonic) -> Pending {
    let world = Rc::clone(&link.world);
    for id in 0..ID_COUNT {
        let state = describe(link, id).await;
        let has_ended = |state: &str| state == "Empty" || state.starts_with("Complete");
        if !state.as_deref().is_some_and(has_ended) {
            return Err(format!("transactional ID {id} is in state {state:?}"));
        }
    }
    for group in (0..GROUP_COUNT).filter(|it| !world.may_lose(world.offsets_partition(*it))) {
        for id in 0..ID_COUNT {
            let fetched = fetch_offset(link, (group, id), true).await;
            fetched.ok_or_else(|| format!("group {group} has no stable offset for ID {id}"))?;
        }
    }
    let offsets = world.internal_partitions(GROUP_METADATA_TOPIC);
    for partition in offsets.into_iter().chain(world.partitions()) {
        if world.may_lose(partition) {
            world.count(Event::LossPermitted);
            continue;
        }
        let inspected = inspect_partition(link, partition, deadline).await;
        inspected.unwrap_or_else(|| Err(format!("{partition:?} cannot be read")))?;
        world.count(Event::Settled);
    }
    Ok(())
}

/// The state of a transactional ID.
async fn describe(link: &mut Link, id: usize) -> Option<String> {
    let ids = vec![TransactionalId(text(&transactional_id(id)))];
    let request = DescribeTransactionsRequest::default().with_transactional_ids(ids);
    let target = Target::TransactionCoordinator(id);
    let node = link.route(target).await?;
    let mut response = link.call(node, 0, &request).await?;
    let state = response.transaction_states.pop()?;
    if state.error_code == KafkaErrorCode::TRANSACTIONAL_ID_NOT_FOUND.code()
        && !link.world.history.borrow().is_initialized(id)
    {
        return Some("Empty".to_owned());
    }
    (link.result::<DescribeTransactionsRequest>(target, state.error_code, &[])).ok()?;
    Some(state.transaction_state.to_string())
}

/// Returns `None` if a request fails.
async fn inspect_partition(
    link: &mut Link,
    partition: Partition,
    deadline: Monotonic,
) -> Option<Pending> {
    let end = list_offset(link, partition, Bound::HighWatermark).await?;
    let stable = list_offset(link, partition, Bound::LastStable).await?;
    let known_end = link.world.history.borrow().known_end(partition);
    if stable < end || end < known_end {
        return Some(Err(format!(
            "{partition:?} has the last stable offset {stable} and the high watermark {end}; \
             offsets below {known_end} are acknowledged"
        )));
    }
    if partition.0 != GROUP_METADATA_TOPIC {
        let mut position = list_offset(link, partition, Bound::LogStart).await?;
        while position < end {
            position = read_some(link, partition, position, deadline).await?;
        }
    }
    Some(Ok(()))
}

/// Returns the offset after some records. A fetch of remote ones is empty until they have arrived.
async fn read_some(
    link: &mut Link,
    partition: Partition,
    position: Offset,
    deadline: Monotonic,
) -> Option<Offset> {
    while link.reactor.now() < deadline {
        let node = link.route(Target::Leader(partition)).await?;
        let next = read(link, node, partition, position).await?;
        if next > position {
            return Some(next);
        }
        link.world.host.store()?;
    }
    None
}
