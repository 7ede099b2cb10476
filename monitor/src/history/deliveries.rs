//! Reads the delivery counts of one share group from `/share-groups` of Ringlog brokers.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, ensure};
use futures_util::future::join_all;
use ringlog_protocol::types::{PartitionIndex, TopicPartition};
use serde::{Deserialize, Serialize};

use super::scraper::route_url;
use crate::cluster::KafkaError;
use crate::outbound;
use crate::web::Context;

/// A page waits this long for each broker.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Brokers limit the list in their response to 4 MiB.
const RESPONSE_SIZE_MAX: usize = 5 << 20;

/// Records of one share partition. Counts start when its leader loads it.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Deliveries {
    pub(crate) topic: String,
    pub(crate) partition: PartitionIndex,
    pub(crate) backlog: i64,
    pub(crate) in_flight: i64,
    pub(crate) delivered: i64,
    pub(crate) redelivered: i64,
    pub(crate) accepted: i64,
    pub(crate) rejected: i64,
    pub(crate) delivery_limit_reached: i64,
    pub(crate) dead_lettered: i64,
    pub(crate) dead_letters_pending: i64,
}

/// Returns the share partitions that the brokers have loaded, sorted. A broker that cannot be read
/// contributes none; the Latency page names the cause.
pub(crate) async fn deliveries(cx: &Context, group: &str) -> Vec<Deliveries> {
    let nodes = cx.app.history(&cx.cluster).nodes();
    let mut reads = Vec::new();
    for node in &nodes {
        // The scraper has checked that the broker belongs to this cluster.
        if node.status.is_some() && node.error.is_none() {
            reads.push(read(&node.url, group));
        }
    }
    let results = join_all(reads).await;
    let mut all: Vec<Deliveries> = results.into_iter().flatten().flatten().collect();
    all.sort_by(|a, b| (&a.topic, a.partition).cmp(&(&b.topic, b.partition)));
    all
}

/// Returns the unfinished records of each partition, as far as the coordinator reports them.
pub(crate) async fn backlogs(cx: &Context, group: &str) -> BTreeMap<TopicPartition, i64> {
    let group = group.to_owned();
    let asked = cx.cluster.admin(move |admin| async move {
        Ok::<_, KafkaError>(admin.share_group_progress(&group).await.unwrap_or_default())
    });
    let Ok(Ok(progress)) = tokio::time::timeout(TIMEOUT, asked).await else {
        return BTreeMap::new();
    };
    let all = progress.into_iter();
    all.filter_map(|(key, it)| Some((key, i64::try_from(it.lag?).ok()?)))
        .collect()
}

async fn read(base: &str, group: &str) -> Result<Vec<Deliveries>> {
    #[derive(Deserialize)]
    struct Page {
        partitions: Vec<Deliveries>,
    }
    let route = format!("/share-groups?group={}", crate::web::encode(group));
    let url = route_url(base, &route)?;
    let request = outbound::client(&url, false)?.get(url).timeout(TIMEOUT);
    let (status, text) = outbound::send(request, RESPONSE_SIZE_MAX).await?;
    ensure!(status.is_success(), "/share-groups returned {status}");
    Ok(serde_json::from_str::<Page>(&text)?.partitions)
}
