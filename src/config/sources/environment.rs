//! Maps environment variables to broker keys, as Kafka's container images do.

use std::ffi::OsString;

use super::images;
use super::inputs::Variables;
use crate::jaas::{self, JavaOptions};
use crate::security_keys::per_listener::{self, ListenerKey};
use crate::{kafka_names, table};

/// The prefix of the Apache and Confluent images.
const PREFIX: &str = "KAFKA_";

/// The prefix of the Bitnami image. It takes precedence over [`PREFIX`].
pub(super) const BITNAMI_PREFIX: &str = "KAFKA_CFG_";

/// The variables in which the Apache and Bitnami images take the cluster ID.
const CLUSTER_ID_VARIABLES: &[&str] = &["CLUSTER_ID", "KAFKA_KRAFT_CLUSTER_ID"];

/// The older names that Bitnami's image still reads. The official image ignores them.
const BITNAMI_ALIASES: [(&str, &str); 3] = [
    ("KAFKA_LOGS_DIRS", "log.dirs"),
    ("KAFKA_MAX_MESSAGE_BYTES", "message.max.bytes"),
    ("KAFKA_SEGMENT_BYTES", "log.segment.bytes"),
];

/// Variables that the images and Docker's links define, without the prefix.
const PREDEFINED: &[&str] = &["HOME", "NAME", "VERSION"];
const LINK_PREFIX: &str = "ENV_";

/// The start of variables for Kafka's JVM and its logging, without the prefix.
const JVM_PREFIXES: &[&str] = &["JMX_", "LOG4J_", "TOOLS_"];

pub(super) const NOT_UTF8: &str = "the value is not valid UTF-8; correct it";

/// The number of variables that one warning lists.
const LISTED_MAX: usize = 10;

/// A variable that sets a key.
pub(crate) struct Variable<'a> {
    pub(crate) name: &'a str,
    pub(crate) key: String,
    pub(crate) value: &'a OsString,
}

/// Returns the variables that are settings, in increasing order of precedence.
pub(crate) fn settings(variables: &Variables) -> Vec<Variable<'_>> {
    let is_bitnami = images::is_bitnami(variables);
    let settings = variables.iter().filter_map(|(name, value)| {
        let alias = BITNAMI_ALIASES.iter().find(|it| is_bitnami && it.0 == name);
        let alias = alias.map(|(_, key)| (*key).to_owned());
        let key = alias.or_else(|| key_of(name, &value.to_string_lossy()))?;
        Some(Variable { name, key, value })
    });
    let mut settings: Vec<_> = settings.collect();
    settings.sort_by_key(|variable| variable.name.starts_with(BITNAMI_PREFIX));
    settings
}

/// Returns the warning for a broker that has settings in its environment but no `--env`.
/// Variables of other programs, such as `KAFKA_BROKERS`, do not cause it.
pub(super) fn unread_warning(variables: &Variables) -> Option<String> {
    let unread = settings(variables)
        .into_iter()
        .filter(|Variable { name, key, .. }| {
            name.starts_with(BITNAMI_PREFIX) || (name.starts_with(PREFIX) && is_broker_key(key))
        });
    let mut names: Vec<&str> = unread.map(|variable| variable.name).collect();
    let all = variables.keys().map(String::as_str);
    names.extend(all.filter(|name| images::is_image_variable(name)));
    let names = listed(names)?;
    Some(format!(
        "ignoring broker settings in the environment ({names}); pass --env to apply them"
    ))
}

/// Returns the warning that names the variables for Kafka's JVM.
pub(super) fn jvm_warning(variables: &Variables) -> Option<String> {
    let has_effect = JavaOptions::of(variables).has_effect();
    let unused = variables.iter().filter(|(name, value)| {
        let is_read = has_effect && *name == jaas::VARIABLE;
        let is_skipped = value.is_empty() || is_service_link(name, &value.to_string_lossy());
        name.strip_prefix(PREFIX).is_some_and(is_for_jvm) && !is_read && !is_skipped
    });
    let names = listed(unused.map(|(name, _)| name.as_str()).collect())?;
    Some(format!(
        "these environment variables configure Kafka's JVM and have no effect: {names}"
    ))
}

fn listed(mut names: Vec<&str>) -> Option<String> {
    if names.len() > LISTED_MAX {
        names.truncate(LISTED_MAX);
        names.push("...");
    }
    (!names.is_empty()).then(|| names.join(", "))
}

/// Returns a variable's key with the underscores of its listener's name restored, as in
/// `KAFKA_CFG_LISTENER_NAME_SASL_SSL_...`. `listeners` are the known names, in lowercase.
pub(super) fn with_listener_name(key: &str, listeners: &[String]) -> Option<String> {
    let dotted = ListenerKey::parse(key)?.listener;
    let name = listeners.iter().find(|it| it.replace('_', ".") == dotted);
    let name = name.filter(|_| !listeners.contains(&dotted))?;
    let rest = &key[per_listener::PREFIX.len() + dotted.len()..];
    Some(format!("{}{name}{rest}", per_listener::PREFIX))
}

fn is_broker_key(key: &str) -> bool {
    table::broker_key(key).is_some()
        || ListenerKey::parse(key).is_some()
        || kafka_names::group_of(key).is_some()
}

fn key_of(name: &str, value: &str) -> Option<String> {
    if CLUSTER_ID_VARIABLES.contains(&name) {
        return Some("cluster.id".to_owned());
    }
    let rest = name.strip_prefix(BITNAMI_PREFIX);
    let rest = rest.or_else(|| name.strip_prefix(PREFIX))?;
    let is_predefined = PREDEFINED.contains(&rest) || rest.starts_with(LINK_PREFIX);
    let is_for_scripts = is_predefined || is_for_jvm(rest) || images::is_image_variable(name);
    if is_for_scripts || is_service_link(name, value) {
        return None;
    }
    let dotted = rest.to_ascii_lowercase().replace('_', ".");
    Some(dotted.replace("...", "-").replace("..", "_"))
}

fn is_for_jvm(rest: &str) -> bool {
    ["DEBUG", "OPTS"].contains(&rest)
        || rest.ends_with("_OPTS")
        || JVM_PREFIXES.iter().any(|prefix| rest.starts_with(prefix))
}

/// Recognizes the variables that Kubernetes and Docker define for every service whose name starts
/// with `kafka`: `X_SERVICE_HOST`, `X_SERVICE_PORT[_NAME]`, `X_PORT` and `X_PORT_9092_TCP[_...]`.
fn is_service_link(name: &str, value: &str) -> bool {
    let is_protocol = |word: &str| matches!(&*word.to_ascii_uppercase(), "TCP" | "UDP" | "SCTP");
    let is_url = value.split_once("://");
    let is_url = is_url.is_some_and(|(scheme, _)| is_protocol(scheme));
    let words: Vec<&str> = name.split('_').collect();
    let mut pairs = words.windows(2);
    let mut triples = words.windows(3);
    (name.ends_with("_PORT") && is_url)
        || pairs.any(|pair| matches!(pair, ["SERVICE", "HOST" | "PORT"]))
        || triples.any(|w| w[0] == "PORT" && w[1].parse::<u16>().is_ok() && is_protocol(w[2]))
}
