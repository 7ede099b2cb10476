//! Finds the properties and options that a run accepts but does not apply.

use ringlog_client::client::{AutoOffsetReset, ClientProperties, ConsumerOptions, GroupProtocol};
use ringlog_node_cli::escape_control;

use super::{BrokerArgs, load_config};

/// Every client applies these, so a property that is in no list here gets a warning.
const CONNECTION: &str = "bootstrap.servers client.dns.lookup client.id default.api.timeout.ms \
    metadata.max.age.ms reconnect.backoff.max.ms reconnect.backoff.ms request.timeout.ms \
    retry.backoff.max.ms retry.backoff.ms security.protocol socket.connection.setup.timeout.ms";
const PRODUCER: &str = "acks allow.auto.create.topics batch.size buffer.memory compression.type \
    delivery.timeout.ms enable.idempotence linger.ms max.block.ms max.request.size retries \
    max.in.flight.requests.per.connection partitioner.class partitioner.ignore.keys";
const TRANSACTIONS: &str = "transaction.timeout.ms transactional.id";
const READER: &str =
    "allow.auto.create.topics check.crcs fetch.max.bytes fetch.max.wait.ms fetch.min.bytes";
const GROUP: &str =
    "enable.auto.commit group.instance.id group.protocol max.poll.interval.ms max.poll.records";
const CLASSIC: &str = "heartbeat.interval.ms partition.assignment.strategy session.timeout.ms";

pub(crate) const ROUND_ROBIN_CLASS: &str =
    "org.apache.kafka.clients.producer.RoundRobinPartitioner";

/// The clients of a run, besides the admin client.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Roles {
    pub(crate) has_producers: bool,
    pub(crate) has_transactions: bool,
    pub(crate) reader: Option<Reader>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reader {
    Assigned,
    Group,
    Queue,
}

pub(crate) fn selects_round_robin(properties: &ClientProperties) -> bool {
    properties.get("partitioner.class") == Some(ROUND_ROBIN_CLASS)
}

/// Returns whether a property has one of `values`, in either case.
pub(crate) fn is_one_of(properties: &ClientProperties, key: &str, values: &[&str]) -> bool {
    let value = properties.get(key).unwrap_or_default();
    values.iter().any(|it| it.eq_ignore_ascii_case(value))
}

impl Roles {
    /// Returns the warnings about client properties. They include the client's own, because a
    /// saved report lacks standard error.
    pub(crate) fn warnings(self, properties: &ClientProperties) -> Vec<String> {
        let own = properties.check().unwrap_or_default();
        let mut warnings = Vec::from_iter(own.iter().map(|it| escape_control(it)));
        let keys = self.ignored(properties).join(", ");
        if !keys.is_empty() {
            warnings.push(format!(
                "these client properties have no effect in this run: {keys}"
            ));
        }
        warnings
    }

    fn ignored(self, properties: &ClientProperties) -> Vec<String> {
        let consumer = properties
            .consumer_options(ConsumerOptions::default())
            .unwrap_or_default();
        let has = |key, value| is_one_of(properties, key, &[value]);
        let is = |reader| self.reader == Some(reader);
        let (is_group, is_queue) = (is(Reader::Group), is(Reader::Queue));
        let has_fetcher = is_group || is(Reader::Assigned);
        let is_classic = consumer.group_protocol == GroupProtocol::Classic;
        let is_earliest = consumer.auto_offset_reset == AutoOffsetReset::Earliest;
        let keeps_isolation = !self.has_transactions || has("isolation.level", "read_committed");
        let is_implicit = has("share.acknowledgement.mode", "implicit");
        let codec = properties.get("compression.type").unwrap_or_default();
        let level = format!("compression.{}.level", codec.to_ascii_lowercase());
        let lists = [
            (true, CONNECTION),
            (self.has_producers, PRODUCER),
            (self.has_producers, &level),
            (self.has_transactions, TRANSACTIONS),
            (self.reader.is_some(), READER),
            (has_fetcher, "max.partition.fetch.bytes"),
            (has_fetcher && is_earliest, "auto.offset.reset"),
            (has_fetcher && keeps_isolation, "isolation.level"),
            (is_group, GROUP),
            (is_group && is_classic, CLASSIC),
            (is_group && !is_classic, "group.remote.assignor"),
            (
                is_group && consumer.enable_auto_commit,
                "auto.commit.interval.ms",
            ),
            (is_queue, "max.poll.records share.acquire.mode"),
            (is_queue && is_implicit, "share.acknowledgement.mode"),
        ];
        let applied = lists
            .iter()
            .filter(|it| it.0)
            .flat_map(|it| it.1.split(' '));
        let mut keys = Vec::from_iter(properties.shareable().into_iter().map(|(key, _)| key));
        keys.extend(selects_round_robin(properties).then(|| "partitioner.class".to_owned()));
        keys.retain(|key| !applied.clone().any(|it| it == key));
        keys
    }
}

/// Returns the warnings of a run that starts its own brokers.
pub(crate) fn with_own_broker(args: &BrokerArgs, properties: &ClientProperties) -> Vec<String> {
    let mut warnings = of_broker_settings(&args.overrides);
    let servers = properties
        .get("bootstrap.servers")
        .and(Some("bootstrap.servers"));
    for name in servers
        .into_iter()
        .chain(args.no_profile.then_some("--no-profile"))
    {
        warnings.push(format!(
            "{name} has no effect, because this run starts its own broker"
        ));
    }
    warnings
}

/// Returns what Ringlog logs about these settings. Starting the broker reports any errors.
pub(crate) fn of_broker_settings(settings: &[String]) -> Vec<String> {
    let config = load_config(settings);
    let warnings = config.iter().flat_map(|it| it.settings.warnings());
    warnings.map(|it| escape_control(&it.to_string())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_property_is_ignored_unless_a_client_of_the_run_applies_it() {
        let (group, queue) = (Some(Reader::Group), Some(Reader::Queue));
        for (reader, applied, ignored) in [
            (None, "acks=1", "fetch.min.bytes=1"),
            (None, "client.id=a", "transaction.timeout.ms=1"),
            (None, "retries=1", "partitioner.availability.timeout.ms=1"),
            (None, "compression.type=lz4", "compression.zstd.level=1"),
            (group, "auto.offset.reset=smallest", "group.id=g"),
            (group, "session.timeout.ms=9", "auto.offset.reset=latest"),
            (group, "group.protocol=consumer", "session.timeout.ms=9"),
            (group, "enable.auto.commit=0", "auto.commit.interval.ms=9"),
            (queue, "max.poll.records=1", "max.partition.fetch.bytes=9"),
        ] {
            let mut properties = ClientProperties::default();
            properties.add_assignment("-X", applied).unwrap();
            properties.add_assignment("-X", ignored).unwrap();
            let roles = Roles {
                has_producers: true,
                has_transactions: false,
                reader,
            };
            assert_eq!(
                roles.ignored(&properties),
                [ignored.split_once('=').unwrap().0]
            );
        }
    }
}
