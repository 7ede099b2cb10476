//! Reads and lists the topics of a store.

use std::io::Write;
use std::ops::Range;

use anyhow::{Context, Result, bail};
use ringlog_config::{StoreLocation, StoreSettings};
use ringlog_io::{Reactor, preflight_client, start, store};
use ringlog_node_cli::terminal::text::{write_json, write_table};
use ringlog_protocol::types::{Offset, PartitionIndex, TopicId};
use ringlog_storage::remote::catalog::{Catalog, StoredTopic, find_topics};
use ringlog_storage::remote::{Manifest, RemoteError, Store};
use serde_json::{Value, json};

use crate::client::session::reactor_options;

/// Returns the store's topics, or those called `name`, in the order of their names. It needs no
/// cluster.
pub(super) fn read(settings: &StoreSettings, name: Option<&str>) -> Result<Catalog> {
    // A broker creates the directory with its first object, so the store would seem empty.
    if let StoreLocation::Directory(path) = &settings.location {
        let context = || format!("cannot read the store {}", settings.location);
        std::fs::read_dir(path).with_context(context)?;
    }
    let name = name.map(str::to_owned);
    let mut catalog = with_store(settings, move |_, store| {
        let name = name.clone();
        async move { find_topics(&store, name.as_deref()).await }
    })?;
    (catalog.topics).sort_by(|a, b| (&a.name, a.topic_id).cmp(&(&b.name, b.topic_id)));
    Ok(catalog)
}

/// Runs `work` on a reactor of its own.
pub(super) fn with_store<
    T: Send + 'static,
    F: Future<Output = Result<T, RemoteError>> + 'static,
>(
    settings: &StoreSettings,
    work: impl Fn(Reactor, Store) -> F + Clone + Send + Sync + 'static,
) -> Result<T> {
    preflight_client()?;
    let backend = store::open(settings);
    let shards = start(reactor_options(), move |reactor| {
        let store = Store::new(&reactor, backend.clone());
        work(reactor, store)
    })?;
    let result = shards.join().into_iter().next();
    Ok(result.context("the store thread returned no result")???)
}

/// Fails if any topic is unreadable, or with `topic_id` if that one is.
pub(super) fn check_readable(catalog: &Catalog, topic_id: Option<TopicId>) -> Result<()> {
    let wanted = (catalog.unreadable.iter()).filter(|it| topic_id.is_none_or(|id| id == it.0));
    let faults = Vec::from_iter(wanted.map(|(_, error)| error.to_string()));
    if !faults.is_empty() {
        bail!(
            "cannot read every topic: {}. Restore these objects, or delete a corrupt manifest to \
             use the previous one",
            faults.join("; ")
        );
    }
    Ok(())
}

/// Picks the topic to restore from those that are called `name`.
pub(super) fn choose(
    catalog: Catalog,
    name: &str,
    topic_id: Option<TopicId>,
) -> Result<StoredTopic> {
    check_readable(&catalog, topic_id)?;
    let mut topics = catalog.topics;
    if topics.is_empty() {
        bail!("the store has no topic `{name}`; omit the name to list its topics");
    }
    let ids = Vec::from_iter(topics.iter().map(|it| it.topic_id.to_string())).join(", ");
    topics.retain(|it| topic_id.is_none_or(|id| id == it.topic_id));
    match topics.len() {
        1 => Ok(topics.remove(0)),
        0 => bail!("no stored topic `{name}` has that ID; pass one of these to --topic-id: {ids}"),
        count => bail!("{count} stored topics are called `{name}`; pass --topic-id: {ids}"),
    }
}

/// Returns the stored offsets of a partition. One without a manifest has none.
pub(super) fn offsets(topic: &StoredTopic, partition: PartitionIndex) -> Range<Offset> {
    let manifest = topic.manifests.get(&partition);
    manifest.map_or(0..0, |it| it.start_offset()..it.end_offset())
}

fn size(topic: &StoredTopic) -> u64 {
    topic.manifests.values().map(Manifest::size).sum()
}

/// Includes the offsets of transaction markers and of aborted records.
fn offset_count(topic: &StoredTopic) -> i128 {
    let manifests = topic.manifests.values();
    (manifests.map(|it| i128::from(it.end_offset() - it.start_offset()))).sum()
}

fn to_json(topic: &StoredTopic) -> Value {
    let partitions = topic.manifests.iter().map(|(partition, manifest)| {
        json!({
            "partition": partition,
            "start_offset": manifest.start_offset(),
            "end_offset": manifest.end_offset(),
            "size_bytes": manifest.size(),
        })
    });
    json!({
        "topic": topic.name,
        "topic_id": topic.topic_id.to_string(),
        "partition_count": topic.description.partition_count,
        "size_bytes": size(topic),
        "configs": topic.description.configs,
        "partitions": Vec::from_iter(partitions),
    })
}

pub(super) fn list(out: &mut impl Write, topics: &[StoredTopic], is_json: bool) -> Result<()> {
    if is_json {
        return Ok((topics.iter()).try_for_each(|topic| write_json(out, &to_json(topic)))?);
    }
    let rows = topics.iter().map(|topic| {
        [
            topic.name.clone(),
            topic.topic_id.to_string(),
            topic.description.partition_count.to_string(),
            offset_count(topic).to_string(),
            size(topic).to_string(),
        ]
    });
    let titles = ["TOPIC", "TOPIC-ID", "PARTITIONS", "OFFSETS", "SIZE"];
    Ok(write_table(out, titles, rows)?)
}
