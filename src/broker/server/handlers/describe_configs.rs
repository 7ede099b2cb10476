//! DescribeConfigs (32), versions 1-4: returns the configuration of topics, brokers and groups
//! (KIP-133, KIP-226, KIP-569, KIP-848). A group need not exist.
//!
//! A resource returns all of its keys; the broker name `""` returns the
//! cluster-wide defaults. Each entry has its source and, on request, every synonym that is set.
//! From v3 it also has its type and, on request, Ringlog's own documentation. As in Kafka, unknown
//! key names are omitted, and a resource that is listed several times is returned as many times.
//! A request that names the key `metrics.listener.bound` of a broker gets the address of its
//! metrics listener.
//!
//! A node also describes its own loggers (KIP-412).
//!
//! A subscription to client metrics need not exist either. Kafka rejects the whole request if one
//! type is unknown; Ringlog still describes the other resources.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use ringlog_client::client::BOUND_METRICS_LISTENER;
use ringlog_config::{
    BrokerLevel, ConfigSource, Described, DynamicBrokerConfig, Kind, Overrides, TopicDescription,
    client_metrics, group_overrides,
};
use ringlog_protocol::messages::DescribeConfigsRequest;
use ringlog_protocol::messages::describe_configs_request::DescribeConfigsResource;
use ringlog_protocol::messages::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResult, DescribeConfigsSynonym,
};
use ringlog_protocol::metrics::Stage;
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_protocol::{CheckedBody, StrBytes, encode_described_configs};
use ringlog_state::metadata::{
    ConfigResource, ConfigResourceType, MetadataImage, validate_topic_name,
};

use super::config_access::{self, BROKER_LOGGER};
use super::{logger_configs, replication_defaults};
use crate::server::answer::{ReplyFuture, ResponseParts};
use crate::server::call::Call;
use crate::server::call::authorization::AclOperation;
use crate::server::close_reason::CloseReason;

/// The most resources in one request, because a few bytes of a request produce kilobytes of
/// response.
const RESOURCES_MAX: usize = 10_000;

/// How long resources are described without a pause.
const DESCRIPTION_TIME_MAX: Duration = Duration::from_millis(2);

/// The first version whose response has types and documentation.
const TYPE_VERSION_MIN: i16 = 3;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: DescribeConfigsRequest = call.decode(body)?;
    Ok(Box::pin(async move {
        let results = results(&call, &request).await?;
        call.lap(Stage::Handle);
        let frame = call.header.encode_describe_configs(&results)?;
        Ok(ResponseParts::with_deferred(frame, [], None))
    }))
}

/// Returns the encoded result of each resource. Repeated resources share one result.
async fn results(call: &Call, request: &DescribeConfigsRequest) -> Result<Vec<Bytes>, CloseReason> {
    let (reactor, version) = (&call.node.reactor, call.header.api_version);
    let settings = call.node.shard.broker_settings();
    let describer = Describer {
        node_id: call.node.config.node_id,
        shard_count: reactor.shard_count(),
        image: &call.node.shard.image(),
        topics: settings.describe_topics(),
        settings: &settings,
        form: Form {
            synonyms: request.include_synonyms,
            documentation: request.include_documentation,
            types: version >= TYPE_VERSION_MIN,
        },
    };
    let mut began = reactor.now();
    let mut size = 0;
    let mut known: BTreeMap<_, Bytes> = BTreeMap::new();
    let mut results = Vec::with_capacity(request.resources.len());
    for (index, resource) in request.resources.iter().enumerate() {
        let is_described = index < RESOURCES_MAX;
        let DescribeConfigsResource {
            resource_type,
            resource_name,
            configuration_keys,
            ..
        } = resource;
        let asked = (
            is_described,
            resource_type,
            resource_name,
            configuration_keys,
        );
        if let Some(result) = known.get(&asked) {
            results.push(result.clone());
            continue;
        }
        let described = if is_described {
            authorize(call, resource).and_then(|()| describer.describe(resource))
        } else {
            Err(invalid(format!(
                "A request may describe at most {RESOURCES_MAX} resources."
            )))
        };
        let result = encode_described_configs(version, &result(call, resource, described))?;
        size += result.len();
        known.insert(asked, result.clone());
        results.push(result);
        if reactor.now().since(began) > DESCRIPTION_TIME_MAX {
            call.charge.set_response_size(size);
            reactor.yield_now().await;
            began = reactor.now();
        }
    }
    Ok(results)
}

fn authorize(call: &Call, resource: &DescribeConfigsResource) -> Result<(), Failure> {
    let (resource_type, name) = (resource.resource_type, &resource.resource_name);
    config_access::authorize(call, AclOperation::DescribeConfigs, resource_type, name)
        .map_err(|(error, message)| (error, Some(message.to_owned())))
}

fn result(
    call: &Call,
    resource: &DescribeConfigsResource,
    described: Result<Vec<DescribeConfigsResourceResult>, Failure>,
) -> DescribeConfigsResult {
    let result = DescribeConfigsResult::default()
        .with_resource_type(resource.resource_type)
        .with_resource_name(resource.resource_name.clone());
    match described {
        Ok(mut configs) => {
            configs.extend(bound_metrics_listener(call, resource));
            result.with_configs(configs)
        }
        Err((error, message)) => {
            call.counted(error.code());
            let result = result.with_error_code(error.code());
            match message {
                // Without an error, Kafka's message is empty, not null.
                None => result,
                Some(text) => result.with_error_message(Some(StrBytes::from_string(text))),
            }
        }
    }
}

fn bound_metrics_listener(
    call: &Call,
    resource: &DescribeConfigsResource,
) -> Option<DescribeConfigsResourceResult> {
    let is_broker = resource.resource_type == ConfigResourceType::Broker as i8
        && !resource.resource_name.is_empty();
    let keys = resource.configuration_keys.as_ref().filter(|_| is_broker)?;
    let name = keys
        .iter()
        .find(|it| it.as_str() == BOUND_METRICS_LISTENER)?;
    let address = call.node.metrics_address.map(|it| it.to_string());
    let entry = DescribeConfigsResourceResult::default()
        .with_name(name.clone())
        .with_value(Some(StrBytes::from_string(address.unwrap_or_default())))
        .with_config_source(ConfigSource::Default as i8);
    Some(entry.with_read_only(true))
}

type Failure = (KafkaErrorCode, Option<String>);

fn invalid(message: String) -> Failure {
    (KafkaErrorCode::INVALID_REQUEST, Some(message))
}

/// The optional fields that the client requests for each key.
#[derive(Clone, Copy)]
struct Form {
    synonyms: bool,
    documentation: bool,
    types: bool,
}

struct Describer<'a> {
    node_id: i32,
    shard_count: usize,
    image: &'a MetadataImage,
    settings: &'a DynamicBrokerConfig,
    topics: TopicDescription,
    form: Form,
}

impl Describer<'_> {
    fn describe(
        &self,
        resource: &DescribeConfigsResource,
    ) -> Result<Vec<DescribeConfigsResourceResult>, Failure> {
        let name = resource.resource_name.as_str();
        let number = resource.resource_type;
        let described = match ConfigResourceType::from_code(number) {
            Some(ConfigResourceType::Topic) => named(self.topic(name)?),
            Some(ConfigResourceType::Broker) => self.broker(name)?,
            Some(ConfigResourceType::ClientMetrics) => named(self.subscription(name)?),
            Some(ConfigResourceType::Group) => named(self.group(name)?),
            None if number == BROKER_LOGGER => {
                return logger_configs::describe(self.node_id, resource).map_err(invalid);
            }
            None => return Err(invalid(format!("Unknown resource type {number}"))),
        };
        let asked: Option<BTreeSet<&str>> = resource
            .configuration_keys
            .as_ref()
            .filter(|keys| !keys.is_empty())
            .map(|keys| keys.iter().map(|key| key.as_str()).collect());
        let shown = described.into_iter().filter(|(name, _)| {
            asked
                .as_ref()
                .is_none_or(|asked| asked.contains(name.as_str()))
        });
        Ok(shown
            .map(|(name, one)| self.form.result(name, one))
            .collect())
    }

    fn group(&self, group_id: &str) -> Result<Vec<Described>, Failure> {
        if group_id.is_empty() {
            return Err(invalid("Group name must not be empty".to_owned()));
        }
        let none = Overrides::new();
        let overrides = self.image.group_config(group_id).unwrap_or(&none);
        Ok(group_overrides::describe(
            self.settings.settings(),
            overrides,
        ))
    }

    fn subscription(&self, name: &str) -> Result<Vec<Described>, Failure> {
        if name.is_empty() {
            return Err(invalid("Subscription name must not be empty".to_owned()));
        }
        let values = self.image.client_metrics().get(name).cloned();
        Ok(client_metrics::describe(&values.unwrap_or_default()))
    }

    fn topic(&self, name: &str) -> Result<Vec<Described>, Failure> {
        validate_topic_name(name)
            .map_err(|message| (KafkaErrorCode::INVALID_TOPIC_EXCEPTION, Some(message)))?;
        let Some(topic) = self.image.topic_by_name(name) else {
            return Err((KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION, None));
        };
        let overrides = self.image.config(&ConfigResource::topic(name));
        let none = Overrides::new();
        let overrides = overrides.map_or(&none, |set| &**set);
        let mut described = self.topics.with(overrides);
        let factor = self.image.highest_replication_factor(topic);
        replication_defaults::show_for_topic(self.image, factor, &mut described);
        Ok(described)
    }

    fn broker(&self, name: &str) -> Result<Vec<Named>, Failure> {
        let (mut described, level) = match name.parse::<i32>() {
            _ if name.is_empty() => (self.settings.describe_cluster(), BrokerLevel::Cluster),
            Ok(id) if id == self.node_id => (self.settings.describe_broker(), BrokerLevel::Node),
            Ok(_) => {
                return Err(invalid(format!(
                    "Unexpected broker id, expected {} or empty string, but received {name}",
                    self.node_id
                )));
            }
            Err(_) => {
                let message = format!("Broker id must be an integer, but it is: {name}");
                return Err(invalid(message));
            }
        };
        replication_defaults::show_for_broker(self.image, self.settings.settings(), &mut described);
        let mut described = named(described);
        // Clients need the actual count to locate a partition's shard; the setting may be 0.
        if let Some((_, shards)) = described.iter_mut().find(|(_, it)| it.key.name == "shards") {
            shards.value = Some(self.shard_count.to_string());
        }
        let ineffective = self.settings.describe_ineffective(level).into_iter();
        described.extend(ineffective.map(|(name, one)| (StrBytes::from_string(name), one)));
        described.sort_by(|(one, _), (other, _)| one.cmp(other));
        Ok(described)
    }
}

/// A setting with its full name, which for a per-listener key is longer than the name of its row.
type Named = (StrBytes, Described);

fn named(described: Vec<Described>) -> Vec<Named> {
    let named = |one: Described| (StrBytes::from_static_str(one.key.name), one);
    described.into_iter().map(named).collect()
}

impl Form {
    fn result(self, name: StrBytes, described: Described) -> DescribeConfigsResourceResult {
        let key = described.key;
        let text = |value: Option<String>| value.map(StrBytes::from_string);
        let mut result = DescribeConfigsResourceResult::default()
            .with_name(name.clone())
            .with_value(text(described.value))
            .with_read_only(key.is_read_only())
            .with_config_source(described.source as i8)
            .with_is_sensitive(key.is_sensitive());
        if self.types {
            result.config_type = type_number(key.kind);
            let documentation = || StrBytes::from_static_str(key.doc);
            result.documentation = self.documentation.then(documentation);
        }
        if self.synonyms {
            let synonyms = described.synonyms.into_iter().map(|synonym| {
                let name = if synonym.name == key.name {
                    name.clone()
                } else {
                    StrBytes::from_static_str(synonym.name)
                };
                DescribeConfigsSynonym::default()
                    .with_name(name)
                    .with_value(text(synonym.value))
                    .with_source(synonym.source as i8)
            });
            result.synonyms = synonyms.collect();
        }
        result
    }
}

/// `DescribeConfigsResponse.ConfigType` of Kafka.
fn type_number(kind: Kind) -> i8 {
    match kind {
        Kind::Boolean => 1,
        Kind::String | Kind::StringList => 2,
        Kind::Int => 3,
        Kind::Short => 4,
        Kind::Long => 5,
        Kind::Double => 6,
        Kind::List => 7,
        Kind::Password => 9,
    }
}
