//! The names of Kafka 4.1's producer, consumer and admin properties. The client validates its
//! properties against them, and the broker recognises them when they appear in its configuration.

/// Properties that the client applies, or rejects when it cannot honor them.
pub const SUPPORTED: &[&str] = &[
    "acks",
    "allow.auto.create.topics",
    "auto.offset.reset",
    "batch.size",
    "bootstrap.controllers",
    "bootstrap.servers",
    "buffer.memory",
    "check.crcs",
    "client.dns.lookup",
    "client.id",
    "compression.gzip.level",
    "compression.lz4.level",
    "compression.type",
    "compression.zstd.level",
    "default.api.timeout.ms",
    "delivery.timeout.ms",
    "enable.idempotence",
    "fetch.max.bytes",
    "fetch.max.wait.ms",
    "fetch.min.bytes",
    "isolation.level",
    "linger.ms",
    "max.block.ms",
    "max.in.flight.requests.per.connection",
    "max.partition.fetch.bytes",
    "max.request.size",
    "metadata.max.age.ms",
    "partitioner.adaptive.partitioning.enable",
    "partitioner.availability.timeout.ms",
    "partitioner.ignore.keys",
    "reconnect.backoff.max.ms",
    "reconnect.backoff.ms",
    "request.timeout.ms",
    "retries",
    "retry.backoff.max.ms",
    "retry.backoff.ms",
    "security.protocol",
    "socket.connection.setup.timeout.ms",
    "transaction.timeout.ms",
    "transactional.id",
];

/// Properties that only consumers in a group apply and validate. A file that other clients share
/// may have values that it lacks, such as a custom assignor.
const GROUP: &[&str] = &[
    "auto.commit.interval.ms",
    "enable.auto.commit",
    "exclude.internal.topics",
    "group.id",
    "group.instance.id",
    "group.protocol",
    "group.remote.assignor",
    "heartbeat.interval.ms",
    "max.poll.interval.ms",
    "max.poll.records",
    "partition.assignment.strategy",
    "session.timeout.ms",
    "share.acknowledgement.mode",
    "share.acquire.mode",
];

/// Kafka's remaining properties. `partitioner.class` has an effect only for Kafka's own class.
const NO_EFFECT: &[&str] = &[
    "client.rack",
    "connections.max.idle.ms",
    "enable.metrics.push",
    "interceptor.classes",
    "key.deserializer",
    "key.serializer",
    "metadata.max.idle.ms",
    "metadata.recovery.rebootstrap.trigger.ms",
    "metadata.recovery.strategy",
    "metric.reporters",
    "metrics.num.samples",
    "metrics.recording.level",
    "metrics.sample.window.ms",
    "partitioner.class",
    "receive.buffer.bytes",
    "sasl.mechanism",
    "sasl.oauthbearer.header.urlencode",
    "security.providers",
    "send.buffer.bytes",
    "socket.connection.setup.timeout.max.ms",
    "transaction.two.phase.commit.enable",
    "value.deserializer",
    "value.serializer",
];

/// Properties that the client applies if `security.protocol` selects TLS, including librdkafka's.
const TLS: &[&str] = &[
    "enable.ssl.certificate.verification",
    "ssl.ca.location",
    "ssl.ca.pem",
    "ssl.certificate.location",
    "ssl.certificate.pem",
    "ssl.cipher.suites",
    "ssl.crl.location",
    "ssl.enabled.protocols",
    "ssl.endpoint.identification.algorithm",
    "ssl.key.location",
    "ssl.key.password",
    "ssl.key.pem",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.keystore.type",
    "ssl.truststore.certificates",
    "ssl.truststore.location",
    "ssl.truststore.password",
    "ssl.truststore.type",
];

/// Properties that the client applies if `security.protocol` selects SASL, including librdkafka's.
const SASL: &[&str] = &[
    "https.ca.location",
    "sasl.jaas.config",
    "sasl.kerberos.keytab",
    "sasl.kerberos.principal",
    "sasl.kerberos.service.name",
    "sasl.mechanism",
    "sasl.oauthbearer.client.credentials.client.id",
    "sasl.oauthbearer.client.credentials.client.secret",
    "sasl.oauthbearer.extensions",
    "sasl.oauthbearer.header.urlencode",
    "sasl.oauthbearer.scope",
    "sasl.oauthbearer.token.endpoint.url",
    "sasl.password",
    "sasl.username",
];

/// Kafka also ignores `ssl.` and `sasl.` properties while `security.protocol` is `PLAINTEXT`.
const NO_EFFECT_PREFIXES: &[&str] = &["config.providers", "internal.", "sasl.", "ssl."];

/// The largest edit distance that counts as a misspelling.
const TYPO_DISTANCE_MAX: usize = 2;

/// Translates librdkafka's name of a property, which kcat users pass to `-X`, to Kafka's.
pub fn canonical(key: &str) -> &str {
    match key {
        "auto.commit.enable" => "enable.auto.commit",
        "compression.codec" | "topic.compression.codec" => "compression.type",
        "fetch.message.max.bytes" => "max.partition.fetch.bytes",
        "fetch.wait.max.ms" => "fetch.max.wait.ms",
        "max.in.flight" => "max.in.flight.requests.per.connection",
        "message.max.bytes" => "max.request.size",
        "message.send.max.retries" => "retries",
        "message.timeout.ms" | "topic.message.timeout.ms" => "delivery.timeout.ms",
        "metadata.broker.list" => "bootstrap.servers",
        "queue.buffering.max.ms" => "linger.ms",
        "request.required.acks" | "topic.acks" | "topic.request.required.acks" => "acks",
        "sasl.mechanisms" => "sasl.mechanism",
        "sasl.oauthbearer.client.id" => "sasl.oauthbearer.client.credentials.client.id",
        "sasl.oauthbearer.client.secret" => "sasl.oauthbearer.client.credentials.client.secret",
        "topic.auto.offset.reset" => "auto.offset.reset",
        other => other,
    }
}

/// Returns whether `key` is one of the listed properties.
pub(super) fn is_listed(key: &str) -> bool {
    is_supported(key) || NO_EFFECT.contains(&key)
}

pub fn is_supported(key: &str) -> bool {
    SUPPORTED.contains(&key) || GROUP.contains(&key)
}

pub fn is_tls(key: &str) -> bool {
    TLS.contains(&key)
}

pub fn is_sasl(key: &str) -> bool {
    SASL.contains(&key)
}

/// Returns whether the property selects an OAuth login that the client has built in.
pub fn selects_built_in_sasl(key: &str, value: &str) -> bool {
    let is_one_of = |classes: &[&str]| {
        let class = value.strip_prefix("org.apache.kafka.common.security.oauthbearer.");
        class.is_some_and(|class| classes.contains(&class.trim_start_matches("secured.")))
    };
    match key {
        "sasl.oauthbearer.method" => value.eq_ignore_ascii_case("oidc"),
        "sasl.login.callback.handler.class" => is_one_of(&["OAuthBearerLoginCallbackHandler"]),
        "sasl.oauthbearer.jwt.retriever.class" => is_one_of(&[
            "ClientCredentialsJwtRetriever",
            "DefaultJwtRetriever",
            "FileJwtRetriever",
        ]),
        _ => false,
    }
}

/// Returns whether `key` is known. The caller has ruled out the properties that apply.
pub fn has_no_effect(key: &str) -> bool {
    let has_prefix = NO_EFFECT_PREFIXES.iter().any(|it| key.starts_with(it));
    has_prefix || NO_EFFECT.contains(&key) || is_tls(key) || is_sasl(key)
}

/// Returns the known property that `key` most likely misspells.
pub fn suggestion(key: &str) -> Option<&'static str> {
    if resembles_security_protocol(key) {
        return Some("security.protocol");
    }
    let key = normalized(key);
    let known = SUPPORTED.iter().chain(GROUP).chain(NO_EFFECT);
    let distances = known.map(|name| (strsim::damerau_levenshtein(&key, name), *name));
    let (distance, name) = distances.min()?;
    (distance <= TYPO_DISTANCE_MAX).then_some(name)
}

/// Returns whether `key` is `security.protocol` misspelled, quoted or with a framework's prefix.
pub fn resembles_security_protocol(key: &str) -> bool {
    const NAME: &str = "security.protocol";
    let key = normalized(key);
    key.ends_with(NAME) || strsim::damerau_levenshtein(&key, NAME) <= TYPO_DISTANCE_MAX
}

fn normalized(key: &str) -> String {
    key.to_ascii_lowercase().replace(['_', '-'], ".")
}
