//! Changes to the voter set. The leader makes them one voter at a time.
//!
//! A new voter first catches up as an observer and stores its log, so it can vote as soon as it is
//! added. A replacement removes the previous voter first: with both in the set, the majority would
//! be larger while one member is certainly down.

use std::rc::Rc;
use std::time::Duration;

use ringlog_config::VOTER_COUNT_MAX;
use ringlog_protocol::types::{DirectoryId, KafkaErrorCode, NodeId};

use super::interface::{QuorumError, QuorumReply};
use super::membership::{Address, Membership, ReplicaKey, Voter, address_text, node_id_of};
use super::node::Node;
use super::wire::{Hello, Request, Response};

/// How many entries an observer may lag when it becomes a voter.
const LAG_MAX: u64 = 100;

/// How long a future voter may take to store its log.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(30);

/// Why an observer cannot become a voter.
#[derive(Debug, thiserror::Error)]
enum EnlistError {
    #[error("the quorum already has {VOTER_COUNT_MAX} voters")]
    Full,
    #[error("cannot add node {node_id} at {}: {error}", address_text(.target))]
    Rejected {
        node_id: NodeId,
        target: Address,
        error: QuorumError,
    },
    #[error(
        "cannot add node {node_id} at {}: {}",
        address_text(.target),
        .last_problem.as_deref().unwrap_or("no response")
    )]
    Unreachable {
        node_id: NodeId,
        target: Address,
        last_problem: Option<String>,
    },
}

fn rejected(error: KafkaErrorCode, message: String) -> Result<QuorumReply, QuorumError> {
    let code = error.code();
    Ok(QuorumReply::Rejected { code, message })
}

impl Node {
    fn membership(&self) -> Membership {
        self.replica.borrow().membership.clone()
    }

    /// On the leader: commits the quorum identity, and the directory IDs and addresses that voters
    /// announce.
    pub(super) fn update_voter_details(&self) {
        let mut replica = self.replica.borrow_mut();
        let raft = &replica.raw.raft;
        if !replica.is_leader() || !raft.apply_to_current_term() || raft.has_pending_conf() {
            return;
        }
        let followers = self.followers.borrow();
        let mut next = replica.membership.clone();
        if next.identity.id == 0 {
            next.identity.id = self.reactor.random().max(1);
        }
        for voter in &mut next.voters {
            let (directory_id, address) = match followers.voters.get(&voter.raft_id) {
                _ if voter.raft_id == replica.id() => (
                    self.options.directory_id,
                    &self.options.config.controller_address,
                ),
                Some(contact) => (contact.directory_id, &contact.address),
                None => continue,
            };
            if voter.directory_id == DirectoryId::UNASSIGNED {
                voter.directory_id = directory_id;
                voter.address = address.clone().or(voter.address.take());
            } else if let Some(address) = address.as_ref().filter(|(host, _)| !host.is_empty()) {
                voter.address = Some(address.clone());
            }
        }
        if next != replica.membership {
            // It fails only during a handover, and then the next leader repeats it.
            let _ = replica.propose_membership(&next);
        }
    }

    /// Commits `edit` after any pending membership entry. The caller holds `voter_change`.
    async fn change_voters(
        &self,
        term: u64,
        edit: impl FnOnce(&mut Membership),
    ) -> Result<(), QuorumError> {
        loop {
            if self.serving_term() != Some(term) {
                return Err(QuorumError::NotLeader);
            }
            if !self.replica.borrow().raw.raft.has_pending_conf() {
                break;
            }
            self.changed.notified().await;
        }
        let mut next = self.membership();
        edit(&mut next);
        self.commit(|replica| replica.propose_membership(&next))
            .await?;
        let ids: Vec<_> = next.voters.iter().map(Voter::node_id).collect();
        logging::info!("the voters of the metadata quorum are now {ids:?}");
        Ok(())
    }

    /// On an observer: stores the log, so that the leader can make this node a voter.
    pub(super) async fn prepare(&self, key: ReplicaKey, index_min: u64) -> Response {
        let own = self.hello();
        if own.key() != key {
            return Response::refused(format!(
                "the address belongs to node {} with directory ID {}",
                own.node_id, own.directory_id
            ));
        }
        if !self.options.config.is_controller {
            return Response::refused("the node is not a controller");
        }
        if own.identity.id == 0 || self.status.get().applied < index_min {
            return Response::refused("the node has not caught up with the leader");
        }
        self.flush().await;
        Response::Prepared {
            raft_id: own.raft_id,
        }
    }

    /// Has the observer at `address` store its log. This also shows that the leader can reach it.
    async fn enlist(
        self: &Rc<Self>,
        key: ReplicaKey,
        address: Address,
    ) -> Result<Voter, EnlistError> {
        let membership = self.membership();
        if membership.voters.len() >= VOTER_COUNT_MAX && membership.voter(key.node_id).is_none() {
            return Err(EnlistError::Full);
        }
        let index_min = self.status.get().applied.saturating_sub(LAG_MAX);
        // The other nodes will use the configured address if there is one.
        let target = self.listed_address(key.node_id).unwrap_or(address.clone());
        let asked = self.ask(&target, Request::Prepare { key, index_min });
        let node_id = key.node_id;
        match self.reactor.timeout(PREPARE_TIMEOUT, asked).await.flatten() {
            Some((Response::Prepared { raft_id }, _)) if node_id_of(raft_id) == node_id => {
                Ok(Voter {
                    raft_id,
                    directory_id: key.directory_id,
                    address: Some(address),
                })
            }
            Some((Response::Failed(error), _)) => Err(EnlistError::Rejected {
                node_id,
                target,
                error,
            }),
            _ => Err(EnlistError::Unreachable {
                node_id,
                last_problem: self.links.borrow().problems.get(&target).cloned(),
                target,
            }),
        }
    }

    /// Returns the address at which a voter is running, if it responds there.
    async fn find_running(&self, voter: &Voter) -> Option<Address> {
        if voter.raft_id == self.replica.borrow().id() {
            return Some(voter.address.clone().unwrap_or_default());
        }
        let target = self.target_of(voter.node_id())?;
        let socket = self.dial(&target).await.ok()?;
        (socket.peer.raft_id == voter.raft_id).then_some(target.address)
    }

    /// Makes `peer` a voter, in place of any voter with the same node ID that is not running.
    pub(super) async fn join(
        self: &Rc<Self>,
        peer: &Hello,
        term: u64,
        raft_id: u64,
    ) -> Result<Response, QuorumError> {
        let (key, membership) = (peer.key(), self.membership());
        if membership.contains(raft_id) {
            return Ok(Response::Voter);
        }
        if membership.removed.contains(&key) {
            return Ok(Response::Removed);
        }
        let previous = membership.voter(key.node_id);
        if let Some(previous) = previous
            && let Some(address) = self.find_running(previous).await
        {
            return Ok(Response::Duplicate(format!(
                "node ID {} is already used by the voter running at {} with directory ID {}. Give \
                 this node another node.id, or stop that voter to replace it",
                key.node_id,
                address_text(&address),
                previous.directory_id
            )));
        }
        let address = peer.address.clone().or(self.listed_address(key.node_id));
        let address = address.ok_or(QuorumError::Refused("it has no address".to_owned()))?;
        let voter = self.enlist(key, address).await;
        let voter = voter.map_err(|error| QuorumError::Refused(error.to_string()))?;
        let _turn = self.voter_change.acquire(1).await;
        let current = self.membership();
        if current.voter(key.node_id) != previous || current.removed.contains(&key) {
            return Ok(Response::refused("the voters have changed"));
        }
        if let Some(previous) = previous {
            let is_final = previous.directory_id != key.directory_id;
            self.change_voters(term, |next| next.remove(previous, is_final))
                .await?;
        }
        self.change_voters(term, |next| next.add(voter)).await?;
        Ok(Response::Voter)
    }

    pub(super) async fn add_voter(
        self: &Rc<Self>,
        term: u64,
        key: ReplicaKey,
        address: Address,
    ) -> Result<QuorumReply, QuorumError> {
        let is_valid = key.node_id >= 0 && key.directory_id != DirectoryId::UNASSIGNED;
        if !is_valid || !(1..=255).contains(&address.0.len()) {
            let message = "a voter needs a node ID, a directory ID and a host".to_owned();
            return rejected(KafkaErrorCode::INVALID_REQUEST, message);
        }
        let _turn = self.voter_change.acquire(1).await;
        if let Some(voter) = self.membership().voter(key.node_id) {
            let (node_id, directory_id) = (key.node_id, voter.directory_id);
            let message =
                format!("node {node_id} is already a voter, with directory ID {directory_id}");
            return rejected(KafkaErrorCode::DUPLICATE_VOTER, message);
        }
        match self.enlist(key, address).await {
            Ok(voter) => self.change_voters(term, |next| next.add(voter)).await?,
            Err(error) => return rejected(KafkaErrorCode::REQUEST_TIMED_OUT, error.to_string()),
        }
        Ok(QuorumReply::Changed)
    }

    pub(super) async fn remove_voter(
        &self,
        term: u64,
        key: ReplicaKey,
    ) -> Result<QuorumReply, QuorumError> {
        let _turn = self.voter_change.acquire(1).await;
        if self.serving_term() != Some(term) {
            return Err(QuorumError::NotLeader);
        }
        let (membership, node_id) = (self.membership(), key.node_id);
        let Some(voter) = membership.voter(node_id).filter(|voter| voter.key() == key) else {
            let id = key.directory_id;
            let message = format!("node {node_id} with directory ID {id} is not a voter");
            return rejected(KafkaErrorCode::VOTER_NOT_FOUND, message);
        };
        let remaining = membership.voters.len() - 1;
        if remaining == 0 {
            let message = format!("cannot remove node {node_id}, because it is the only voter");
            return rejected(KafkaErrorCode::VOTER_NOT_FOUND, message);
        }
        let own_id = self.replica.borrow().id();
        let live = self.live_followers().into_iter().chain([own_id]);
        if live.filter(|id| *id != voter.raft_id).count() <= remaining / 2 {
            let message = format!(
                "cannot remove node {node_id}, because no majority of the other voters is running"
            );
            return rejected(KafkaErrorCode::REQUEST_TIMED_OUT, message);
        }
        if voter.raft_id == own_id {
            // The sender repeats the request to the next leader.
            self.hand_over();
            return Err(QuorumError::NotLeader);
        }
        self.change_voters(term, |next| next.remove(voter, true))
            .await?;
        Ok(QuorumReply::Changed)
    }

    /// Stops listing a controller as an observer, until it fetches again. A removed voter stays
    /// marked as removed, so that it does not join again by itself.
    pub(super) fn unregister(&self, node_id: NodeId) -> Result<QuorumReply, QuorumError> {
        let membership = self.membership();
        if membership.voter(node_id).is_some() {
            let message = format!("node {node_id} is a voter; remove it from the quorum first");
            return rejected(KafkaErrorCode::INVALID_REQUEST, message);
        }
        let observers = &mut self.followers.borrow_mut().observers;
        let count = observers.len();
        // Only controllers announce an address.
        observers.retain(|key, contact| key.node_id != node_id || contact.address.is_none());
        if observers.len() < count || membership.removed.iter().any(|it| it.node_id == node_id) {
            return Ok(QuorumReply::Changed);
        }
        Ok(QuorumReply::not_registered(node_id))
    }

    /// The Raft IDs of the other voters that are connected and have responded recently.
    fn live_followers(&self) -> Vec<u64> {
        let (replica, followers) = (self.replica.borrow(), self.followers.borrow());
        let now = self.reactor.now();
        let live = followers.voters.iter().filter(|(id, contact)| {
            let channel = self.existing_channel(node_id_of(**id));
            replica.membership.contains(**id)
                && now.since(contact.heard_at) < self.election_timeout()
                && channel.is_some_and(|channel| channel.is_open())
        });
        live.map(|(id, _)| *id).collect()
    }

    /// Returns whether the other running voters can commit without this leader.
    pub(super) fn is_dispensable(&self) -> bool {
        self.live_followers().len() > self.replica.borrow().membership.voters.len() / 2
    }

    /// Starts or continues a transfer of leadership to the live voter with the longest log.
    /// Returns false if this node does not lead, or if too few other voters are running.
    pub(super) fn hand_over(&self) -> bool {
        let live = self.live_followers();
        self.drive(|replica| {
            let raft = &replica.raw.raft;
            let matched = |id: &u64| raft.prs().get(*id).map(|progress| progress.matched);
            let current = raft.lead_transferee.filter(|id| live.contains(id));
            let successor = current.or(live.iter().copied().max_by_key(matched));
            let has_majority = live.len() >= replica.membership.voters.len() / 2;
            let successor = successor.filter(|_| replica.is_leader() && has_majority);
            if let Some(successor) = successor {
                // Repeating the transfer repeats a request that the successor had to ignore.
                replica.raw.raft.abort_leader_transfer();
                replica.raw.transfer_leader(successor);
            }
            successor.is_some()
        })
    }
}
