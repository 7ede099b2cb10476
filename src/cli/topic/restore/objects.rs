//! Checks that the store has all objects of a topic.

use std::collections::VecDeque;
use std::sync::Arc;

use anyhow::{Result, ensure};
use ringlog_config::StoreSettings;
use ringlog_io::Reactor;
use ringlog_storage::remote::catalog::StoredTopic;
use ringlog_storage::remote::{PartitionKeys, RemoteError, Store, find_fault};

use super::stored::with_store;

/// Segments that are checked at the same time.
const CONCURRENT_COUNT_MAX: usize = 16;

/// The check ends after this many faults.
const FAULT_COUNT_MAX: usize = 10;

pub(super) fn check(settings: &StoreSettings, topic: &StoredTopic) -> Result<()> {
    let topic = Arc::new(topic.clone());
    let find = move |reactor, store| find_faults(reactor, store, Arc::clone(&topic));
    let faults = with_store(settings, find)?;
    let more = if faults.len() < FAULT_COUNT_MAX {
        ""
    } else {
        "; and possibly more"
    };
    ensure!(
        faults.is_empty(),
        "the stored topic is incomplete: {}{more}. Finish copying the store, or pass \
         --skip-object-check to restore the rest",
        faults.join("; ")
    );
    Ok(())
}

async fn find_faults(
    reactor: Reactor,
    store: Store,
    topic: Arc<StoredTopic>,
) -> Result<Vec<String>, RemoteError> {
    let partitions = (0..).take(topic.description.partition_count as usize);
    let absent = partitions.filter(|it| !topic.manifests.contains_key(it));
    let absent = absent.map(|it| format!("partition {it} has no manifest"));
    let mut faults = Vec::from_iter(absent.take(FAULT_COUNT_MAX));
    let segments = (topic.manifests.iter())
        .flat_map(|(&partition, it)| it.segments().iter().map(move |&it| (partition, it)));
    let mut checks = segments.map(|(partition, segment)| {
        let keys = PartitionKeys::borrowing(&topic.directory, partition, &topic.lenders);
        let (store, offsets) = (store.clone(), segment.id.base_offset..segment.end_offset);
        reactor.spawn(async move {
            let describe = |it| format!("partition {partition} lacks offsets {offsets:?} ({it})");
            let found = find_fault(&store, &keys, &segment).await;
            found.map(|fault| fault.map(describe))
        })
    });
    let mut running = VecDeque::from_iter(checks.by_ref().take(CONCURRENT_COUNT_MAX));
    while faults.len() < FAULT_COUNT_MAX
        && let Some(check) = running.pop_front()
    {
        faults.extend(check.await?);
        running.extend(checks.next());
    }
    Ok(faults)
}
