//! Reads the wall clocks of the voters, which their handshakes carry.
//!
//! Only the leader has connections to all voters, so each node periodically opens one to each voter
//! and closes it after the handshake. Voters of earlier releases need no new message for that.
//!
//! # Non-obvious
//! - A reading stays valid while its voter is unreachable, because it is tied to this node's
//!   monotonic clock. Restarting a voter therefore does not hide that this node's clock is wrong.
//! - A delayed handshake makes its sender's clock seem to lag, which errs towards keeping data.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use ringlog_io::oneshot;
use ringlog_protocol::types::{ClockReading, NodeId};

use super::connection::Socket;
use super::interface::VoterClocks;
use super::node::Node;
use super::wire::Hello;

/// The time between two readings of a voter's clock.
const READ_INTERVAL: Duration = Duration::from_secs(30);

/// How long the first comparison tries to reach every voter, and the pause between its attempts.
const FIRST_COMPARISON_TIME: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Clocks {
    /// The other voters that have responded. `None` stands for a handshake without a clock.
    readings: BTreeMap<NodeId, Option<ClockReading>>,
    is_watching: bool,
    is_complete: bool,
}

impl Node {
    pub(super) async fn watch_clocks(self: Rc<Self>) {
        self.clocks.borrow_mut().is_watching = true;
        let deadline = self.reactor.now() + FIRST_COMPARISON_TIME;
        loop {
            self.read_clocks(self.unread_voters()).await;
            if self.unread_voters().is_empty() || self.reactor.now() >= deadline {
                break;
            }
            self.reactor.sleep(RETRY_INTERVAL).await;
        }
        self.clocks.borrow_mut().is_complete = true;
        loop {
            self.report_clocks();
            self.reactor.sleep(READ_INTERVAL).await;
            self.read_clocks(self.other_voters()).await;
        }
    }

    /// Records the clock in a handshake that has just arrived, if the peer is a voter.
    pub(super) fn record_clock(&self, peer: &Hello) {
        if !self.clocks.borrow().is_watching || !self.other_voters().contains(&peer.node_id) {
            return;
        }
        let at = self.reactor.now();
        let reading = peer.wall_clock.map(|wall| ClockReading { wall, at });
        self.clocks
            .borrow_mut()
            .readings
            .insert(peer.node_id, reading);
        self.report_clocks();
    }

    fn other_voters(&self) -> Vec<NodeId> {
        let replica = self.replica.borrow();
        let ids = replica.membership.voters.iter().map(|it| it.node_id());
        ids.filter(|id| *id != self.options.node_id).collect()
    }

    fn unread_voters(&self) -> Vec<NodeId> {
        let mut ids = self.other_voters();
        ids.retain(|id| !self.clocks.borrow().readings.contains_key(id));
        ids
    }

    /// Contacts the voters concurrently, and waits until each has responded or failed.
    async fn read_clocks(self: &Rc<Self>, ids: Vec<NodeId>) {
        let mut reads = Vec::new();
        for id in ids {
            let (sender, receiver) = oneshot();
            reads.push(receiver);
            self.spawn(|node| async move {
                node.read_clock(id).await;
                sender.send(());
            });
        }
        for read in reads {
            read.await;
        }
    }

    /// Ignores failures, which the connections that carry requests report.
    async fn read_clock(&self, id: NodeId) {
        let Some(address) = self.address_of(id) else {
            return;
        };
        let (security, timeout) = (&self.options.security, self.connect_timeout());
        let hello = self.hello();
        let admit = |peer: &Hello| hello.admit_as(peer, Some(id));
        let dialed = Socket::dial(&self.reactor, &address, &hello, security, timeout, admit);
        if let Ok(socket) = dialed.await {
            self.record_clock(&socket.peer);
        }
    }

    fn report_clocks(&self) {
        let ids = self.other_voters();
        let is_voter = self.replica.borrow().membership.voters.len() > ids.len();
        let mut clocks = self.clocks.borrow_mut();
        clocks.readings.retain(|id, _| ids.contains(id));
        let reading_of = |id: &NodeId| clocks.readings.get(id).copied().flatten();
        let report = VoterClocks {
            others: ids.iter().map(reading_of).collect(),
            is_voter,
            is_complete: clocks.is_complete,
        };
        drop(clocks);
        if let Some(application) = self.application() {
            application.voter_clocks_read(report);
        }
    }
}
