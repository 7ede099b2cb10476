//! The parts of `ringlog group` that are specific to share groups.
//!
//! Kafka's protocol reports only start offsets. The other figures come from the metrics listeners
//! of the partitions' leaders.

use std::collections::BTreeMap;
use std::io::Write;
use std::net::IpAddr;

use serde_json::{Value, json};

use super::describe::seconds_text;
use crate::cli::escapes::escape_control;
use crate::cli::start_security::is_loopback;
use crate::cli::text::{or_dash, write_table};
use crate::client::{
    Admin, BrokerAddress, ConfigTarget, GroupDescription, GroupError, PartitionLag,
};
use crate::config::ConfigSource;
use crate::http::Url;
use crate::metrics::{SharePartitionMetrics, ShareScrape};
use crate::types::{NodeId, TopicPartition};

const METRICS_LISTENER: &str = "metrics.listener";

/// Describes a group of any type.
pub(super) async fn describe_any(admin: &Admin, id: &str) -> Result<GroupDescription, GroupError> {
    match admin.describe_group(id).await {
        Err(GroupError::NotFound(_)) => match admin.describe_share_group(id).await {
            Err(GroupError::NotFound(_)) => admin.describe_streams_group(id).await,
            described => described,
        },
        described => described,
    }
}

/// Returns the metrics listeners that the brokers' configurations name.
pub(super) async fn find_metrics_urls(admin: &Admin) -> Vec<Url> {
    let mut urls = Vec::new();
    let Ok(cluster) = admin.describe_cluster().await else {
        return urls;
    };
    for (&node, address) in &cluster.brokers {
        let is_earlier =
            |(id, other): &(&NodeId, &BrokerAddress)| **id < node && other.host == address.host;
        let earlier_count = cluster.brokers.iter().filter(is_earlier).count();
        let broker = ConfigTarget::Broker(node);
        let entries = admin
            .describe_configs(&broker, Some(&[METRICS_LISTENER]))
            .await;
        let mut entries = entries.into_iter().flatten();
        let listener = entries.find(|it| it.name == METRICS_LISTENER);
        let Some(entry) = listener else { continue };
        // By default, the nodes on one host use consecutive ports.
        let is_default = entry.source == Some(ConfigSource::Default);
        let offset = if is_default { earlier_count } else { 0 };
        urls.extend(
            entry
                .value
                .and_then(|it| metrics_url(&it, offset, &address.host)),
        );
    }
    urls
}

/// Returns `None` for an unknown port, and for a loopback listener of a remote broker.
fn metrics_url(listener: &str, port_offset: usize, broker_host: &str) -> Option<Url> {
    let (host, port) = listener.rsplit_once(':')?;
    let port = usize::from(port.parse::<u16>().ok()?) + port_offset;
    let host = host.trim_matches(['[', ']']);
    let is_wildcard = host.is_empty() || host.parse::<IpAddr>().is_ok_and(|it| it.is_unspecified());
    let host = if is_wildcard { broker_host } else { host };
    if port == 0 || (is_loopback(host) && !is_loopback(broker_host)) {
        return None;
    }
    let url = match host.contains(':') {
        true => format!("[{host}]:{port}"),
        false => format!("{host}:{port}"),
    };
    url.parse().ok()
}

/// The figures of one group's share partitions, as far as their leaders report them.
#[derive(Default)]
pub(super) struct Figures(BTreeMap<TopicPartition, SharePartitionMetrics>);

impl Figures {
    /// Warns about a listener that fails, and removes it so that it delays no other group.
    pub(super) fn read(urls: &mut Vec<Url>, group_id: &str) -> Figures {
        let encoded: Vec<String> = group_id.bytes().map(|it| format!("%{it:02X}")).collect();
        let path = format!("/share-groups?group={}", encoded.concat());
        let mut figures = Figures::default();
        urls.retain(|url| match scrape(url, &path) {
            Ok(scrape) => {
                for metrics in scrape.partitions {
                    let key = TopicPartition::new(metrics.topic.as_str(), metrics.partition);
                    figures.0.insert(key, metrics);
                }
                true
            }
            Err(reason) => {
                let reason = escape_control(&reason);
                tracing::warn!("some figures are unknown: {reason}; see --metrics-url");
                false
            }
        });
        figures
    }

    /// Without metrics, returns the lag, which also counts finished records after the start offset.
    fn backlog(&self, key: &TopicPartition, lag: &PartitionLag) -> Option<u64> {
        // A leader can still report a share partition that was reset or deleted.
        let current = self.0.get(key);
        let current =
            current.filter(|it| it.in_flight > 0 || Some(it.start_offset) == lag.committed_offset);
        let backlog = current.map(|it| it.backlog);
        backlog.or(lag.record_count().map(i64::unsigned_abs))
    }

    pub(super) fn json(&self, key: &TopicPartition, lag: &PartitionLag) -> Value {
        let metrics = self.0.get(key);
        json!({
            "topic": &*key.topic,
            "partition": key.partition,
            "start_offset": lag.committed_offset,
            "end_offset": lag.end_offset,
            "backlog": self.backlog(key, lag),
            "in_flight": metrics.map(|it| it.in_flight),
            "redelivered": metrics.map(|it| it.counts.redelivered),
            "delivery_limit_reached": metrics.map(|it| it.counts.delivery_limit_reached),
            "lag_seconds": lag.age.map(|age| age.as_millis() as f64 / 1000.0),
        })
    }

    pub(super) fn write_table(
        &self,
        out: &mut impl Write,
        lags: &BTreeMap<TopicPartition, PartitionLag>,
    ) -> std::io::Result<()> {
        let rows = lags.iter().map(|(key, lag)| {
            let metrics = self.0.get(key);
            [
                key.topic.to_string(),
                key.partition.to_string(),
                or_dash(lag.committed_offset),
                or_dash(lag.end_offset),
                or_dash(self.backlog(key, lag)),
                or_dash(metrics.map(|it| it.in_flight)),
                or_dash(metrics.map(|it| it.counts.redelivered)),
                or_dash(metrics.map(|it| it.counts.delivery_limit_reached)),
                seconds_text(lag.age),
            ]
        });
        let titles = [
            "TOPIC",
            "PARTITION",
            "START",
            "END",
            "BACKLOG",
            "IN-FLIGHT",
            "REDELIVERED",
            "LIMIT-REACHED",
            "LAG-SECONDS",
        ];
        write_table(out, titles, rows)
    }
}

fn scrape(url: &Url, path: &str) -> Result<ShareScrape, String> {
    let body = url.get(path).map_err(|error| error.to_string())?;
    serde_json::from_slice(&body).map_err(|_| format!("{url} is not a Ringlog metrics listener"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_reachable_metrics_listeners_are_used() {
        for (listener, broker, expected) in [
            ("127.0.0.1:9640", "localhost", Some("http://127.0.0.1:9640")),
            ("0.0.0.0:9640", "b1", Some("http://b1:9640")),
            (":9641", "b1", Some("http://b1:9641")),
            ("127.0.0.1:9640", "b1", None),
            ("127.0.0.1:0", "localhost", None),
            ("", "b1", None),
        ] {
            let url = metrics_url(listener, 0, broker).map(|url| url.to_string());
            assert_eq!(url.as_deref(), expected, "{listener}");
        }
    }
}
