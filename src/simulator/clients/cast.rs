//! The context that all clients share, and the task that runs them.

use std::future::Future;
use std::rc::Rc;
use std::time::Duration;

use ringlog_client::client::{Client, ClientOptions};
use ringlog_io::Reactor;

use super::{admin, groups, interrupter, lane, producer, reader};
use crate::compaction;
use crate::ledger::Ledger;

/// Short, so that a seed sees many timeouts.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(2);
const CONNECT_TIME_MAX: Duration = Duration::from_millis(500);
const API_TIME_MAX: Duration = Duration::from_secs(5);
const RETRY_BACKOFF: Duration = Duration::from_millis(5);
const RETRY_BACKOFF_MAX: Duration = Duration::from_millis(200);

/// Longest pause between two attempts to reach a broker, ms.
const RECONNECT_PAUSE_MS_MAX: u64 = 50;

/// The context of a simulated client.
#[derive(Clone)]
pub(crate) struct Cast {
    pub(crate) reactor: Reactor,
    pub(crate) ledger: Rc<Ledger>,
}

impl Cast {
    pub(crate) fn new(reactor: Reactor, ledger: Rc<Ledger>) -> Cast {
        Cast { reactor, ledger }
    }

    pub(crate) fn is_over(&self) -> bool {
        self.ledger.is_over.get()
    }

    /// Logs an event for debugging a seed, with `RINGLOG_LOG=ringlog::sim=debug`.
    pub(crate) fn note(&self, what: impl FnOnce() -> String) {
        if logging::enabled!(tracing::Level::DEBUG) {
            logging::debug!("{} ns: {}", self.reactor.now().0, what());
        }
    }

    /// Sleeps for up to `ms_max` milliseconds. While no broker serves, it also waits until one
    /// does, for at most half of the outage so far. Clients would otherwise spend most of their
    /// steps on failed connection attempts.
    pub(crate) async fn pause(&self, ms_max: u64) {
        let pause = self.ledger.pause(ms_max);
        self.reactor.sleep(pause).await;
        if let Some(since) = self.ledger.away_since.get() {
            let away = self.reactor.now().since(since);
            let served = self.ledger.served.notified();
            self.reactor.timeout(away / 2, served).await;
        }
    }

    /// A client that has reached a broker, however long that takes.
    pub(crate) async fn connect(&self, options: ClientOptions) -> Client {
        loop {
            match Client::connect(&self.reactor, options.clone()).await {
                Ok(client) => return client,
                Err(_) => self.pause(RECONNECT_PAUSE_MS_MAX).await,
            }
        }
    }

    /// Options with this many requests in flight.
    pub(crate) fn options(&self, in_flight_max: usize) -> ClientOptions {
        let mut options = ClientOptions::new(&self.ledger.scenario.address.to_string());
        options.request_timeout = REQUEST_TIME_MAX;
        options.connect_timeout = CONNECT_TIME_MAX;
        options.api_timeout = API_TIME_MAX;
        options.retry_backoff = RETRY_BACKOFF;
        options.retry_backoff_max = RETRY_BACKOFF_MAX;
        options.reconnect_backoff = RETRY_BACKOFF;
        options.reconnect_backoff_max = RETRY_BACKOFF_MAX;
        options.allow_auto_create_topics = false;
        options.in_flight_max = in_flight_max;
        options
    }
}

/// Runs all clients of the scenario until it is over.
pub(crate) async fn run_clients(cast: Cast) {
    let scenario = &cast.ledger.scenario;
    let mut tasks = vec![
        started(&cast, "administrator", admin::run(cast.clone())),
        started(&cast, "interrupter", interrupter::run(cast.clone())),
    ];
    for _ in 0..scenario.producer_count {
        tasks.push(started(&cast, "producer", producer::run(cast.clone())));
    }
    for _ in 0..scenario.lane_count {
        tasks.push(started(&cast, "lane", lane::run(cast.clone())));
    }
    for _ in 0..scenario.reader_count {
        tasks.push(started(&cast, "reader", reader::run(cast.clone())));
    }
    if scenario.groups.has_groups() {
        tasks.push(started(&cast, "groups", groups::run(cast.clone())));
    }
    if scenario.has_compaction {
        tasks.push(started(
            &cast,
            "compaction",
            compaction::run_client(cast.clone()),
        ));
    }
    for task in tasks {
        task.await;
    }
}

fn started(
    cast: &Cast,
    what: &'static str,
    client: impl Future<Output = ()> + 'static,
) -> ringlog_io::Task<()> {
    let ledger = Rc::clone(&cast.ledger);
    ledger.client_begins(what);
    cast.reactor.spawn(async move {
        client.await;
        ledger.client_ends(what);
    })
}
