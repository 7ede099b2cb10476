//! Fixed socket buffers that limit replication, for `tune check` and for startup.
//!
//! `socket.*.buffer.bytes` apply to the connections that a broker accepts. A follower accepts its
//! leaders' streams, and a leader accepts its followers' fetches. In Kafka, the receive buffer of a
//! listener does not affect replication, so an imported file is likely to have a small one.

use std::io::{self, ErrorKind};
use std::path::absolute;

use ringlog_config::BrokerConfig;
use ringlog_log_state::{CLUSTER_FORMAT_VERSION, data_format_version};

use super::setting::sysctl;
use crate::tune::finding::{Advice, Finding, Status};
use crate::tune::host::Host;
use crate::tune::tree::Tree;

/// In bytes. From this size on, a fixed buffer holds as much as an untuned kernel's automatic one.
const FIXED_SIZE_MIN: u64 = 4 << 20;

/// The round trip for which a finding states the resulting rate.
const EXAMPLE_ROUND_TRIP_MS: u64 = 10;

/// One of the two buffers of an accepted connection.
struct Buffer {
    check: &'static str,
    key: &'static str,
    /// The sysctl at which the kernel caps a fixed size.
    cap: &'static str,
    reason: &'static str,
    fixed_size: Option<usize>,
    carries_replication: bool,
}

pub(super) fn check(host: &Host) -> Vec<Finding> {
    findings(host.tree, host.config)
}

/// Logs a warning for each fixed buffer that limits this broker's replication.
pub(crate) fn warn_of_fixed_buffers(config: &BrokerConfig) {
    let findings = findings(&Tree::of_this_host(), config);
    for finding in findings.iter().filter(|it| it.status == Status::Manual) {
        let (key, current) = (&finding.subject, &finding.current);
        logging::warn!(
            "{key} limits replication: it is {current}. Set {key}=-1, so that the kernel sizes \
             the buffer"
        );
    }
}

fn findings(tree: &Tree, config: &BrokerConfig) -> Vec<Finding> {
    let buffers = [
        Buffer {
            check: "net.replication_receive",
            key: "socket.receive.buffer.bytes",
            cap: "net.core.rmem_max",
            reason: "A follower receives its leaders' streams through this buffer, and a fixed \
                     size does not grow with the round trip.",
            fixed_size: config.socket_receive_buffer_bytes,
            carries_replication: config.cluster().pushes,
        },
        Buffer {
            check: "net.replication_send",
            key: "socket.send.buffer.bytes",
            cap: "net.core.wmem_max",
            reason: "A leader responds to its followers' fetches through this buffer, and a fixed \
                     size does not grow with the round trip.",
            fixed_size: config.socket_send_buffer_bytes,
            carries_replication: true,
        },
    ];
    buffers.map(|buffer| judge(tree, config, &buffer)).into()
}

fn judge(tree: &Tree, config: &BrokerConfig, buffer: &Buffer) -> Finding {
    let advice = Advice {
        check: buffer.check,
        subject: buffer.key.to_owned(),
        recommended: format!("-1, or at least {FIXED_SIZE_MIN}"),
        reason: buffer.reason,
    };
    match replicates(tree, config) {
        Ok(true) => {}
        Ok(false) => return advice.not_applicable("this node is not a broker of a cluster"),
        Err(error) => return advice.unknown(error),
    }
    if !buffer.carries_replication {
        return advice.not_applicable("replica.push.enable is false");
    }
    let Some(size) = buffer.fixed_size.map(|it| it as u64) else {
        return advice.judge(true, "-1");
    };
    // The checks in `network` report a cap that cannot be read.
    let effective = tree
        .number(sysctl(buffer.cap))
        .map_or(size, |it| it.min(size));
    if effective >= FIXED_SIZE_MIN {
        return advice.judge(true, size);
    }
    let mut current = size.to_string();
    if effective < size {
        current += &format!(", capped at {effective} by {}", buffer.cap);
    }
    // The kernel doubles the size, and uses a part of the result for its own data.
    let megabytes_per_second = (2 * effective) as f64 / (EXAMPLE_ROUND_TRIP_MS * 1000) as f64;
    current += &format!(
        ", which allows a connection at most {megabytes_per_second:.1} MB/s at a round trip of \
         {EXAMPLE_ROUND_TRIP_MS} ms"
    );
    advice.judge(false, current)
}

/// Returns whether the node is a broker in cluster mode. The file of a cluster's only voter names
/// no other node, so the format of its metadata directory decides, as it does at startup.
fn replicates(tree: &Tree, config: &BrokerConfig) -> io::Result<bool> {
    let cluster = config.cluster();
    if cluster.names_other_nodes {
        return Ok(cluster.is_broker);
    }
    let first = config.log_dirs.first();
    let Some(directory) = first.filter(|_| cluster.is_broker && cluster.has_quorum()) else {
        return Ok(false);
    };
    match tree.read(absolute(directory.join("meta.properties"))?) {
        Ok(text) => Ok(data_format_version(&text) == Ok(CLUSTER_FORMAT_VERSION)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        Err(error) => Err(error),
    }
}
