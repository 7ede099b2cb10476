//! The load generator's own reactors, and the topic of a run.

use std::collections::BTreeMap;
use std::future::Future;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use ringlog_client::client::{
    Admin, Client, ClientError, ClientOptions, ClientProperties, ClientRole, ClientSecurity,
    ConfigTarget, NewTopic, OffsetSpec,
};
use ringlog_io::{self as io, Reactor, ReactorOptions};
use ringlog_node_cli::escape_control;
use ringlog_protocol::types::KafkaErrorCode;

use crate::options::AckClass;
use crate::options::topic::TopicArgs;
use crate::records::checker::{Checker, Faults, Retained, Written};

/// Start of the names of the load generator's threads.
pub(crate) const THREAD_NAME: &str = "client";
/// How long a run waits for a broker that does not answer.
const API_TIMEOUT: Duration = Duration::from_secs(30);
/// Small enough to be created within [`API_TIMEOUT`].
const IDLE_TOPIC_PARTITIONS: usize = 100;
/// A broker that leads none of a new topic's partitions may not know the topic yet.
const DESCRIBE_ATTEMPT_COUNT_MAX: usize = 50;
const DESCRIBE_INTERVAL: Duration = Duration::from_millis(100);

/// Starts `count` client threads. They are not pinned: on a small machine they share the cores with
/// an embedded broker, and the kernel places them best.
pub(crate) fn start<F, Fut, T>(count: usize, body: F) -> Result<io::Shards<T>>
where
    F: Fn(Reactor) -> Fut + Clone + Send + 'static,
    Fut: Future<Output = T> + 'static,
    T: Send + 'static,
{
    static CHECKED: std::sync::Once = std::sync::Once::new();
    io::preflight_client()?;
    CHECKED.call_once(|| {
        if let Err(cause) = io::preflight() {
            tracing::warn!("the clients use epoll, which can lower the results, because {cause}");
        }
    });
    let options = ReactorOptions {
        name: THREAD_NAME.to_owned(),
        shard_count: count,
        cpus: Vec::new(),
        // What a client burns while it waits is taken from the broker.
        spin_before_park: Duration::ZERO,
        ..ReactorOptions::default()
    };
    Ok(io::start(options, body)?)
}

/// Runs `body` on a client thread and waits for it.
pub(crate) fn run<F, Fut, T>(body: F) -> Result<T>
where
    F: Fn(Reactor) -> Fut + Clone + Send + 'static,
    Fut: Future<Output = Result<T>> + 'static,
    T: Send + 'static,
{
    let results = start(1, body)?.join();
    let first = results.into_iter().next();
    first.ok_or_else(|| anyhow!("the client thread returned no result"))??
}

/// The client's errors stay on its thread; what they say goes on.
pub(crate) fn failed(error: ClientError) -> anyhow::Error {
    anyhow!("{error}")
}

pub(crate) async fn connect(
    reactor: &Reactor,
    properties: &ClientProperties,
    role: ClientRole,
) -> Result<Client> {
    let (options, security) = options(properties, role)?;
    Ok(Client::with_security(reactor, options, security).await?)
}

/// Applies the client properties to the defaults of `bench`.
pub(crate) fn options(
    properties: &ClientProperties,
    role: ClientRole,
) -> Result<(ClientOptions, ClientSecurity)> {
    let mut defaults = ClientOptions::default();
    defaults.client_id = "ringlog-bench".to_owned();
    defaults.api_timeout = API_TIMEOUT;
    defaults.allow_auto_create_topics = false;
    Ok(properties.connection_options(role, defaults)?)
}

/// Divides idle partitions into topics. Returns the name and partition count of each.
pub(crate) fn idle_topics(prefix: &str, partition_count: usize) -> Vec<(String, usize)> {
    let topic = |first: usize| {
        let count = IDLE_TOPIC_PARTITIONS.min(partition_count - first);
        (format!("{prefix}-idle-{first}"), count)
    };
    (0..partition_count)
        .step_by(IDLE_TOPIC_PARTITIONS)
        .map(topic)
        .collect()
}

/// What the brokers have made of a new topic.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CreatedTopic {
    pub(crate) replication_factor: u16,
    /// `None` if the topic's settings cannot be read, or do not show it.
    mode: Option<AckClass>,
    requested_mode: Option<AckClass>,
}

impl CreatedTopic {
    pub(crate) fn mode_name(self) -> Option<&'static str> {
        self.mode.map(AckClass::name)
    }

    /// Returns a warning unless the topic is known to have the requested mode.
    pub(crate) fn warning(self) -> Option<String> {
        let requested = self.requested_mode.filter(|it| Some(*it) != self.mode)?;
        let requested = requested.name();
        Some(match self.mode_name() {
            Some(mode) => format!("the broker's settings made the topic {mode}, not {requested}"),
            None => format!("the broker does not report whether the topic is {requested}"),
        })
    }
}

/// As [`create_topic_with`], with the broker's defaults for all but the durability mode.
pub(crate) fn create_topic(
    properties: &ClientProperties,
    name: &str,
    partition_count: usize,
    class: Option<AckClass>,
) -> Result<CreatedTopic> {
    create_topic_with(
        properties,
        name,
        partition_count,
        &TopicArgs::of_class(class),
    )
}

/// Creates the topic of a run and waits until its leaders accept requests. If that fails, deletes
/// the topic again.
pub(crate) fn create_topic_with(
    properties: &ClientProperties,
    name: &str,
    partition_count: usize,
    args: &TopicArgs,
) -> Result<CreatedTopic> {
    let (properties, name, args) = (properties.clone(), name.to_owned(), args.clone());
    let partition_count = i32::try_from(partition_count).context("--partitions is too large")?;
    run(move |reactor| {
        let (properties, name, args) = (properties.clone(), name.clone(), args.clone());
        async move {
            let client = connect(&reactor, &properties, ClientRole::Admin).await?;
            let ready = match create(&client, &name, partition_count, &args).await {
                Ok(()) => wait_for_leaders(&client, &name, partition_count).await,
                // A topic of this name, if there is one, is not this run's to delete.
                Err(error @ ClientError::Broker { .. })
                    if error.kafka_code() != Some(KafkaErrorCode::REQUEST_TIMED_OUT) =>
                {
                    return Err(error.into());
                }
                Err(error) => Err(error),
            };
            if ready.is_err() {
                warn_if_failed(delete(&client, &name).await);
            }
            let ready = ready.with_context(|| format!("cannot prepare topic `{name}`"));
            Ok(CreatedTopic {
                replication_factor: ready?,
                mode: describe_mode(&client, &name).await,
                requested_mode: args.mode(),
            })
        }
    })
}

/// Reads the durability mode from a topic's settings. Kafka has only `flush.messages`.
async fn describe_mode(client: &Client, topic: &str) -> Option<AckClass> {
    let (admin, target) = (Admin::new(client), ConfigTarget::Topic(topic.to_owned()));
    for _ in 0..DESCRIBE_ATTEMPT_COUNT_MAX {
        let entries = match admin.describe_configs(&target, None).await {
            Err(it) if it.kafka_code() == Some(KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {
                client.reactor().sleep(DESCRIBE_INTERVAL).await;
                continue;
            }
            described => described.ok()?,
        };
        let value = |key: &str| entries.iter().find(|it| it.name == key)?.value.as_deref();
        let is_set = value("flush.before.ack").is_some_and(|it| it.eq_ignore_ascii_case("true"));
        let flushes = is_set || value("flush.messages")? == "1";
        return Some(if flushes { AckClass::P } else { AckClass::K });
    }
    None
}

/// Waits until every leader responds to ListOffsets. Metadata can name a leader before it is ready,
/// and the run would then start with rejected batches. Returns the replication factor.
async fn wait_for_leaders(
    client: &Client,
    topic: &str,
    partition_count: i32,
) -> Result<u16, ClientError> {
    let view = client.created_topic(topic).await?;
    let specs = (0..partition_count).map(|index| (index, OffsetSpec::Latest));
    let specs: Vec<_> = specs.collect();
    Admin::new(client).list_offsets(topic, &specs).await?;
    Ok(view
        .partitions
        .first()
        .map_or(0, |it| it.replicas.len() as u16))
}

/// Requests the durability mode with Ringlog's key. Kafka rejects that key; there, kill-safe is the
/// default and power-safe is `flush.messages=1`.
async fn create(
    client: &Client,
    name: &str,
    partition_count: i32,
    args: &TopicArgs,
) -> Result<(), ClientError> {
    let create_with = async |config: Option<(&str, &str)>| {
        let config = config.map(|(key, value)| (key.to_owned(), value.to_owned()));
        let topic = NewTopic {
            name: name.to_owned(),
            partition_count: Some(partition_count),
            replication_factor: args.replication_factor().map(u16::cast_signed),
            configs: args.configs().into_iter().chain(config).collect(),
        };
        let results = Admin::new(client).create_topics(&[topic], false).await?;
        results
            .into_iter()
            .try_for_each(|topic| topic.result.map(drop))
    };
    let class = args.class();
    let own = class.map(|class| ("flush.before.ack", class.flushes_before_ack()));
    match create_with(own).await {
        Err(error)
            if own.is_some() && error.kafka_code() == Some(KafkaErrorCode::INVALID_CONFIG) =>
        {
            create_with((class == Some(AckClass::P)).then_some(("flush.messages", "1"))).await
        }
        created => created,
    }
}

/// Deletes the topic of a run and returns the run's `outcome`. If both fail, the run's error is
/// returned and the other one is logged.
pub(crate) fn delete_topic_after<T>(
    outcome: Result<T>,
    properties: &ClientProperties,
    name: &str,
) -> Result<T> {
    let (properties, name) = (properties.clone(), name.to_owned());
    let deleted = run(move |reactor| {
        let (properties, name) = (properties.clone(), name.clone());
        async move {
            let client = connect(&reactor, &properties, ClientRole::Admin).await;
            delete(&client.with_context(|| deletion_advice(&name))?, &name).await
        }
    });
    if outcome.is_ok() {
        return deleted.and(outcome);
    }
    warn_if_failed(deleted);
    outcome
}

async fn delete(client: &Client, name: &str) -> Result<()> {
    let results = Admin::new(client).delete_topics(&[name]).await;
    match results.and_then(|results| results.into_iter().try_for_each(|it| it.result.map(drop))) {
        Err(error) if error.kafka_code() == Some(KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION) => {
            Ok(())
        }
        deleted => deleted.with_context(|| deletion_advice(name)),
    }
}

fn deletion_advice(name: &str) -> String {
    format!("cannot delete the run's topic; delete it with `ringlog topic delete {name}`")
}

fn warn_if_failed(deleted: Result<()>) {
    if let Err(error) = deleted {
        tracing::warn!("{}", escape_control(&format!("{error:#}")));
    }
}

/// The offsets of a partition that remain to be read.
pub(crate) struct Part {
    pub(crate) position: i64,
    /// The high watermark when it was last looked up.
    pub(crate) end: i64,
}

/// Looks up the log start offset and the high watermark of each partition.
pub(crate) async fn bounds(
    client: &Client,
    topic: &str,
    partitions: &[i32],
) -> Result<BTreeMap<i32, Part>> {
    let admin = Admin::new(client);
    let list = async |spec| {
        let specs: Vec<_> = partitions
            .iter()
            .map(|&partition| (partition, spec))
            .collect();
        admin.list_offsets(topic, &specs).await
    };
    let starts = list(OffsetSpec::Earliest).await?;
    let ends = list(OffsetSpec::Latest).await?;
    let parts = starts.into_iter().zip(ends).map(|(start, end)| Part {
        position: start.unwrap_or(0),
        end: end.unwrap_or(0),
    });
    Ok(partitions.iter().copied().zip(parts).collect())
}

/// Looks up what the log of a topic still holds.
pub(crate) async fn retained(client: &Client, topic: &str, partitions: &[u32]) -> Result<Retained> {
    let target = ConfigTarget::Topic(topic.to_owned());
    let admin = Admin::new(client);
    let entries = admin.describe_configs(&target, Some(&["cleanup.policy"]));
    let unknown = || format!("cannot describe `{topic}`, to tell lost records from compacted ones");
    let entries = entries.await.with_context(unknown)?;
    let mut policies = entries.iter().filter_map(|it| it.value.as_deref());
    let indexes = Vec::from_iter(partitions.iter().map(|it| it.cast_signed()));
    let parts = bounds(client, topic, &indexes).await?.into_iter();
    let range = |part: Part| part.position.unsigned_abs()..part.end.unsigned_abs();
    Ok(Retained {
        offsets: (parts.map(|(index, part)| (index.unsigned_abs(), range(part)))).collect(),
        is_compacted: policies.any(|it| it.contains("compact")),
    })
}

/// Returns the faults of checkers that have finished, each with its partitions of `topic`.
pub(crate) async fn faults(
    client: &Client,
    topic: &str,
    checkers: Vec<(Checker, Vec<u32>)>,
    written: Option<&Written>,
) -> Result<Faults> {
    let lacking = (checkers.iter()).filter(|(checker, own)| checker.lacks_records(own, written));
    let partitions = Vec::from_iter(lacking.flat_map(|it| &it.1).copied());
    let mut log = Retained::default();
    if !partitions.is_empty() {
        log = retained(client, topic, &partitions).await?;
    }
    let mut faults = Faults::default();
    for (checker, own) in checkers {
        faults.merge(checker.finish(&own, written, &log));
    }
    Ok(faults)
}
