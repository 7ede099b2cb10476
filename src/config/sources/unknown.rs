//! Classifies keys that are not broker keys in either Ringlog or Kafka, and suggests corrections.

use crate::cluster::{BOOTSTRAP_SERVERS, VOTERS};
use crate::key::Scope;
use crate::security_keys::per_listener;
use crate::{client_names, kafka_names, table};

/// What is known about an unknown key.
#[derive(Default)]
pub(crate) struct Unknown {
    /// What the key is, or which key was probably intended.
    pub(crate) advice: Option<String>,
    /// The consequence that makes it unsafe to start without the key.
    pub(crate) risk: Option<&'static str>,
}

/// The length, in bytes, above which text is not taken for a key.
const KEY_SIZE_MAX: usize = 120;

/// Words that mark the keys that decide where records are stored and when they are removed.
const DATA_WORDS: &[&str] = &["retention", "cleanup", "flush", "replica", "log.dir"];

/// Keys whose absence leaves the broker open.
const SECURITY_KEYS: &[&str] = &[
    "authorizer.class.name",
    "listener.security.protocol.map",
    "listeners",
];

/// Keys whose absence weakens a secured listener without making it fail.
const PROTECTIONS: &[&str] = &[
    "connections.max.reauth.ms",
    "sasl.enabled.mechanisms",
    "security.inter.broker.protocol",
    "ssl.cipher.suites",
    "ssl.client.auth",
    "ssl.enabled.protocols",
    "ssl.truststore.certificates",
    "ssl.truststore.location",
];

pub(super) const LESS_SECURE: &str = "ignoring it could leave the broker less secure than intended";

/// Any unknown key that starts with one of these was meant as a key of that family.
const DATA_FAMILIES: &[&str] = &["log.retention", "log.cleanup", "log.flush", "log.dir"];

/// Prefixes that people carry over from environment variables and deployment tools.
const STRAY_PREFIXES: &[&str] = &[
    "kafka.cfg.",
    "kafka.",
    "cfg.",
    "broker.",
    "server.",
    "default.",
];

/// The keys that Java finds in `export KEY=VALUE` and similar lines from other formats.
const STRAY_WORDS: &[&str] = &["export", "set", "-", "-o", "--override"];

/// Prefixes of the keys of other distributions and of plugins.
const VENDOR_PREFIXES: &[&str] = &[
    "confluent.",
    "cruise.control.",
    "kafka.rest.",
    "ldap.",
    "log4j.",
    "opa.",
    "rlmm.config.",
    "rsm.config.",
    "strimzi.",
    "zookeeper.",
];

/// The keys with which Bitnami's chart and other distributions name the directory of log4j's files.
const LOG4J_DIRECTORY_KEYS: &[&str] = &["logs.dir", "kafka.logs.dir", "kafka.log4j.dir"];

/// Classifies the unknown key `name`. The result contains no part of `value`. `has_log_dirs` says
/// whether `log.dir` or `log.dirs` is set.
pub(crate) fn classify(name: &str, value: &str, has_log_dirs: bool) -> Unknown {
    let harmless = |advice: &str| Unknown {
        advice: Some(advice.to_owned()),
        risk: None,
    };
    // Comments in the style of other formats, which are meant to be ignored.
    if name.starts_with(';') || name.starts_with("//") {
        return Unknown::default();
    }
    // On its own, `logs.dir` is more probably a misspelling.
    if has_log_dirs && LOG4J_DIRECTORY_KEYS.contains(&name) {
        return harmless("it names the directory of log4j's files, and records go to `log.dirs`");
    }
    if client_names::is_listed(name) {
        return harmless("it is a client setting, so set it in the client");
    }
    if VENDOR_PREFIXES
        .iter()
        .any(|prefix| name.starts_with(prefix))
    {
        return harmless("it belongs to a plugin or another product");
    }
    if let Some(Scope::Topic(synonyms)) = table::topic_key(name).map(|key| key.scope) {
        let Some(default) = synonyms.first().map(|synonym| synonym.name) else {
            return harmless("it is a topic setting, so set it on the topic");
        };
        let advice = format!("it is a topic setting, and its broker default is `{default}`");
        return Unknown {
            advice: Some(advice),
            risk: risk(default, value),
        };
    }
    let written = if STRAY_WORDS.contains(&name) {
        value.split(['=', ':']).next().unwrap_or(name)
    } else {
        name
    };
    intended(written).map_or_else(Unknown::default, |intended| Unknown {
        advice: Some(format!("did you mean `{intended}`?")),
        risk: risk(intended, value),
    })
}

/// Returns the protection that the unknown key `name` was probably meant to configure. The key may
/// have a listener prefix, also a misspelled one.
pub(super) fn intended_protection(name: &str) -> Option<&'static str> {
    let is_foreign = VENDOR_PREFIXES.iter().any(|it| name.starts_with(it));
    if is_foreign || name.len() > KEY_SIZE_MAX || name.starts_with([';', '/']) {
        return None;
    }
    let spellings = std::iter::once(name).chain(per_listener::possible_keys(name));
    let mut misspelled = spellings.filter_map(intended);
    let mut extended = PROTECTIONS.iter().copied().filter(|key| {
        (name.starts_with("listener") && name.contains(key)) || name.starts_with(key)
    });
    misspelled
        .find(|key| PROTECTIONS.contains(key))
        .or_else(|| extended.next())
}

/// Returns whether `name` has the form of a key. Other text may be a line of a secret that lost
/// its continuation backslash, so it must stay out of the log.
pub fn looks_like_a_key(name: &str) -> bool {
    let is_key_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    let is_lowercase = |word: &str| word.bytes().all(|byte| byte.is_ascii_lowercase());
    name.len() <= KEY_SIZE_MAX
        && name.bytes().all(is_key_byte)
        && name
            .split_once('.')
            .is_some_and(|(first, _)| is_lowercase(first))
}

/// Returns the consequence of ignoring `key=value`, if it is unsafe.
fn risk(key: &str, value: &str) -> Option<&'static str> {
    let value = value.trim();
    let protects_topics = key == "delete.topic.enable" && !value.eq_ignore_ascii_case("true");
    if value.is_empty() {
        None
    } else if SECURITY_KEYS.contains(&key) {
        Some(LESS_SECURE)
    } else if [VOTERS, BOOTSTRAP_SERVERS].contains(&key) {
        Some("ignoring it could start a single node instead of a cluster member")
    } else if protects_topics || decides_about_data(key) {
        Some("ignoring it could lose data")
    } else {
        None
    }
}

/// Keys that have no effect even when spelled correctly are excluded. So are the keys of
/// committed offsets and of clusters: files with a misspelling of one have always started.
fn decides_about_data(key: &str) -> bool {
    has_data_word(key)
        && !key.starts_with("offsets.")
        && !table::is_cluster_key(key)
        && table::broker_key(key).is_some()
}

fn has_data_word(name: &str) -> bool {
    DATA_WORDS.iter().any(|word| name.contains(word))
}

/// Finds the broker key that `name` most probably stands for.
fn intended(name: &str) -> Option<&'static str> {
    if name.len() > KEY_SIZE_MAX {
        return None;
    }
    // Case, quotes, invisible characters and the choice of separator make no difference.
    let words = name.split(|c: char| !c.is_ascii_alphanumeric());
    let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
    let whole = words.join(".").to_ascii_lowercase();
    let stripped = STRAY_PREFIXES.iter().find_map(|p| whole.strip_prefix(p));
    let spellings = || std::iter::once(whole.as_str()).chain(stripped);
    let nearest = spellings().flat_map(within_reach);
    let nearest = nearest.min_by_key(|&(edits, key)| (edits, !decides_about_data(key)));
    let nearest = nearest.map(|(_, key)| key);
    nearest.or_else(|| spellings().find_map(of_the_same_family))
}

fn broker_names() -> impl Iterator<Item = &'static str> {
    let keys = table::keys().filter(|key| key.scope == Scope::Broker);
    keys.flat_map(|key| std::iter::once(key.name).chain(key.aliases.iter().copied()))
}

/// Returns the broker keys that are a few edits away, each with its distance. A topic key stands
/// for the broker key that supplies its default.
fn within_reach(name: &str) -> impl Iterator<Item = (usize, &'static str)> {
    let topic_keys = table::keys().filter_map(|key| match key.scope {
        Scope::Topic([default, ..]) => Some((key.name, default.name)),
        _ => None,
    });
    let broker_keys = broker_names().chain(kafka_names::names());
    let candidates = broker_keys.map(|key| (key, key)).chain(topic_keys);
    candidates.filter_map(move |(spelling, key)| {
        let edits_max = (spelling.len() / 4).max(2);
        let is_comparable = name.len().abs_diff(spelling.len()) <= edits_max;
        let edits = is_comparable.then(|| strsim::osa_distance(name, spelling))?;
        (edits <= edits_max).then_some((edits, key))
    })
}

/// Matches invented keys such as `log.retention.seconds` and shortened ones such as
/// `replication.factor`.
fn of_the_same_family(name: &str) -> Option<&'static str> {
    let family = DATA_FAMILIES
        .iter()
        .find(|&family| name.starts_with(family));
    let suffix = format!(".{name}");
    let related = broker_names().filter(|key| {
        family.is_some_and(|family| key.starts_with(family))
            || (has_data_word(name) && key.ends_with(&suffix))
    });
    related.min_by_key(|key| strsim::osa_distance(name, key))
}
