//! The handle of one monitored cluster.

use std::sync::Arc;
use std::time::Duration;

use ringlog_client::client::{Admin, Client, ClientSecurity};
use tokio::sync::{Notify, watch};
use tokio::task::AbortHandle;

use super::bridge::Bridge;
use super::collector::Collector;
use super::error::KafkaError;
use super::settings::ClientSettings;
use super::snapshot::Snapshot;
use crate::config::ClusterConfig;

/// The longest that a change waits to appear in the snapshot.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(3);

/// The pause between polls while waiting for a change.
const REFRESH_PAUSE: Duration = Duration::from_millis(100);

/// A cluster with its client thread and its collector. Both end when it is dropped.
pub struct Cluster {
    config: ClusterConfig,
    security: ClientSecurity,
    bridge: Arc<Bridge>,
    snapshots: watch::Receiver<Arc<Snapshot>>,
    poll_now: Arc<Notify>,
    collector: AbortHandle,
}

impl Cluster {
    /// Starts polling the cluster every `interval`. The cluster need not be reachable. Must be
    /// called inside a tokio runtime.
    pub fn start(config: ClusterConfig, interval: Duration) -> anyhow::Result<Arc<Cluster>> {
        let settings = ClientSettings::load(&config)?;
        let security = settings.security.clone();
        let bridge = Arc::new(Bridge::start(settings)?);
        let (publisher, snapshots) = watch::channel(Arc::default());
        let poll_now = Arc::new(Notify::new());
        let collector = Collector::new(&config.name, Arc::clone(&bridge), publisher);
        let task = tokio::spawn(collector.run(interval, Arc::clone(&poll_now)));
        Ok(Arc::new(Cluster {
            config,
            security,
            bridge,
            snapshots,
            poll_now,
            collector: task.abort_handle(),
        }))
    }

    pub fn name(&self) -> &str {
        &self.config.name
    }

    pub fn config(&self) -> &ClusterConfig {
        &self.config
    }

    /// Returns how the monitor's connections are encrypted and authenticated.
    pub fn security(&self) -> &ClientSecurity {
        &self.security
    }

    pub fn snapshot(&self) -> Arc<Snapshot> {
        Arc::clone(&self.snapshots.borrow())
    }

    /// Returns a receiver that changes after each poll, whether or not it succeeded.
    pub fn subscribe(&self) -> watch::Receiver<Arc<Snapshot>> {
        self.snapshots.clone()
    }

    /// Stops polling, which closes the receivers.
    pub fn stop(&self) {
        self.collector.abort();
    }

    /// Polls the cluster until its snapshot shows a change, for at most three seconds. Brokers
    /// learn of a change some time after the controller has acknowledged it.
    pub async fn refresh_until(&self, is_visible: impl Fn(&Snapshot) -> bool) {
        let mut snapshots = self.subscribe();
        snapshots.mark_unchanged();
        let polls = async {
            loop {
                self.poll_now.notify_one();
                if snapshots.changed().await.is_err() || is_visible(&self.snapshot()) {
                    return;
                }
                tokio::time::sleep(REFRESH_PAUSE).await;
            }
        };
        _ = tokio::time::timeout(REFRESH_TIMEOUT, polls).await;
    }

    /// Runs client code on the cluster's reactor thread, for at most 20 seconds. The code must not
    /// await tokio's primitives. Fails at once during an outage.
    pub async fn run<T, E, F>(
        &self,
        job: impl FnOnce(Client) -> F + Send + 'static,
    ) -> Result<T, KafkaError>
    where
        T: Send + 'static,
        E: Into<KafkaError>,
        F: Future<Output = Result<T, E>> + 'static,
    {
        self.bridge()?.run(job).await
    }

    /// As [`Cluster::run`], for admin calls.
    pub async fn admin<T, E, F>(
        &self,
        job: impl FnOnce(Admin) -> F + Send + 'static,
    ) -> Result<T, KafkaError>
    where
        T: Send + 'static,
        E: Into<KafkaError>,
        F: Future<Output = Result<T, E>> + 'static,
    {
        self.run(move |client| job(Admin::new(&client))).await
    }

    /// Returns the bridge, unless the cluster is known to be down.
    pub(super) fn bridge(&self) -> Result<&Bridge, KafkaError> {
        match &self.snapshot().error {
            Some(message) => Err(KafkaError::Unavailable(message.clone())),
            None => Ok(&self.bridge),
        }
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        self.stop();
    }
}
