//! The final check, which reads every partition of every expected topic from start to end.

use std::ops::Range;
use std::time::Duration;

use ringlog_client::client::{
    Admin, Client, ClientError, FetchOptions, FetchedPartition, Fetcher, OffsetReset, OffsetSpec,
    StartOffset,
};
use ringlog_protocol::types::{LeaderEpoch, Offset, Timestamp, TopicId};

use super::cast::Cast;
use super::{admin, damaged, groups, lookups};
use crate::checker::{Invariant, Lifecycle};

/// How many times, and at what interval, to check whether acknowledged records are readable yet.
const LOOKS_MAX: u32 = 50;
const LOOK_INTERVAL: Duration = Duration::from_millis(20);

/// Reads and checks everything, on a world in which nothing fails any more.
pub(crate) async fn inspect(cast: Cast) {
    let client = cast.connect(cast.options(5)).await;
    match inspect_all(&cast, &client).await {
        Ok(()) => {}
        Err(error @ ClientError::Corrupt { .. }) => cast.ledger.got_corruption(&error),
        Err(error) => cast.ledger.violated(
            Invariant::Liveness
                .broken(format!("an operation failed after faults stopped: {error}")),
        ),
    }
}

async fn inspect_all(cast: &Cast, client: &Client) -> Result<(), ClientError> {
    let admin = Admin::new(client);
    admin::list(cast, &admin).await?;
    if cast.ledger.scenario.groups.has_groups() {
        groups::inspect(cast, client).await?;
    }
    let alive: Vec<(TopicId, String, usize)> = {
        let topics = cast.ledger.topics.borrow();
        let alive = topics
            .iter()
            .filter(|(_, t)| t.lifecycle == Lifecycle::Alive);
        alive
            .map(|(id, topic)| (id, topic.name.clone(), topic.partition_count))
            .collect()
    };
    for (topic_id, name, partition_count) in alive {
        for partition in 0..partition_count as i32 {
            if damaged::is_corrupt(cast, topic_id, partition) {
                damaged::inspect(cast, client, topic_id, (&name, partition)).await;
                continue;
            }
            let end = settled_end(cast, &admin, topic_id, (&name, partition)).await?;
            let known = cast.ledger.known_bounds(topic_id)[partition as usize];
            let read = read_all(cast, client, topic_id, (&name, partition), end).await?;
            cast.ledger
                .ranges(topic_id, partition, read.offsets.clone(), known);
            // Check the bounds last, so that lost records are reported as a loss and not as a
            // decreased high watermark.
            for fetched in &read.fetched {
                cast.ledger.bounds(topic_id, fetched, known);
            }
            lookups::by_time(cast, &admin, topic_id, (&name, partition), &read).await?;
            lookups::by_epoch(cast, topic_id, (&name, partition), &read).await;
        }
    }
    Ok(())
}

/// Returns a partition's end once all acknowledged records are readable, or never will be. With
/// acks=1, the high watermark advances only after the acknowledgement.
async fn settled_end(
    cast: &Cast,
    admin: &Admin,
    topic_id: TopicId,
    (name, partition): (&str, i32),
) -> Result<Offset, ClientError> {
    let mut looks = 0;
    loop {
        let latest = [(partition, OffsetSpec::Latest)];
        let listed = admin.list_offsets(name, &latest).await?;
        let end = listed.first().copied().flatten().unwrap_or(-1);
        let is_settled = {
            let mut topics = cast.ledger.topics.borrow_mut();
            let checker = topics.partition_mut(topic_id, partition);
            checker.and_then(|checker| checker.check_end(end)).is_ok()
        };
        looks += 1;
        if is_settled || looks == LOOKS_MAX {
            return Ok(end);
        }
        cast.reactor.sleep(LOOK_INTERVAL).await;
    }
}

/// A partition as it was read.
pub(super) struct Read {
    /// The range may end later than expected, because a request of a long-closed connection may
    /// still be applied.
    pub(super) offsets: Range<Offset>,
    /// The timestamp of each record.
    pub(super) times: Vec<(Offset, Timestamp)>,
    /// The leader epoch of each batch.
    pub(super) epochs: Vec<(Offset, LeaderEpoch)>,
    fetched: Vec<FetchedPartition>,
}

/// Reads from the start up to `end` at least.
async fn read_all(
    cast: &Cast,
    client: &Client,
    topic_id: TopicId,
    (name, partition): (&str, i32),
    end: Offset,
) -> Result<Read, ClientError> {
    let mut options = FetchOptions::default();
    // Retention may delete meanwhile.
    options.reset = OffsetReset::Earliest;
    let fetcher = Fetcher::new(client, options);
    let earliest = StartOffset::Earliest;
    let start = fetcher.assign(name, partition, earliest).await?;
    let mut position = start;
    let (mut times, mut epochs, mut all) = (Vec::new(), Vec::new(), Vec::new());
    while position < end {
        let fetched = fetcher.next().await?;
        times.extend(cast.ledger.read(topic_id, &fetched));
        let batches = fetched.batches();
        epochs.extend(batches.map(|batch| (batch.base_offset, batch.partition_leader_epoch)));
        position = fetched.next_offset;
        all.push(fetched);
    }
    Ok(Read {
        offsets: start..position.max(end),
        times,
        epochs,
        fetched: all,
    })
}
