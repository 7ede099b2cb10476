//! Request memory that only other brokers use.
//!
//! A Produce request holds its memory until followers have fetched its records, and in a
//! transaction until its coordinator has responded. With one budget, such requests could fill it
//! and keep out the requests that complete them.

use ringlog_base::protocol::{Api, Header};

use super::node::Node;
use super::request_memory::RequestMemory;
use super::session::Session;
use crate::shard::REPLICA_CLIENT_ID;

/// Bytes of each shard for followers' frames, and for decoding and responding to them. A request
/// for 50,000 partitions fits.
const FRAMES_SIZE: usize = 4 << 20;
const DECODED_SIZE: usize = 32 << 20;

/// The API key, version and correlation ID, and the length of the client ID.
const CLIENT_ID_POSITION: usize = 10;

/// The bytes of a frame that show whether a follower sent it.
pub(super) const FOLLOWER_HEAD_SIZE: usize = CLIENT_ID_POSITION + REPLICA_CLIENT_ID.len();

pub(super) struct FollowerMemory {
    frames: RequestMemory,
    decoded: RequestMemory,
}

impl Default for FollowerMemory {
    fn default() -> FollowerMemory {
        FollowerMemory {
            frames: RequestMemory::new(FRAMES_SIZE, FRAMES_SIZE),
            decoded: RequestMemory::new(DECODED_SIZE, DECODED_SIZE),
        }
    }
}

impl FollowerMemory {
    /// Returns the budget for a frame of `size` bytes that begins with `head`, if a follower's.
    pub(super) fn for_frame(&self, head: &[u8], size: usize) -> Option<&RequestMemory> {
        let api = Api::from_code(i16::from_be_bytes(*head.first_chunk()?))?;
        let client_id = head.get(CLIENT_ID_POSITION..)?;
        (is_follower(api, client_id) && size <= FRAMES_SIZE).then_some(&self.frames)
    }
}

fn is_follower(api: Api, client_id: &[u8]) -> bool {
    matches!(
        api,
        Api::Fetch
            | Api::ApiVersions
            | Api::SaslHandshake
            | Api::AddPartitionsToTxn
            | Api::WriteTxnMarkers
    ) && client_id == REPLICA_CLIENT_ID.as_bytes()
}

impl Node {
    /// Returns whether a session may use the memory of other brokers.
    pub(super) fn may_replicate(&self, session: &Session) -> bool {
        self.authorizer.as_ref().is_none_or(|authorizer| {
            let (principal, ip) = (session.principal(), session.peer_ip());
            self.shard
                .with_image(|image| authorizer.allows_cluster_action(image.acls(), principal, ip))
        })
    }

    /// Returns the budget for what a request takes beyond its frame.
    pub(super) fn memory_to_decode(&self, header: &Header, session: &Session) -> &RequestMemory {
        let client_id = header.client_id.as_deref().unwrap_or_default();
        let is_broker = is_follower(header.api_key, client_id.as_bytes());
        match &self.follower_memory {
            Some(memory) if is_broker && self.may_replicate(session) => &memory.decoded,
            _ => &self.decoded_memory,
        }
    }
}
