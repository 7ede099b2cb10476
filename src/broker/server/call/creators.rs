//! Counts what a request's client creates.

use ringlog_state::coordinator::groups::{GroupCall, creates_group};

use super::Call;
use crate::server::creators::{Creation, Creator};
use crate::shard::OnNewGroup;

impl Call {
    fn creator(&self) -> Creator {
        let client_id = self.header.client_id.as_deref().unwrap_or_default();
        Creator::new(self.session.principal(), client_id, self.peer_ip())
    }

    /// Counts one creation for the request's client.
    pub(in crate::server) fn count_creation(&self, creation: Creation) {
        let now = self.node.reactor.recent();
        self.node
            .creators
            .add_client(now, creation, &self.creator());
    }

    /// Returns whether the client's user, client ID and address are all among the heaviest.
    /// A client that shares only a user or a host with a heavy creator is not one.
    pub(in crate::server) fn is_heavy_creator(&self, creation: Creation) -> bool {
        let now = self.node.reactor.recent();
        self.node.creators.is_heavy(now, creation, &self.creator())
    }

    /// Returns the function that counts a new group, if `call` can create one.
    pub(in crate::server) fn on_new_group(&self, call: &GroupCall) -> Option<OnNewGroup> {
        if !creates_group(call) {
            return None;
        }
        let (creators, client) = (self.node.creators.clone(), self.creator());
        Some(Box::new(move |now| {
            creators.add_client(now, Creation::Group, &client)
        }))
    }
}
