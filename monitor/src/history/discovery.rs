//! Looks for the metrics listeners of a cluster's brokers, without delaying the scrapes.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringlog_broker::profile::{BrokerListener, find_listeners};
use ringlog_client::client::ClientError;
use tokio::task::JoinSet;

use crate::cluster::Cluster;

/// The time between searches for the same brokers, and the same if they are not Ringlog.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);
const KAFKA_INTERVAL: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(super) struct Discovery {
    /// The result of the latest search.
    pub(super) listeners: Vec<BrokerListener>,
    /// At most one.
    search: JoinSet<Option<Vec<BrokerListener>>>,
    /// When the latest search began, and the brokers that were up.
    latest: Option<(Instant, Vec<i32>)>,
}

impl Discovery {
    /// Takes the result of a search, and starts one if a broker is not among `readable`.
    pub(super) fn poll(&mut self, cluster: &Arc<Cluster>, readable: &BTreeSet<i32>) {
        match self.search.try_join_next() {
            Some(Ok(Some(listeners))) => self.listeners = listeners,
            Some(_) => self.latest = None,
            None => {}
        }
        let snapshot = cluster.snapshot();
        let mut known =
            (snapshot.brokers.keys()).chain(self.listeners.iter().map(|it| &it.node_id));
        if known.all(|it| readable.contains(it)) || !self.search.is_empty() {
            return;
        }
        let up = Vec::from_iter(
            snapshot
                .brokers
                .values()
                .filter(|it| it.is_up)
                .map(|it| it.id),
        );
        let interval = if self.listeners.is_empty() {
            KAFKA_INTERVAL
        } else {
            RETRY_INTERVAL
        };
        if self
            .latest
            .as_ref()
            .is_some_and(|it| it.0.elapsed() < interval && it.1 == up)
        {
            return;
        }
        self.latest = Some((Instant::now(), up));
        let cluster = Arc::clone(cluster);
        self.search.spawn(async move {
            let found = cluster
                .admin(|admin| async move { Ok::<_, ClientError>(find_listeners(&admin).await) });
            found.await.ok()
        });
    }
}
