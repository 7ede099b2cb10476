//! Reads the log of a stopped voter whose quorum is lost.

use bytes::Bytes;
use ringlog_io::Disk;
use ringlog_protocol::types::NodeId;

use super::error::FileError;
use super::interface::QuorumOptions;
use super::membership::{Membership, Voter};
use super::{codec, file};

/// Everything that a voter has stored. It includes entries that it does not know to be committed,
/// because the leader may have acknowledged them.
pub struct Salvaged {
    pub snapshot: Bytes,
    /// The application's entries after the snapshot.
    pub entries: Vec<Bytes>,
    pub voters: Vec<NodeId>,
    pub last_term: u64,
    pub last_index: u64,
}

/// Reads the quorum file, and changes nothing.
pub async fn salvage(disk: &Disk, options: &QuorumOptions) -> Result<Salvaged, FileError> {
    let path = || options.path.clone();
    let Some((_, store)) = file::load(disk, options).await? else {
        return Err(FileError::Missing { path: path() });
    };
    let invalid = || FileError::InvalidVoters { path: path() };
    let (mut membership, snapshot) =
        codec::split_snapshot(&store.snapshot.data).ok_or_else(invalid)?;
    let (mut entries, mut last_term) = (Vec::new(), store.snapshot.get_metadata().term);
    for entry in store.tail(store.snapshot_index() + 1) {
        last_term = entry.term;
        if codec::is_membership(entry) {
            membership = Membership::decode(&entry.context).ok_or_else(invalid)?;
        } else if !entry.data.is_empty() {
            entries.push(entry.data.clone());
        }
    }
    Ok(Salvaged {
        snapshot,
        entries,
        voters: membership.voters.iter().map(Voter::node_id).collect(),
        last_term,
        last_index: store.last(),
    })
}
