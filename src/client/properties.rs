//! Client options from Kafka's client properties, as in `kafka-topics.sh --command-config`.

mod consumer;
mod external;
mod producer;
pub(super) mod values;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use ringlog_config::{
    SecurityProtocol, client_names as names, decode_properties, looks_like_a_key, properties,
    providers,
};
use ringlog_protocol::types::Timestamp;

use self::external::Reference;
use self::values::Options;
use super::consumer::{AcknowledgementMode, AcquireMode, ConsumerOptions, ShareConsumerOptions};
use super::error::ClientError;
use super::fetcher::{FetchOptions, StartOffset};
use super::options::ClientOptions;
use super::producer::{Acks, ProducerOptions};
use super::security::{self, ClientSecurity, PROTOCOL_KEY};

/// The kind of Kafka client whose properties apply. Properties of the other kinds are ignored, so
/// that one file can serve all of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ClientRole {
    Admin,
    Producer,
    Consumer,
}

/// Kafka client properties from files and command-line options. The last value of a key wins.
///
/// Call [`ClientProperties::check`] after adding all of them.
///
/// If the properties list Kafka's config providers in `config.providers`, references such as
/// `${file:PATH:KEY}` and `${env:NAME}` are resolved. Adding properties then reads those files and
/// variables, so add only text from a source that may read them.
///
/// ```
/// # use ringlog_client as ringlog;
/// use ringlog::client::{ClientProperties, ProducerOptions};
///
/// let mut properties = ClientProperties::default();
/// properties.add_file("client.properties", b"acks=1\nlinger.ms=20\n")?;
/// properties.add_assignment("-X", "max.request.size=3000000")?;
/// assert!(properties.check()?.is_empty());
/// let options = properties.producer_options(ProducerOptions::default())?;
/// assert_eq!(options.request_size_max, 3_000_000);
/// # Ok::<(), ringlog::client::ClientError>(())
/// ```
#[derive(Clone, Default)]
pub struct ClientProperties {
    entries: BTreeMap<String, Entry>,
    /// Shared by clones until one of them changes a security property.
    security: Arc<OnceLock<ClientSecurity>>,
}

#[derive(Clone)]
struct Entry {
    value: String,
    /// The file and line, or the command-line option, for messages.
    origin: String,
    /// Files are shared with other clients, so an unknown key in a file is only a warning.
    is_from_file: bool,
    reference: Option<Reference>,
}

impl Entry {
    /// Builds the error for an invalid value.
    fn reject(&self, key: &str, reason: &str) -> ClientError {
        let shown = self
            .reference
            .as_ref()
            .map_or(&self.value, |it| &it.written);
        invalid(format!("{}: {key}={shown}: {reason}", self.origin))
    }
}

/// How a property was given.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    File,
    Assignment,
    /// The value is never searched for references.
    Literal,
}

/// Shows only the keys, because values can be passwords.
impl std::fmt::Debug for ClientProperties {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.entries.keys()).finish()
    }
}

impl ClientProperties {
    /// Adds the contents of a Java properties file. `name` identifies the file in messages.
    pub fn add_file(&mut self, name: &str, contents: &[u8]) -> Result<(), ClientError> {
        let text = decode_properties(contents);
        let text = text.map_err(|reason| invalid(format!("{name}: {reason}")))?;
        let parsed = properties::parse(&text);
        let parsed = parsed.map_err(|error| invalid(format!("{name}:{}: {error}", error.line)))?;
        for property in parsed {
            let origin = format!("{name}:{}", property.line);
            self.insert(origin, &property.key, &property.value, Form::File);
        }
        self.resolve_references();
        Ok(())
    }

    /// Adds one `key=value`. `origin` names the command-line option in messages.
    pub fn add_assignment(&mut self, origin: &str, assignment: &str) -> Result<(), ClientError> {
        let Some((key, value)) = assignment.split_once('=') else {
            return Err(invalid(format!(
                "{origin} `{assignment}`: expected KEY=VALUE, such as linger.ms=20"
            )));
        };
        self.insert(origin.to_owned(), key, value, Form::Assignment);
        self.resolve_references();
        Ok(())
    }

    /// Sets one property to a literal value. `origin` names the command-line option in messages.
    pub fn set(&mut self, origin: &str, key: &str, value: impl ToString) {
        self.insert(origin.to_owned(), key, &value.to_string(), Form::Literal);
        if providers::is_provider_key(key.trim()) {
            self.resolve_references();
        }
    }

    fn insert(&mut self, origin: String, key: &str, value: &str, form: Form) {
        let key = names::canonical(key.trim());
        let entry = Entry {
            value: value.trim().to_owned(),
            origin,
            is_from_file: form == Form::File,
            reference: Reference::of(key, value).filter(|_| form != Form::Literal),
        };
        if ClientSecurity::is_property(key) || key == super::canonical_names::KEY {
            self.security = Arc::default();
        }
        self.entries.insert(key.to_owned(), entry);
    }

    /// Returns the value of a property.
    pub fn get(&self, key: &str) -> Option<&str> {
        self.entries.get(key).map(|entry| entry.value.as_str())
    }

    /// Returns the properties that neither hold credentials nor name local files, which `bench`
    /// sends to its agents. Not a stable API.
    #[doc(hidden)]
    pub fn shareable(&self) -> Vec<(String, String)> {
        let entries = self.entries.iter().filter(|(key, _)| {
            *key == PROTOCOL_KEY || (names::is_supported(key) && !ClientSecurity::is_property(key))
        });
        entries
            .map(|(key, entry)| (key.clone(), entry.value.clone()))
            .collect()
    }

    /// Validates all properties and returns warnings about those that have no effect.
    ///
    /// # Errors
    /// A value is invalid, or a key that was not read from a file is unknown. Only
    /// [`ClientProperties::security`] validates the `ssl.` and `sasl.` properties.
    pub fn check(&self) -> Result<Vec<String>, ClientError> {
        self.resolve(ClientRole::Admin, Options::default())?;
        let (mut warnings, mut unused) = (Vec::new(), Vec::new());
        let protocol = self.protocol();
        for (key, entry) in &self.entries {
            let is_built_in_class = key == "partitioner.class" && self.selects_round_robin();
            let secures = (protocol.has_tls() && names::is_tls(key))
                || (protocol.has_sasl() && names::is_sasl(key))
                || (protocol.has_sasl() && names::selects_built_in_sasl(key, &entry.value));
            let is_supported = names::is_supported(key) || providers::is_provider_key(key);
            if is_supported || is_built_in_class || secures {
                continue;
            }
            if names::has_no_effect(key) {
                unused.push(key.as_str());
                continue;
            }
            let suggestion = names::suggestion(key);
            if entry.is_from_file && suggestion.is_none() && !looks_like_a_key(key) {
                warnings.push(format!(
                    "{}: an unknown client property is ignored (not shown: it may be a secret)",
                    entry.origin
                ));
                continue;
            }
            let unknown = format!("{}: unknown client property `{key}`", entry.origin);
            let advice = match suggestion {
                Some(name) => format!("did you mean `{name}`?"),
                None => "use Kafka's producer, consumer or admin property names".to_owned(),
            };
            // Ignoring a misspelled `security.protocol=SSL` would send plaintext.
            if !entry.is_from_file || names::resembles_security_protocol(key) {
                return Err(invalid(format!("{unknown}; {advice}")));
            }
            warnings.push(format!("{unknown} is ignored; {advice}"));
        }
        if !unused.is_empty() {
            let keys = unused.join(", ");
            warnings.push(format!(
                "these client properties have no effect in this client: {keys}"
            ));
        }
        warnings.extend(self.secure_prefix_warning());
        warnings.extend(self.reference_warnings());
        Ok(warnings)
    }

    /// Returns `security.protocol`. An invalid value is reported by `resolve`.
    fn protocol(&self) -> SecurityProtocol {
        let value = self.get(PROTOCOL_KEY).unwrap_or_default();
        security::protocol(value).unwrap_or(SecurityProtocol::Plaintext)
    }

    fn secure_prefix_warning(&self) -> Option<String> {
        if self.protocol() != SecurityProtocol::Plaintext {
            return None;
        }
        let entry = self.entries.get("bootstrap.servers")?;
        let servers = ClientOptions::new(&entry.value).bootstrap_servers;
        let mut prefixes = servers.iter().filter_map(|server| server.split_once("://"));
        let (prefix, _) = prefixes.find(|(prefix, _)| {
            let prefix = prefix.to_ascii_uppercase();
            ["SSL", "SASL", "TLS", "HTTPS"]
                .iter()
                .any(|word| prefix.contains(word))
        })?;
        Some(format!(
            "{}: the prefix `{prefix}://` is ignored, as in Kafka; without security.protocol \
             the connection is plaintext",
            entry.origin
        ))
    }

    /// Applies the connection properties of `role` to `defaults`, and loads the security settings.
    /// Pass both results to [`Client::with_security`](crate::client::Client::with_security).
    pub fn connection_options(
        &self,
        role: ClientRole,
        defaults: ClientOptions,
    ) -> Result<(ClientOptions, ClientSecurity), ClientError> {
        Ok((self.resolve_client(role, defaults)?, self.security()?))
    }

    /// Returns the TLS and SASL settings. The first successful call blocks while it reads the key
    /// stores; later calls, also on clones, share its result.
    pub fn security(&self) -> Result<ClientSecurity, ClientError> {
        if let Some(loaded) = self.security.get() {
            return Ok(loaded.clone());
        }
        let protocol = self.protocol();
        for (key, entry) in &self.entries {
            if key == PROTOCOL_KEY
                || (protocol.has_tls() && names::is_tls(key))
                || (protocol.has_sasl() && names::is_sasl(key))
            {
                entry.check_resolved(key)?;
            }
        }
        let pairs = self.entries.iter().map(|(key, entry)| (key, &entry.value));
        let loaded = ClientSecurity::from_pairs(pairs)?;
        Ok(self.security.get_or_init(|| loaded).clone())
    }

    /// As [`ClientProperties::connection_options`], for plaintext only. It rejects any other
    /// `security.protocol`, because ignoring that would silently disable TLS and SASL.
    pub fn client_options(
        &self,
        role: ClientRole,
        defaults: ClientOptions,
    ) -> Result<ClientOptions, ClientError> {
        if self.protocol() != SecurityProtocol::Plaintext {
            let Entry { value, origin, .. } = &self.entries[PROTOCOL_KEY];
            return Err(invalid(format!(
                "{origin}: {PROTOCOL_KEY}={value}: this program connects only over plaintext; it \
                 must use ClientProperties::connection_options"
            )));
        }
        self.resolve_client(role, defaults)
    }

    fn resolve_client(
        &self,
        role: ClientRole,
        defaults: ClientOptions,
    ) -> Result<ClientOptions, ClientError> {
        let options = Options {
            client: defaults,
            ..Options::default()
        };
        let mut client = self.resolve(role, options)?.client;
        // As in Kafka, the retry backoff also limits how often metadata is refreshed.
        client.metadata_max_age = client.metadata_max_age.max(client.retry_backoff);
        Ok(client)
    }

    /// Applies the producer properties to `defaults`. As in Kafka, `acks` other than `all` turns
    /// idempotence off unless `enable.idempotence` is set. [`ClientProperties::producer_builder`]
    /// also applies the properties that only a builder can set. This method
    /// rejects `transactional.id`, because ignoring it would silently disable transactions.
    pub fn producer_options(
        &self,
        defaults: ProducerOptions,
    ) -> Result<ProducerOptions, ClientError> {
        if let Some(id) = self.transactional_id() {
            let origin = &self.entries["transactional.id"].origin;
            return Err(invalid(format!(
                "{origin}: transactional.id={id}: this producer does not use transactions; remove \
                 the property"
            )));
        }
        self.resolve_producer(defaults)
    }

    fn resolve_producer(&self, defaults: ProducerOptions) -> Result<ProducerOptions, ClientError> {
        let options = Options {
            producer: defaults,
            ..Options::default()
        };
        let mut producer = self.resolve(ClientRole::Producer, options)?.producer;
        if self.get("enable.idempotence").is_none() {
            producer.is_idempotent &= producer.acks == Acks::All;
        }
        let level_key = format!("compression.{}.level", producer.compression.codec.name());
        if let Some(level) = self.get(&level_key).and_then(|level| level.parse().ok()) {
            // -1 selects gzip's default level, but is a real level for zstd.
            let is_default = level == -1 && level_key == "compression.gzip.level";
            producer.compression.level = (!is_default).then_some(level);
        }
        Ok(producer)
    }

    /// Applies the consumer properties to `defaults`.
    pub fn fetch_options(&self, defaults: FetchOptions) -> Result<FetchOptions, ClientError> {
        let options = Options {
            fetch: defaults,
            ..Options::default()
        };
        Ok(self.resolve(ClientRole::Consumer, options)?.fetch)
    }

    /// Applies the consumer properties, including those of its group, to `defaults`.
    pub fn consumer_options(
        &self,
        mut defaults: ConsumerOptions,
    ) -> Result<ConsumerOptions, ClientError> {
        defaults.fetch = self.fetch_options(defaults.fetch)?;
        for (key, entry) in &self.entries {
            let applied = consumer::apply(&mut defaults, key, &entry.value);
            applied.map_err(|reason| entry.reject(key, &reason))?;
        }
        Ok(defaults)
    }

    /// Applies `group.id`, `max.poll.records`, `check.crcs`, and the `share.` and
    /// `fetch.` properties to `defaults`. Like Kafka's share consumer, it rejects
    /// `auto.offset.reset` and `isolation.level`, which are settings of the group.
    pub fn share_consumer_options(
        &self,
        mut defaults: ShareConsumerOptions,
    ) -> Result<ShareConsumerOptions, ClientError> {
        let parsed = self.consumer_options(ConsumerOptions::default())?;
        for (key, entry) in &self.entries {
            let (value, reject) = (&entry.value, |reason: &str| entry.reject(key, reason));
            match key.as_str() {
                "group.id" if !value.is_empty() => value.clone_into(&mut defaults.group_id),
                "max.poll.records" => defaults.max_poll_records = parsed.max_poll_records,
                "fetch.max.wait.ms" => defaults.max_wait = parsed.fetch.max_wait,
                "fetch.min.bytes" => defaults.min_bytes = parsed.fetch.min_bytes,
                "fetch.max.bytes" => defaults.max_bytes = parsed.fetch.max_bytes,
                "check.crcs" => defaults.check_crcs = parsed.fetch.check_crcs,
                "share.acknowledgement.mode" => {
                    defaults.acknowledgement_mode = match value.to_ascii_lowercase().as_str() {
                        "implicit" => AcknowledgementMode::Implicit,
                        "explicit" => AcknowledgementMode::Explicit,
                        _ => return Err(reject("expected implicit or explicit")),
                    };
                }
                "share.acquire.mode" => {
                    defaults.acquire_mode = match value.to_ascii_lowercase().as_str() {
                        "batch_optimized" => AcquireMode::BatchOptimized,
                        "record_limit" => AcquireMode::RecordLimit,
                        _ => return Err(reject("expected batch_optimized or record_limit")),
                    };
                }
                "auto.offset.reset" | "isolation.level" => {
                    let advice = format!("for a share group, set share.{key} on the group instead");
                    return Err(reject(&advice));
                }
                _ => {}
            }
        }
        Ok(defaults)
    }

    /// Returns where `auto.offset.reset` starts a consumer that has no position, if it says.
    #[doc(hidden)]
    pub fn start_offset(&self, now: Timestamp) -> Option<StartOffset> {
        values::start_offset(self.get("auto.offset.reset")?, now)
    }

    fn resolve(&self, role: ClientRole, mut options: Options) -> Result<Options, ClientError> {
        for (key, entry) in &self.entries {
            if names::is_supported(key) {
                entry.check_resolved(key)?;
            }
            let applied = options.apply(role, key, &entry.value);
            applied.map_err(|reason| entry.reject(key, &reason))?;
        }
        Ok(options)
    }
}

fn invalid(message: String) -> ClientError {
    ClientError::Invalid(message.into())
}

#[cfg(test)]
mod tests;
