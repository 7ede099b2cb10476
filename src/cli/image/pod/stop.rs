//! The chart's preStop hook: waits until its node can stop without an outage.
//!
//! One thread repeats the check of `ringlog cluster maintenance`. The main thread watches for the
//! deadline and for the whole cluster being stopped, in which case that check may never succeed.
//!
//! **Invariant:** two pods never pass the check together. A pod announces its claim, then reads the
//! others' [intents](super::intent), and then checks. Of two pods, at least one therefore sees the
//! other's claim or, if that container has ended, its absence from the quorum and the ISRs.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use clap::Args;
use ringlog_client::client::{Admin, BrokerAddress, Client};
use ringlog_config::BrokerConfig;
use ringlog_node_cli::start::ConfigArgs;
use ringlog_protocol::types::NodeId;

use super::intent::{self, Announcement, Intent, Probed};
use super::login;
use crate::cluster::{Avoid, check_risks, print_status};

const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The time for the hooks of pods that were deleted together to start. Otherwise the first could
/// be gone before the others learn that the whole cluster is being stopped.
const SETTLE_TIME: Duration = Duration::from_secs(3);

/// How many intervals a pod waits for the others to learn that too.
const HANDOVER_POLL_COUNT_MAX: usize = 10;

#[derive(Args, Clone, Debug)]
pub(crate) struct StopArgs {
    #[command(flatten)]
    config: ConfigArgs,
    /// Exit with 1 if the node cannot stop safely within this time
    #[arg(long, value_name = "SECONDS")]
    wait_until_safe: u32,
    /// Port on which the pods announce that they are about to stop
    #[arg(long)]
    port: u16,
}

/// Another node.
#[derive(Clone)]
struct Peer {
    id: NodeId,
    host: String,
    is_voter: bool,
    /// It is an unfenced broker.
    is_live: bool,
}

/// What the two threads share.
struct Hook {
    config: Arc<BrokerConfig>,
    /// The address to which the inter-broker listener binds.
    own: BrokerAddress,
    port: u16,
    began: Instant,
    announcement: Announcement,
    /// The voters, and the live brokers as of the latest check.
    peers: Mutex<Vec<Peer>>,
    /// Why the latest check has failed.
    reasons: Mutex<Vec<String>>,
}

pub(crate) fn await_stop(args: &StopArgs) -> Result<()> {
    let config = Arc::new(args.config.load_silently()?);
    let began = Instant::now();
    let deadline = began + Duration::from_secs(args.wait_until_safe.into());
    let Some(announcement) = announce(&config, args.port, deadline)? else {
        return Ok(());
    };
    let hook = Arc::new(Hook {
        own: login::own_address(&config, &config.listeners)?,
        port: args.port,
        began,
        announcement,
        peers: Mutex::new(peers_of(&config, BTreeMap::new())),
        reasons: Mutex::default(),
        config,
    });
    let (sender, passed) = channel();
    let checker = Arc::clone(&hook);
    thread::spawn(move || sender.send(checker.check_until_safe()));

    let outcome = hook.watch(&passed, deadline);
    // The kubelet stops the pod after any exit, so also a failure must hold back the others.
    let finished = hook
        .announcement
        .finish(outcome.unwrap_or(Intent::Stopping));
    finished.context("cannot keep announcing that this node stops")?;
    match outcome {
        Some(Intent::StoppingAll) => hook.hand_over(),
        Some(_) => {}
        None => bail!(
            "it is not safe to stop node {} after {} s. {}",
            hook.config.node_id,
            args.wait_until_safe,
            lock(&hook.reasons).join(" ")
        ),
    }
    Ok(())
}

/// Opens the port. A restarted kubelet runs the hook again; the second one then follows the first,
/// and returns `None` once that has let the node stop.
fn announce(config: &BrokerConfig, port: u16, deadline: Instant) -> Result<Option<Announcement>> {
    let controller = config.cluster().controller_listener;
    let listener = controller.as_ref().or(config.listeners.first());
    let host = listener.filter(|it| !it.is_wildcard()).map(|it| &*it.host);
    loop {
        match Announcement::start(host.unwrap_or_default(), port) {
            Err(error) if error.kind() == ErrorKind::AddrInUse && Instant::now() < deadline => {}
            started => {
                let started = started.with_context(|| format!("cannot listen on port {port}"));
                return started.map(Some);
            }
        }
        let first = intent::probe(host.unwrap_or("127.0.0.1"), port);
        if let Probed::Announced(Intent::Stopping | Intent::StoppingAll) = first {
            return Ok(None);
        }
        thread::sleep(POLL_INTERVAL);
    }
}

/// Returns the other nodes. `live` has the host of each unfenced broker.
fn peers_of(config: &BrokerConfig, mut live: BTreeMap<NodeId, String>) -> Vec<Peer> {
    let mut peers = Vec::from_iter(config.cluster().voters.into_iter().map(|voter| Peer {
        id: voter.node_id,
        host: voter.host,
        is_voter: true,
        is_live: live.remove(&voter.node_id).is_some(),
    }));
    peers.extend(live.into_iter().map(|(id, host)| Peer {
        id,
        host,
        is_voter: false,
        is_live: true,
    }));
    peers.retain(|it| it.id != config.node_id);
    peers
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Hook {
    /// Returns the intent with which the node may stop, or `None` at the deadline.
    fn watch(&self, passed: &Receiver<String>, deadline: Instant) -> Option<Intent> {
        while Instant::now() < deadline {
            match passed.recv_timeout(POLL_INTERVAL) {
                Ok(reason) => {
                    print_status(&reason);
                    return Some(Intent::Stopping);
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => thread::sleep(POLL_INTERVAL),
            }
            // The checker needs a moment to find the brokers that are not voters.
            if self.began.elapsed() >= SETTLE_TIME / 2 && is_cluster_stopping(&self.probe()) {
                print_status("The whole cluster is being stopped.");
                return Some(Intent::StoppingAll);
            }
        }
        None
    }

    fn hand_over(&self) {
        let is_waiting = |it| matches!(it, Probed::Announced(Intent::Waiting | Intent::Claiming));
        for _ in 0..HANDOVER_POLL_COUNT_MAX {
            if !self.probe().iter().any(|(_, it)| is_waiting(*it)) {
                return;
            }
            thread::sleep(POLL_INTERVAL);
        }
    }

    fn probe(&self) -> Vec<(Peer, Probed)> {
        let peers = lock(&self.peers).clone();
        let results = intent::probe_all(peers.iter().map(|it| &*it.host), self.port);
        peers.into_iter().zip(results).collect()
    }

    /// Returns why the node may stop. It logs in again after each error, because a certificate may
    /// have been renewed. Only the end of the process limits it.
    fn check_until_safe(self: &Arc<Hook>) -> String {
        let id = self.config.node_id;
        loop {
            let hook = Arc::clone(self);
            let checked = login::run(&self.config, move |client| {
                let hook = Arc::clone(&hook);
                async move { hook.await_turn(&client).await }
            });
            let Err(error) = checked else {
                return format!("It is safe to stop node {id}.");
            };
            self.announcement.change(Intent::Claiming, Intent::Waiting);
            let own = intent::connect(&self.own.host, self.own.port);
            let is_closed = own.is_err_and(|it| it.kind() == ErrorKind::ConnectionRefused);
            if is_closed && self.began.elapsed() >= SETTLE_TIME {
                return format!(
                    "Node {id} has not started to serve, and finds no working cluster."
                );
            }
            self.report(vec![format!(
                "Cannot check whether it is safe to stop node {id}: {error:#}"
            )]);
            thread::sleep(POLL_INTERVAL * 2);
        }
    }

    async fn await_turn(&self, client: &Client) -> Result<()> {
        loop {
            let brokers = Admin::new(client).describe_brokers().await?.into_iter();
            let live = brokers.filter(|it| !it.is_fenced);
            let live = live.map(|it| (it.node_id, it.address.host)).collect();
            *lock(&self.peers) = peers_of(&self.config, live);
            if self.began.elapsed() >= SETTLE_TIME {
                let reasons = self.claim(client).await?;
                if reasons.is_empty() {
                    return Ok(());
                }
                self.announcement.change(Intent::Claiming, Intent::Waiting);
                self.report(reasons);
            }
            // The random part separates two pods that have seen each other's claims.
            let reactor = client.reactor();
            let jitter = Duration::from_millis(reactor.random() % 1000);
            reactor.sleep(POLL_INTERVAL + jitter).await;
        }
    }

    /// Returns the reasons to keep waiting.
    async fn claim(&self, client: &Client) -> Result<Vec<String>> {
        let check = || check_risks(client, self.config.node_id, Avoid::Preventable);
        // A pod that cannot stop anyway must not hold back one that can.
        let risks = check().await?;
        if !risks.is_empty() {
            return Ok(risks);
        }
        self.announcement.change(Intent::Waiting, Intent::Claiming);
        let conflicts = conflicts(&self.probe(), self.port);
        if !conflicts.is_empty() {
            return Ok(conflicts);
        }
        check().await
    }

    fn report(&self, reasons: Vec<String>) {
        let mut known = lock(&self.reasons);
        let new = reasons.iter().filter(|it| !known.contains(it));
        new.for_each(|it| print_status(it));
        *known = reasons;
    }
}

/// Returns a sentence for each node that is, or may be, about to stop.
fn conflicts(peers: &[(Peer, Probed)], port: u16) -> Vec<String> {
    let conflict = |(Peer { id, is_live, .. }, probed): &(Peer, Probed)| match probed {
        Probed::Silent | Probed::Announced(Intent::Waiting) => None,
        Probed::Announced(_) => Some(format!("Node {id} stops first.")),
        Probed::Nameless | Probed::Unreachable => is_live.then(|| {
            format!(
                "Cannot ask node {id} whether it is stopping; allow connections to port {port}."
            )
        }),
    };
    peers.iter().filter_map(conflict).collect()
}

/// Returns whether every node is being stopped, or the other voters have lost their names, as they
/// do when the release or its namespace is deleted.
fn is_cluster_stopping(peers: &[(Peer, Probed)]) -> bool {
    let all = || peers.iter().map(|(_, probed)| *probed);
    let mut voters = peers.iter().filter(|(peer, _)| peer.is_voter).peekable();
    all().any(|it| it == Probed::Announced(Intent::StoppingAll))
        || all().all(|it| matches!(it, Probed::Announced(_)))
        || (voters.peek().is_some() && voters.all(|(_, probed)| *probed == Probed::Nameless))
}

#[cfg(test)]
mod tests {
    use super::Intent::{Claiming, Stopping, StoppingAll, Waiting};
    use super::Probed::{Announced, Nameless, Silent, Unreachable};
    use super::*;

    /// Nodes 1 and 2 are voters.
    fn peers(results: &[Probed], is_live: bool) -> Vec<(Peer, Probed)> {
        let peer = |id| Peer {
            id,
            host: String::new(),
            is_voter: id <= 2,
            is_live,
        };
        (1..).map(peer).zip(results.iter().copied()).collect()
    }

    #[test]
    fn the_cluster_is_stopping_only_if_no_node_may_remain() {
        for (results, expected) in [
            (&[Announced(Waiting), Announced(Stopping)][..], true),
            (&[Announced(Waiting), Announced(Waiting), Silent], false),
            (&[Announced(StoppingAll), Silent], true),
            (&[Announced(Waiting), Silent], false),
            (&[Announced(Waiting), Unreachable], false),
            (&[Announced(Waiting), Nameless], false),
            (&[Unreachable, Unreachable], false),
            (&[Nameless, Nameless, Silent], true),
        ] {
            let is_stopping = is_cluster_stopping(&peers(results, true));
            assert_eq!(is_stopping, expected, "{results:?}");
        }
    }

    #[test]
    fn a_claim_yields_to_other_claims_and_to_live_nodes_that_cannot_be_asked() {
        for (probed, is_live, expected) in [
            (Silent, true, 0),
            (Announced(Waiting), true, 0),
            (Announced(Claiming), true, 1),
            (Announced(Stopping), false, 1),
            (Unreachable, true, 1),
            (Unreachable, false, 0),
        ] {
            let found = conflicts(&peers(&[probed], is_live), 1);
            assert_eq!(found.len(), expected, "{probed:?}");
        }
    }
}
