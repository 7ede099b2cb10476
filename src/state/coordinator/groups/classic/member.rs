//! A member of a classic group.

use bytes::Bytes;
use ringlog_protocol::StrBytes;
use ringlog_protocol::messages::JoinGroupRequest;
use ringlog_protocol::types::Monotonic;

use crate::coordinator::groups::context::own;
use crate::coordinator::groups::limits::{MEMBER_SIZE, STRING_SIZE};
use crate::coordinator::groups::request::Client;
use crate::coordinator::machine::Token;

/// An assignment strategy that a member offers, with its subscription.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(in crate::coordinator::groups) struct Protocol {
    pub(in crate::coordinator::groups) name: StrBytes,
    pub(in crate::coordinator::groups) metadata: Bytes,
}

impl Protocol {
    /// Copies the protocols of a request, in the member's order of preference.
    pub(in crate::coordinator::groups) fn all_of(request: &JoinGroupRequest) -> Vec<Protocol> {
        let copied = request.protocols.iter().map(|protocol| Protocol {
            name: own(&protocol.name),
            metadata: Bytes::copy_from_slice(&protocol.metadata),
        });
        copied.collect()
    }

    pub(in crate::coordinator::groups) fn size(&self) -> usize {
        2 * STRING_SIZE + self.name.len() + self.metadata.len()
    }
}

#[derive(Clone, Default, Debug)]
pub(in crate::coordinator::groups) struct ClassicMember {
    /// Set for a static member (KIP-345).
    pub(in crate::coordinator::groups) instance_id: Option<StrBytes>,
    pub(in crate::coordinator::groups) client_id: StrBytes,
    pub(in crate::coordinator::groups) client_host: StrBytes,
    pub(in crate::coordinator::groups) session_timeout_ms: i32,
    pub(in crate::coordinator::groups) rebalance_timeout_ms: i32,
    pub(in crate::coordinator::groups) protocols: Vec<Protocol>,
    pub(in crate::coordinator::groups) assignment: Bytes,
    /// The JoinGroup request that waits for the other members.
    pub(in crate::coordinator::groups) join: Option<Token>,
    /// The SyncGroup request that waits for the leader.
    pub(in crate::coordinator::groups) sync: Option<Token>,
    /// The member has not sent SyncGroup in this generation.
    pub(in crate::coordinator::groups) must_sync: bool,
    pub(in crate::coordinator::groups) session_deadline: Monotonic,
}

impl ClassicMember {
    pub(super) fn new(client: &Client, request: &JoinGroupRequest) -> ClassicMember {
        ClassicMember {
            instance_id: request.group_instance_id.as_deref().map(own),
            client_id: own(&client.id),
            client_host: client.host(),
            session_timeout_ms: request.session_timeout_ms,
            rebalance_timeout_ms: request.rebalance_timeout_ms,
            protocols: Protocol::all_of(request),
            ..ClassicMember::default()
        }
    }

    /// The estimated memory in bytes, without the member ID and the assignment.
    pub(super) fn size(&self) -> usize {
        let instance_id = self.instance_id.as_ref().map_or(0, |id| id.len());
        let protocols: usize = self.protocols.iter().map(Protocol::size).sum();
        MEMBER_SIZE + instance_id + self.client_id.len() + protocols
    }

    pub(super) fn supports(&self, name: &StrBytes) -> bool {
        self.protocols.iter().any(|protocol| protocol.name == *name)
    }

    /// Returns the member's metadata for a protocol, which is empty if it does not offer it.
    pub(in crate::coordinator::groups) fn metadata(&self, name: Option<&StrBytes>) -> Bytes {
        let found = self
            .protocols
            .iter()
            .find(|protocol| Some(&protocol.name) == name);
        found
            .map(|protocol| protocol.metadata.clone())
            .unwrap_or_default()
    }
}
