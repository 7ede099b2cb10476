//! The final check of a partition with corrupt files. Intact records must be readable, corrupt ones
//! must fail for a reported reason, and no read may return anything else.

use std::time::Duration;

use ringlog_client::client::{
    Admin, Client, ClientError, FetchOptions, FetchedPartition, Fetcher, OffsetReset, OffsetSpec,
    StartOffset,
};
use ringlog_protocol::types::{Offset, PartitionIndex, TopicId};

use super::cast::Cast;
use crate::checker::Invariant;

/// A read counts as failed after this time, because a client retries an offline partition for ever.
const READ_TIME_MAX: Duration = Duration::from_secs(2);

pub(super) fn is_corrupt(cast: &Cast, topic_id: TopicId, partition: PartitionIndex) -> bool {
    let mut topics = cast.ledger.topics.borrow_mut();
    let checker = topics.partition_mut(topic_id, partition);
    checker.is_ok_and(|checker| checker.is_corrupt())
}

pub(super) async fn inspect(
    cast: &Cast,
    client: &Client,
    topic_id: TopicId,
    (name, partition): (&str, PartitionIndex),
) {
    let admin = Admin::new(client);
    let known = cast.ledger.known_bounds(topic_id)[partition as usize];
    let ends = [OffsetSpec::Earliest, OffsetSpec::Latest].map(|spec| (partition, spec));
    let mut listed = Vec::new();
    for end in ends {
        match admin.list_offsets(name, &[end]).await {
            Ok(offsets) => listed.push(offsets.first().copied().flatten().unwrap_or(-1)),
            // The whole partition is offline.
            Err(error) => return refused(cast, topic_id, partition, &error.to_string()),
        }
    }
    let [start, mut end] = listed[..] else {
        return;
    };
    let mut position = start;
    while position < end && !cast.ledger.is_violated() {
        let failed = match read(cast, client, (name, partition), position).await {
            Ok(fetched) => {
                cast.ledger.read(topic_id, &fetched);
                position = fetched.next_offset;
                // A request of a connection that is long dead may still be carried out.
                end = end.max(position);
                continue;
            }
            Err(failed) => failed,
        };
        let Some(next) = readable_after(cast, topic_id, partition, position) else {
            let text = format!("offset {position} is intact but cannot be read: {failed}");
            let mut fault = Invariant::Kept.broken(text);
            fault = cast
                .ledger
                .topics
                .borrow()
                .named(topic_id, partition, fault);
            return cast.ledger.violated(fault);
        };
        refused(cast, topic_id, partition, &failed);
        position = next;
    }
    cast.ledger.ranges(topic_id, partition, start..end, known);
}

async fn read(
    cast: &Cast,
    client: &Client,
    (name, partition): (&str, PartitionIndex),
    position: Offset,
) -> Result<FetchedPartition, String> {
    let reading = async {
        let mut options = FetchOptions::default();
        // Retention may delete meanwhile.
        options.reset = OffsetReset::Earliest;
        let fetcher = Fetcher::new(client, options);
        let start = StartOffset::Offset(position);
        fetcher.assign(name, partition, start).await?;
        loop {
            let fetched = fetcher.next().await?;
            if fetched.next_offset > position {
                return Ok::<_, ClientError>(fetched);
            }
        }
    };
    match cast.reactor.timeout(READ_TIME_MAX, reading).await {
        Some(Ok(fetched)) => Ok(fetched),
        Some(Err(error @ ClientError::Corrupt { .. })) => {
            cast.ledger.got_corruption(&error);
            Err(error.to_string())
        }
        Some(Err(error)) => Err(error.to_string()),
        None => Err(format!("no response within {READ_TIME_MAX:?}")),
    }
}

fn readable_after(
    cast: &Cast,
    topic_id: TopicId,
    partition: PartitionIndex,
    offset: Offset,
) -> Option<Offset> {
    let mut topics = cast.ledger.topics.borrow_mut();
    let checker = topics.partition_mut(topic_id, partition).ok()?;
    checker.readable_after(offset)
}

/// Checks that the corruption that caused a rejection was reported, with its file and position.
fn refused(cast: &Cast, topic_id: TopicId, partition: PartitionIndex, why: &str) {
    cast.note(|| format!("{topic_id}-{partition} is corrupt: {why}"));
    cast.ledger.record_reports();
    let mut topics = cast.ledger.topics.borrow_mut();
    let checker = topics.partition_mut(topic_id, partition);
    let is_reported = checker.is_ok_and(|checker| checker.is_corruption_reported());
    if !is_reported {
        let text = format!("a read was rejected, but no corruption was reported: {why}");
        let fault = Invariant::DamageReported.broken(text);
        cast.ledger
            .violated(topics.named(topic_id, partition, fault));
    }
}
