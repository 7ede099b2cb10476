//! The state that all requests share, and the start and stop of a monitor.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use tokio::net::TcpListener;
use tokio::task::JoinSet;

use crate::auth::{self, Auth};
use crate::cluster::Cluster;
use crate::config::{ClusterConfig, Config};
use crate::store::{Store, StoreError};
use crate::web;

const DATABASE_RETRY_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct App {
    pub(crate) config: Config,
    /// Never empty.
    pub(crate) clusters: Vec<Arc<Cluster>>,
    pub(crate) store: Store,
    pub(crate) auth: Auth,
}

impl App {
    pub(crate) fn cluster(&self, name: &str) -> Option<&Arc<Cluster>> {
        self.clusters.iter().find(|it| it.name() == name)
    }

    /// Migrates the database and creates the first user.
    async fn prepare_database(&self) -> Result<(), StoreError> {
        self.store.migrate().await?;
        auth::create_first_user(self).await
    }
}

/// A running monitor. It needs a Tokio runtime, and dropping it ends its tasks.
pub struct Monitor {
    app: Arc<App>,
    address: SocketAddr,
    tasks: JoinSet<()>,
}

impl Monitor {
    /// Starts the HTTP server and the background tasks. A cluster or a database server that cannot
    /// be reached is not an error: the monitor keeps trying.
    pub async fn start(config: Config) -> Result<Monitor> {
        config.check()?;
        if let Some(password) = &config.admin_password {
            anyhow::ensure!(
                auth::is_acceptable_password(password),
                "the password of admin must have 8 to 256 characters"
            );
        }
        // It fails only if a provider is installed already.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let listener = TcpListener::bind(&config.listen).await;
        let listener = listener.with_context(|| format!("cannot listen on {}", config.listen))?;
        let store = Store::open(&config.database)?;
        let start = |cluster: &ClusterConfig| Cluster::start(cluster.clone(), config.interval());
        let app = Arc::new(App {
            clusters: config.clusters.iter().map(start).collect::<Result<_>>()?,
            store,
            auth: Auth::default(),
            config,
        });
        let mut monitor = Monitor {
            app: app.clone(),
            address: listener.local_addr()?,
            tasks: JoinSet::new(),
        };
        let is_prepared = match app.prepare_database().await {
            Ok(()) => true,
            Err(StoreError::Unavailable(_)) if app.store.is_remote() => false,
            Err(error) => return Err(error).context(app.store.description().to_owned()),
        };
        monitor
            .tasks
            .spawn(watch_database(app.clone(), is_prepared));
        monitor.tasks.spawn(web::serve(app, listener));
        Ok(monitor)
    }

    /// Returns the address of the HTTP server.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Ends the tasks and closes the database.
    pub async fn stop(mut self) {
        self.tasks.shutdown().await;
        self.app.store.close().await;
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        self.app.clusters.iter().for_each(|cluster| cluster.stop());
    }
}

/// Notices an outage of the database, and its end.
async fn watch_database(app: Arc<App>, mut is_prepared: bool) {
    loop {
        tokio::time::sleep(DATABASE_RETRY_INTERVAL).await;
        if is_prepared && app.store.outage().is_none() {
            app.store.ping().await;
        } else {
            // The server can come back with an empty or an older database.
            is_prepared = app.prepare_database().await.is_ok();
        }
    }
}
