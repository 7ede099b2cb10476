//! Reads `/creators` of Ringlog brokers.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};

use super::scraper::{Node, route_url};
use crate::outbound;

/// A page waits this long for each broker.
const TIMEOUT: Duration = Duration::from_secs(2);
const RESPONSE_SIZE_MAX: usize = 1 << 20;

/// The recent creations of one user, client ID or address on one broker.
#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
pub(crate) struct Creator {
    pub(crate) broker: String,
    pub(crate) kind: String,
    pub(crate) by: String,
    pub(crate) name: String,
    pub(crate) count: u64,
    total: u64,
}

impl Creator {
    pub(crate) fn share(&self) -> f64 {
        self.count as f64 / self.total.max(1) as f64
    }
}

/// Returns the creators of all brokers, and the error of each broker that cannot be read.
pub(crate) async fn creators(nodes: &[Node]) -> (Vec<Creator>, BTreeMap<String, String>) {
    let reads = Vec::from_iter(nodes.iter().map(read));
    let results = join_all(reads).await;
    let (mut all, mut errors) = (Vec::new(), BTreeMap::new());
    for (node, result) in nodes.iter().zip(results) {
        let broker = node.id().map_or(node.address.clone(), |id| id.to_string());
        match result {
            Ok(rows) => all.extend(rows.into_iter().map(|row| Creator {
                broker: broker.clone(),
                ..row
            })),
            Err(error) => {
                errors.insert(broker, error.to_string());
            }
        }
    }
    (all, errors)
}

async fn read(node: &Node) -> Result<Vec<Creator>> {
    #[derive(Deserialize)]
    struct Page {
        creators: Vec<Creator>,
    }
    // The scraper checks that the broker belongs to this cluster.
    if let Some(error) = &node.error {
        bail!("{error}");
    }
    ensure!(node.status.is_some(), "its metrics have not been read yet");
    let url = route_url(&node.url, "/creators")?;
    let request = outbound::client(&url, false)?.get(url).timeout(TIMEOUT);
    let (status, text) = outbound::send(request, RESPONSE_SIZE_MAX).await?;
    ensure!(status.is_success(), "/creators returned {status}");
    Ok(serde_json::from_str::<Page>(&text)?.creators)
}
