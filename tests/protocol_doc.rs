//! Generates `docs/protocol.md` from the API table, the handlers' module headers and the list of
//! unsupported Kafka 4.1 APIs, and checks that the committed page is current.
//!
//! Regenerate it with `UPDATE=1 cargo test --test protocol_doc`.

#![allow(
    clippy::disallowed_methods,
    reason = "it reads the sources and writes a document"
)]

use std::collections::BTreeSet;
use std::fmt::Write;
use std::path::{Path, PathBuf};

use ringlog::protocol::{APIS, ApiSpec, FEATURES, OrderingClass};

const DOCUMENT: &str = "docs/protocol.md";

const INTRODUCTION: &str = "\
# Kafka protocol support

<!-- Generated from `src/protocol/api.rs` and the module headers in `src/server/handlers/`.
Regenerate with `UPDATE=1 cargo test --test protocol_doc`. -->

Ringlog implements the Kafka 4.1 wire protocol. Each [supported API](#supported-apis) is available
in every version that Kafka 4.1 serves. [Unsupported APIs](#unsupported-apis) are not advertised.

- An unknown API key or version closes the connection and is logged. The exception is
  [ApiVersions](#apiversions-18).
- Responses on a connection are sent in request order.
- Unknown tagged fields and bytes after the request body are ignored. A length that exceeds the
  remaining bytes closes the connection.
- `throttle_time_ms` is 0 unless the client exceeds a [quota](quotas.md).
- On a SASL listener, any request other than ApiVersions, SaslHandshake and SaslAuthenticate closes
  the connection until the client has [authenticated](security.md#before-authentication).
";

const PIPELINING: &str = "\
For a pipelined API, the broker starts on the connection's next request while the first is still in
progress. For the others, it waits until the response is ready.
";

/// A Kafka 4.1 API that Ringlog does not support.
struct Absent {
    key: i16,
    name: &'static str,
    versions: &'static str,
    why: &'static str,
}

const fn absent(key: i16, name: &'static str, versions: &'static str, why: &'static str) -> Absent {
    Absent {
        key,
        name,
        versions,
        why,
    }
}

const INTERNAL: &str = "Used only between Kafka's nodes; Ringlog's quorum has its own protocol";
const TOKENS: &str = "Delegation tokens are not supported";
const TELEMETRY: &str = "Ringlog has no client telemetry receiver";

/// Kafka 4.1's APIs besides the table's.
const ABSENT: &[Absent] = &[
    absent(38, "CreateDelegationToken", "1-3", TOKENS),
    absent(39, "RenewDelegationToken", "1-2", TOKENS),
    absent(40, "ExpireDelegationToken", "1-2", TOKENS),
    absent(41, "DescribeDelegationToken", "1-3", TOKENS),
    absent(52, "Vote", "0-2", INTERNAL),
    absent(53, "BeginQuorumEpoch", "0-1", INTERNAL),
    absent(54, "EndQuorumEpoch", "0-1", INTERNAL),
    absent(56, "AlterPartition", "2-3", INTERNAL),
    absent(
        57,
        "UpdateFeatures",
        "0-2",
        "Feature levels are fixed by the release",
    ),
    absent(58, "Envelope", "0", INTERNAL),
    absent(59, "FetchSnapshot", "0-1", INTERNAL),
    absent(62, "BrokerRegistration", "0-4", INTERNAL),
    absent(63, "BrokerHeartbeat", "0-1", INTERNAL),
    absent(67, "AllocateProducerIds", "0", INTERNAL),
    absent(70, "ControllerRegistration", "0", INTERNAL),
    absent(71, "GetTelemetrySubscriptions", "0", TELEMETRY),
    absent(72, "PushTelemetry", "0", TELEMETRY),
    absent(73, "AssignReplicasToDirs", "0", INTERNAL),
    absent(82, "UpdateRaftVoter", "0", INTERNAL),
];

/// Keys that Kafka had and 4.1 has not: LeaderAndIsr, StopReplica, UpdateMetadata,
/// ControlledShutdown; and those of streams groups, which 4.1 knows and does not advertise.
const GONE_OR_UNSTABLE: &[i16] = &[4, 5, 6, 7, 88, 89];

/// The last key of Kafka 4.1.
const LAST_KEY: i16 = 92;

fn root() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

/// `CreateTopics` is in `create_topics.rs`.
fn handler_path(name: &str) -> PathBuf {
    let mut file = String::new();
    for (index, c) in name.char_indices() {
        if c.is_ascii_uppercase() && index > 0 {
            file.push('_');
        }
        file.push(c.to_ascii_lowercase());
    }
    root()
        .join("src/server/handlers")
        .join(format!("{file}.rs"))
}

/// Returns a module's `//!` header as Markdown.
fn head(path: &Path) -> String {
    let text = std::fs::read_to_string(path).unwrap_or_else(|error| {
        panic!(
            "{}: {error}: each API needs a handler file named after it",
            path.display()
        )
    });
    markdown(&text)
}

/// Converts a `//!` header to Markdown. Line breaks are kept, so that lists and tables survive, and
/// headings move below the API's own third-level heading.
fn markdown(source: &str) -> String {
    let lines = source.lines().map_while(|line| line.strip_prefix("//!"));
    let lines = lines.map(|line| match line.strip_prefix(' ').unwrap_or(line) {
        heading if heading.starts_with('#') => format!("###{heading}"),
        line => line.to_owned(),
    });
    without_code_links(&lines.collect::<Vec<_>>().join("\n"))
}

#[test]
fn lists_keep_their_lines_and_headings_nest_under_the_api() {
    let source = "//! A.\n//!\n//! # Notes\n//! - b\n//!   c\n//! - d\n\nuse e;\n";
    assert_eq!(markdown(source), "A.\n\n#### Notes\n- b\n  c\n- d");
}

/// Links into the code, `[text](crate::module)` and `[text]`, become their text.
fn without_code_links(paragraph: &str) -> String {
    let mut plain = String::new();
    let mut rest = paragraph;
    while let Some((before, link)) = rest.split_once('[') {
        plain.push_str(before);
        let (text, behind) = link.split_once(']').expect("a bracket is closed");
        plain.push_str(text);
        rest = match behind.strip_prefix("(crate::") {
            Some(target) => target.split_once(')').map_or("", |(_, behind)| behind),
            None => behind,
        };
    }
    plain.push_str(rest);
    plain
}

#[test]
fn links_into_the_code_become_their_text() {
    let plain = without_code_links("see [`a`](crate::a), [b] and (c)");
    assert_eq!(plain, "see `a`, b and (c)");
}

fn versions(row: &ApiSpec) -> String {
    match (row.decoded.min, row.decoded.max) {
        (min, max) if min == max => min.to_string(),
        (min, max) => format!("{min}-{max}"),
    }
}

/// Returns the header of the API's handler, without its leading name and versions.
fn prose(row: &ApiSpec) -> String {
    let path = handler_path(row.name);
    let header = head(&path);
    let (min, max) = (row.decoded.min, row.decoded.max);
    let range = match min == max {
        true => format!("version {min}"),
        false => format!("versions {min}-{max}"),
    };
    let start = format!("{} ({}), {range}: ", row.name, row.key.code());
    let summary = header.strip_prefix(&start).unwrap_or_else(|| {
        panic!(
            "{} must begin with `{start}`, to match the API table",
            path.display()
        )
    });
    let mut letters = summary.chars();
    let capital = letters.next().map(|c| c.to_ascii_uppercase());
    capital.into_iter().chain(letters).collect()
}

fn document() -> String {
    let mut text = INTRODUCTION.to_owned();
    let out = &mut text;
    writeln!(out, "\n## Features\n").unwrap();
    writeln!(
        out,
        "| Feature | Supported levels | Finalized level |\n|---|---|---|"
    )
    .unwrap();
    for feature in FEATURES {
        let (name, min, max) = (feature.name, feature.level_min, feature.level_max);
        writeln!(
            out,
            "| `{name}` | {min}-{max} | {} |",
            feature.finalized_level
        )
        .unwrap();
    }
    writeln!(out, "\n## Supported APIs\n\n{PIPELINING}").unwrap();
    writeln!(out, "| Key | API | Versions | Flexible from | Pipelined |").unwrap();
    writeln!(out, "|---|---|---|---|---|").unwrap();
    for row in APIS {
        let order = match row.ordering {
            OrderingClass::OnDispatch => "yes",
            OrderingClass::OnReply => "no",
        };
        let advertised = match row.advertised == row.decoded {
            true => String::new(),
            false => format!(
                " (advertised {}-{})",
                row.advertised.min, row.advertised.max
            ),
        };
        let (key, name) = (row.key.code(), row.name);
        let versions = versions(row);
        let flexible = match row.flexible_from <= row.decoded.max {
            true => row.flexible_from.to_string(),
            false => "none".to_owned(),
        };
        writeln!(
            out,
            "| {key} | {name} | {versions}{advertised} | {flexible} | {order} |"
        )
        .unwrap();
    }
    for row in APIS {
        writeln!(out, "\n### {} ({})\n", row.name, row.key.code()).unwrap();
        writeln!(out, "{}", prose(row)).unwrap();
    }
    writeln!(out, "\n## Unsupported APIs\n").unwrap();
    writeln!(out, "The versions are those that Kafka 4.1 serves.\n").unwrap();
    writeln!(out, "| Key | API | Versions | Reason |\n|---|---|---|---|").unwrap();
    for absent in ABSENT {
        let Absent {
            key,
            name,
            versions,
            why,
        } = absent;
        writeln!(out, "| {key} | {name} | {versions} | {why} |").unwrap();
    }
    text
}

#[test]
fn every_api_of_kafka_is_built_or_has_a_reason() {
    let built = APIS.iter().map(|row| row.key.code());
    let explained = ABSENT.iter().map(|absent| absent.key);
    let known: BTreeSet<i16> = built.chain(explained).collect();
    let gone = |key: &i16| GONE_OR_UNSTABLE.contains(key);
    let expected: BTreeSet<i16> = (0..=LAST_KEY).filter(|key| !gone(key)).collect();
    assert_eq!(known, expected);
    assert_eq!(APIS.len() + ABSENT.len(), known.len(), "one is both");
    assert!(ABSENT.is_sorted_by_key(|absent| absent.key));
}

#[test]
fn the_document_is_that_of_the_table() {
    let path = root().join(DOCUMENT);
    let expected = document();
    if std::env::var_os("UPDATE").is_some() {
        std::fs::write(&path, &expected).unwrap();
        return;
    }
    let found = std::fs::read_to_string(&path).unwrap_or_default();
    let differing = found.lines().zip(expected.lines());
    let first = differing
        .into_iter()
        .find(|(found, expected)| found != expected);
    assert!(
        found == expected,
        "{DOCUMENT} is stale; `UPDATE=1 cargo test --test protocol_doc` regenerates it. First \
         differing line (found, expected): {first:?}"
    );
}
