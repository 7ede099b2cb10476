//! The table as a document for operators: `docs/configuration.md`.

use std::fmt::Write;

use super::broker::ineffective;
use super::kafka_names::{self, Rest};
use super::key::{Key, Scope, Support, Valid};
use super::table::{self, Theme};

const HEAD: &str = r#"# Configuration

Ringlog uses Kafka's key names and reads Kafka's `server.properties`. Keys marked *own* exist only
in Ringlog. Broker keys marked *dynamic* can be changed without a restart, as can all topic keys
unless their row says otherwise.

A topic key's row names the broker key that supplies its default, such as `log.segment.bytes` for
`segment.bytes`. That broker key is dynamic and takes the same values, unless it has its own row.

This page is generated from `src/config/` by
`UPDATE=1 cargo test --test configuration_doc`.

## Sources

`ringlog start` and `ringlog format` read three sources. A later source overrides an earlier one.

| Source | Example |
|---|---|
| A properties file | `ringlog start -c server.properties` |
| The environment, with `--env` | `KAFKA_NUM_PARTITIONS=3 ringlog start --env` |
| The command line | `ringlog start -o num.partitions=3` |

The file has Java's properties syntax, so quotes and trailing `#` comments are part of a value. It
may be in UTF-8, ISO 8859-1, UTF-16 or UTF-32, with any line endings, and up to 16 MiB in size.
An empty value unsets a text key that has no default, except for `log.dirs`.

### Environment variables

`--env` reads the variables of Kafka's container images. The prefix `KAFKA_` or `KAFKA_CFG_` is
removed and the rest is lowercased. `_` becomes `.`, `__` becomes `_`, and `___` becomes `-`.
`KAFKA_CFG_` wins if both forms are set. `CLUSTER_ID` and `KAFKA_KRAFT_CLUSTER_ID` set `cluster.id`.

Values have the escapes of a properties file, so write a backslash as `\\`. The broker also derives
[what the images' scripts derive](containers.md#variables-of-kafkas-images), and names each variable
that has no effect, except Kubernetes service links. Without `--env`, it warns about the settings in
the environment, and reads only the [JAAS file](sasl.md#jaas-files) in `KAFKA_OPTS`.

### Config providers

```properties
config.providers=env,file
config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider
config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider
advertised.listeners=PLAINTEXT://${env:POD_IP}:9092
log.dirs=${file:/etc/kafka/host.properties:data}
```

| Class | Reference | Value | Optional parameter |
|---|---|---|---|
| `EnvVarConfigProvider` | `${env:NAME}` | An environment variable | `param.allowlist.pattern` |
| `FileConfigProvider` | `${file:PATH:KEY}` | A key in a properties file | `param.allowed.paths` |
| `DirectoryConfigProvider` | `${dir:PATH:FILE}` | The content of a file | `param.allowed.paths` |

The class may be omitted for providers named `env`, `file`, `dir` or `directory`. References are
resolved at startup, and only in keys that Ringlog implements. Only a TLS key or certificate that is
one `${dir:...}` is [read again](tls.md#reloading-certificates). A reference that cannot be
resolved is an error, whereas Kafka keeps it as literal text. A password keeps `${a:b}`, with a
warning, if `a` is neither listed nor one of those names. Dynamic settings cannot contain
references.

Configuration errors and DescribeConfigs show the reference instead of the resolved text.
DescribeConfigs does show resolved numbers, booleans and enumerated values.

### Regular expressions

Mapping rules and allowlists have Java's syntax. These constructs are rejected by name: lookaround,
backreferences, atomic groups, possessive quantifiers, Unicode classes and flags (`\p{L}`, `(?u)`),
`[:alpha:]` (write `\p{Alpha}`), and a repeated group that can match nothing, such as `(.*)+`.

### Keys that Ringlog does not use

| Key | In a file or the environment | In `-o` |
|---|---|---|
| One of [Kafka's other keys](#kafkas-other-keys) | Warning | Warning |
| A client, vendor or unknown key | Warning, with a suggestion if it is misspelled | Error |
| A near miss of a key that protects data or access | Error | Error |

The protected keys are the retention, cleanup, flush, replication and log directory keys in the
tables below, `delete.topic.enable`, `listeners`, `listener.security.protocol.map`,
`controller.quorum.voters`, `controller.quorum.bootstrap.servers` and `authorizer.class.name`.
For example, `log.rentention.hours` and the topic key `retention.ms` both
prevent startup. Bitnami's `logs.dir` is a warning if a log directory is set. The values of unused
keys are never logged.

An invalid value of a [cluster key](#cluster) is an error on a cluster node and a warning on a
single node.

An invalid value of one of Kafka's [object store keys](#object-store) is an error only if
`remote.log.storage.url` is set. A node that enables tiered storage without that URL, such as one
with the keys of Kafka's plugins, starts with a warning, and with tiered storage off.

## Security keys

The [TLS](#tls) and [SASL](#sasl) keys can be set for one listener, as
`listener.name.<listener>.<key>`, and the SASL keys also for one mechanism, as
`listener.name.<listener>.<mechanism>.<key>`. These forms override the key without a prefix, even
if they are empty. `sasl.mechanism.*` and `ssl.reload.interval.ms` take no prefix.
[Security](security.md) has examples.

If a listener uses TLS or SASL, or the authorizer is enabled, these mistakes prevent startup:

- an invalid value of a security key, or a Java class that Ringlog does not have built in;
- a prefix that names a listener which is not in `listener.security.protocol.map`;
- a near miss of a key that restricts access, such as `ssl.client.auth`.

On other nodes they are warnings, except for an invalid `authorizer.class.name`. Every listener
needs an entry in `listener.security.protocol.map`. Only a node without any secured listener may
omit the controller listener, which then uses PLAINTEXT.

Security keys are read at startup, so AlterConfigs rejects them with INVALID_REQUEST. Only a
listener's key store and trust store [can change](tls.md#reloading-certificates). Values of type
PASSWORD never appear in logs, errors or DescribeConfigs.

## Changing settings at run time

A topic's value comes from the first of these that is set:

1. The topic's own setting: `ringlog config alter --topic T --set KEY=VALUE`.
2. This broker's dynamic setting: `ringlog config alter --broker ID --set KEY=VALUE`.
3. The dynamic default for all brokers: `ringlog config alter --broker default --set KEY=VALUE`.
4. The broker's file, environment and command line.
5. The default.

`ringlog config describe --topic T` and Kafka's `kafka-configs` show the source of each value. When
a change is acknowledged, it is durable and in effect on the broker that responded. If a stored
setting conflicts with the broker's file after a restart, the broker logs a warning and uses the
next source.
"#;

/// The whole document, Markdown.
pub fn document() -> String {
    let mut text = HEAD.to_owned();
    for theme in table::themes() {
        add_theme(&mut text, theme);
    }
    text.push_str(
        "\n## Kafka's other keys\n\nThese are the remaining broker keys of Kafka 4.4, and keys of \
         earlier releases that are still common. They have no effect.\n",
    );
    for rest in [Rest::NotNeeded, Rest::NotBuilt, Rest::Refused] {
        add_groups(&mut text, rest);
    }
    add_ineffective(&mut text);
    text
}

fn add_theme(text: &mut String, theme: &Theme) {
    let _ = writeln!(text, "\n## {}", theme.title);
    let is_broker = |key: &&Key| key.scope == Scope::Broker;
    for (title, of_brokers) in [("Broker", true), ("Topic", false)] {
        let mut keys = theme
            .keys
            .iter()
            .filter(|key| is_broker(key) == of_brokers && !repeats_topic_key(key, theme))
            .peekable();
        if keys.peek().is_none() {
            continue;
        }
        let _ = writeln!(text, "\n| {title} | Values | Default | Description |");
        text.push_str("|---|---|---|---|\n");
        for key in keys {
            add_key(text, key);
        }
    }
}

/// Returns whether the row of a topic key in `theme` says everything about this broker key.
fn repeats_topic_key(key: &Key, theme: &Theme) -> bool {
    theme.keys.iter().any(|topic_key| {
        let Scope::Topic([synonym]) = topic_key.scope else {
            return false;
        };
        let as_broker_key = Key {
            name: synonym.name,
            scope: Scope::Broker,
            dynamic: true,
            ..*topic_key
        };
        *key == as_broker_key
    })
}

fn add_key(text: &mut String, key: &Key) {
    let mut name = format!("`{}`", key.name);
    for alias in key.aliases {
        let _ = write!(name, ", `{alias}`");
    }
    let marks = [
        (key.own, "*own*"),
        (key.dynamic && key.scope == Scope::Broker, "*dynamic*"),
    ];
    for (_, mark) in marks.iter().filter(|(applies, _)| *applies) {
        let _ = write!(name, " {mark}");
    }
    let values = match key.valid {
        Valid::Any => key.kind.name().to_owned(),
        valid => format!("{} {valid}", key.kind.name()),
    };
    let _ = writeln!(
        text,
        "| {name} | {values} | {} | {}{} |",
        default(key),
        key.doc,
        limits(key)
    );
}

/// Describes a key's default, and for a topic key the broker keys that supply it.
fn default(key: &Key) -> String {
    let own = match key.default {
        None => "not set".to_owned(),
        Some("") => "empty".to_owned(),
        Some(default) => format!("`{}`", default.replace(',', ", ")),
    };
    let Scope::Topic(synonyms) = key.scope else {
        return own;
    };
    match synonyms {
        [] => own,
        synonyms => {
            let names: Vec<_> = synonyms.iter().map(|s| format!("`{}`", s.name)).collect();
            format!("{own}, from {}", names.join(" or "))
        }
    }
}

/// Describes the parts of a key that are not supported.
fn limits(key: &Key) -> String {
    match key.support {
        Support::Full => String::new(),
        Support::Stored(reason) => format!(" **Stored without effect:** {reason}."),
        Support::Only(built, reason) => {
            let built: Vec<_> = built.iter().map(|value| format!("`{value}`")).collect();
            format!(" **Only {} is supported:** {reason}.", built.join(", "))
        }
    }
}

fn add_groups(text: &mut String, rest: Rest) {
    let heading = match rest {
        Rest::NotNeeded => "Not needed",
        Rest::NotBuilt => "Not supported",
        Rest::Refused => "Rejected on a node that uses TLS, SASL or ACLs",
    };
    let _ = writeln!(text, "\n### {heading}");
    for group in kafka_names::GROUPS.iter().filter(|it| it.rest == rest) {
        let (title, reason, names) = (group.title, group.reason, group.names.join("`, `"));
        let _ = writeln!(text, "\n**{title}:** {reason}.\n\n`{names}`");
    }
}

fn add_ineffective(text: &mut String) {
    let names = ineffective::KEYS
        .iter()
        .map(|key| format!("`{}`", key.name));
    let _ = writeln!(
        text,
        "\n## Dynamic keys without effect\n\nAlterConfigs and IncrementalAlterConfigs validate and \
         store the following keys, and DescribeConfigs returns them, so that Kafka's tools work. \
         The broker logs a warning. The same applies to `max.connections` \
         and `num.network.threads` with the prefix \
         `listener.name.<listener>.`. Unknown keys are rejected with \
         INVALID_CONFIG.\n\n{}",
        names.collect::<Vec<_>>().join(", ")
    );
}
