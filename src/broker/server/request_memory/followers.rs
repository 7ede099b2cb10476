//! Request memory that only other brokers use.
//!
//! A Produce request holds its memory until followers have fetched its records, and in a
//! transaction until its coordinator has responded. With one budget, such requests could fill it
//! and keep out the requests that complete them.

use ringlog_protocol::Api;

use super::RequestMemory;
use crate::shard::REPLICA_CLIENT_ID;

/// Bytes of each shard for followers' frames, and for decoding and responding to them. A request
/// for 50,000 partitions fits.
const FRAMES_SIZE: usize = 4 << 20;
const DECODED_SIZE: usize = 32 << 20;

/// The API key, version and correlation ID, and the length of the client ID.
const CLIENT_ID_POSITION: usize = 10;

/// The bytes of a frame that show whether a follower sent it.
pub(in crate::server) const FOLLOWER_HEAD_SIZE: usize =
    CLIENT_ID_POSITION + REPLICA_CLIENT_ID.len();

pub(in crate::server) struct FollowerMemory {
    frames: RequestMemory,
    pub(in crate::server) decoded: RequestMemory,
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
    pub(in crate::server) fn for_frame(&self, head: &[u8], size: usize) -> Option<&RequestMemory> {
        let api = Api::from_code(i16::from_be_bytes(*head.first_chunk()?))?;
        let client_id = head.get(CLIENT_ID_POSITION..)?;
        (is_follower(api, client_id) && size <= FRAMES_SIZE).then_some(&self.frames)
    }
}

pub(in crate::server) fn is_follower(api: Api, client_id: &[u8]) -> bool {
    matches!(
        api,
        Api::Fetch
            | Api::ApiVersions
            | Api::SaslHandshake
            | Api::AddPartitionsToTxn
            | Api::WriteTxnMarkers
    ) && client_id == REPLICA_CLIENT_ID.as_bytes()
}
