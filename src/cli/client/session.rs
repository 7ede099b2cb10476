//! A client on a reactor of its own, for one command.

use std::future::Future;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::Args;
use ringlog_client::client::{Client, ClientOptions, ClientProperties, ClientRole};
use ringlog_io::{Reactor, ReactorOptions, StopSignal, preflight_client, start};
use ringlog_node_cli::terminal::signals::FirstSignal;
use signal_hook::consts::{SIGINT, SIGTERM};

use super::properties::{PropertyArgs, PropertyOption};

const DEFAULT_SERVER: &str = "127.0.0.1:9092";

/// How long a command waits for a topic or a broker before it gives up.
const API_TIMEOUT: Duration = Duration::from_secs(15);

/// How long all brokers must be unreachable before a long-running command logs a warning.
const OUTAGE_LOG_DELAY: Duration = Duration::from_secs(5);

const CONNECT_RETRY_PAUSE: Duration = Duration::from_millis(250);

const FAREWELL: &str = "ringlog: exiting immediately after a second signal\n";

// Not a doc comment, because clap would use it as the description of the command.
#[derive(Args, Clone, Debug)]
pub(crate) struct ServerArgs {
    /// Brokers to connect to first, separated by commas; a missing port is 9092
    /// [default: 127.0.0.1:9092]
    #[arg(short, long, value_name = "HOST:PORT", global = true)]
    bootstrap_server: Option<String>,
    #[command(flatten)]
    properties: PropertyArgs,
}

impl ServerArgs {
    /// Loads the client properties. `of_action` are the arguments after a subcommand's name.
    pub(crate) fn load(
        &self,
        of_action: &PropertyArgs,
        options: &[PropertyOption],
    ) -> Result<ClientProperties> {
        let servers = self.bootstrap_server.as_ref();
        let servers = PropertyOption::new("--bootstrap-server", "bootstrap.servers", servers);
        let options = [options, &[servers]].concat();
        let arguments = self.properties.followed_by(of_action);
        arguments.with_default_file().load(&options)
    }
}

/// The context in which a command runs.
#[derive(Clone)]
pub(crate) struct Session {
    pub(crate) reactor: Reactor,
    pub(crate) client: Client,
    /// Set by SIGINT and SIGTERM; a second one ends the process at once.
    pub(crate) stop: StopSignal,
    pub(crate) signal: FirstSignal,
}

impl Session {
    /// Logs once when all brokers become unreachable, and once when one responds again. Never
    /// returns.
    pub(crate) async fn log_outages<T>(&self) -> T {
        let servers = self.client.options().bootstrap_servers.join(",");
        loop {
            self.client.lost(OUTAGE_LOG_DELAY).await;
            logging::warn!("cannot reach a broker at {servers}; retrying");
            self.client.found().await;
            logging::warn!("reconnected to the cluster");
        }
    }
}

/// Returns the options of a command's only shard.
pub(crate) fn reactor_options() -> ReactorOptions {
    ReactorOptions {
        name: "client".to_owned(),
        spin_before_park: Duration::ZERO,
        ..ReactorOptions::default()
    }
}

/// Runs `body` on one shard with a client that has reached the cluster.
pub(crate) fn run<F, Fut>(properties: &ClientProperties, role: ClientRole, body: F) -> Result<()>
where
    F: Fn(Session) -> Fut + Clone + Send + 'static,
    Fut: Future<Output = Result<()>> + 'static,
{
    run_when_reachable(properties, role, Duration::ZERO, body)
}

/// Works like [`run`], but keeps trying to reach the cluster for `wait_max`.
pub(crate) fn run_when_reachable<F, Fut>(
    properties: &ClientProperties,
    role: ClientRole,
    wait_max: Duration,
    body: F,
) -> Result<()>
where
    F: Fn(Session) -> Fut + Clone + Send + 'static,
    Fut: Future<Output = Result<()>> + 'static,
{
    let stop = StopSignal::new();
    let signal = FirstSignal::register(&[SIGINT, SIGTERM], &stop, FAREWELL)?;
    preflight_client()?;
    let mut defaults = ClientOptions::new(DEFAULT_SERVER);
    defaults.api_timeout = API_TIMEOUT;
    defaults.allow_auto_create_topics = role == ClientRole::Producer;
    let (client_options, security) = properties.connection_options(role, defaults)?;
    let shards = start(reactor_options(), move |reactor| {
        let (stop, signal) = (stop.clone(), signal.clone());
        let (options, body) = (client_options.clone(), body.clone());
        let security = security.clone();
        async move {
            let (deadline, mut has_warned) = (reactor.now() + wait_max, false);
            let client = loop {
                let result = Client::with_security(&reactor, options.clone(), security.clone());
                let may_retry = || reactor.now() < deadline && !stop.is_set();
                match result.await {
                    Err(error) if error.is_retriable() && may_retry() => {
                        if !std::mem::replace(&mut has_warned, true) {
                            logging::warn!("{error}; retrying for {} s", wait_max.as_secs());
                        }
                        reactor.sleep(CONNECT_RETRY_PAUSE).await;
                    }
                    result => break result?,
                }
            };
            body(Session {
                reactor,
                client,
                stop,
                signal,
            })
            .await
        }
    })?;
    let results = shards.join();
    results
        .into_iter()
        .next()
        .context("the client thread returned no result")??
}
