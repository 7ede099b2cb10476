//! The quorum file: a voter's snapshot, log and vote. `docs/disk-format.md` describes the format.
//!
//! The first frame is written with the file, by atomic replacement. Every later frame starts at a
//! multiple of [`WRITE_UNIT`] and is flushed before the next one is written. Only the last frame
//! can therefore be torn, and no write touches acknowledged data.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use bytes::{Buf, BufMut, Bytes};
use ringlog_io::{Disk, File, IoClass, OpenOptions, WRITE_UNIT, is_out_of_space};
use ringlog_protocol::types::{DirectoryId, NodeId};
use serde::{Deserialize, Serialize};

use super::codec::{self, directory_text};
use super::error::{FileError, NodeIdentity};
use super::interface::QuorumOptions;
use super::membership::node_id_of;
use super::store::Store;

const MAGIC: &[u8; 4] = b"RLQF";
const VERSION: u32 = 1;

/// Magic, version, salt, payload size and checksum.
const HEADER_SIZE: usize = 28;

/// The largest file that a node loads.
const FILE_SIZE_MAX: usize = 16 << 30;

/// The largest single write.
const WRITE_SIZE_MAX: usize = 1 << 20;

/// The blocks that are allocated after the file's end, enough for hundreds of changes. They let a
/// voter store the deletion of a topic after another program has filled its disk.
const RESERVED_SIZE_MAX: u64 = 4 << 20;

/// Those blocks take at most this fraction of the free space.
const RESERVED_SPACE_DIVISOR: u64 = 4;

/// The node that wrote the file.
#[derive(Serialize, Deserialize)]
struct Owner {
    cluster_id: String,
    raft_id: u64,
    #[serde(with = "directory_text")]
    directory_id: DirectoryId,
}

/// A frame without its header and padding, which [`QuorumFile::write`] adds.
pub(super) struct Frame {
    bytes: Vec<u8>,
    is_first: bool,
}

impl Frame {
    /// The first frame of a file, with the whole state.
    pub(super) fn first(options: &QuorumOptions, raft_id: u64, store: &Store) -> Frame {
        let owner = Owner {
            cluster_id: options.cluster_id.clone(),
            raft_id,
            directory_id: options.directory_id,
        };
        let mut bytes = vec![0; HEADER_SIZE];
        codec::put_blob(&mut bytes, &codec::json(&owner));
        codec::put_snapshot(&mut bytes, &store.snapshot);
        put_update(&mut bytes, store, store.snapshot_index() + 1);
        Frame {
            bytes,
            is_first: true,
        }
    }

    /// A frame with the hard state and the entries from `index` on.
    pub(super) fn update(store: &Store, index: u64) -> Frame {
        let mut bytes = vec![0; HEADER_SIZE];
        put_update(&mut bytes, store, index);
        Frame {
            bytes,
            is_first: false,
        }
    }

    fn seal(self, salt: u64, position: u64) -> Vec<u8> {
        let mut bytes = self.bytes;
        let (header, payload) = bytes.split_at_mut(HEADER_SIZE);
        let mut fields = &mut header[..];
        fields.put_slice(MAGIC);
        fields.put_u32(VERSION);
        fields.put_u64(salt);
        fields.put_u64(payload.len() as u64);
        let sum = checksum(position, header, payload);
        header[HEADER_SIZE - 4..].copy_from_slice(&sum.to_be_bytes());
        bytes.resize(bytes.len().next_multiple_of(WRITE_UNIT), 0);
        bytes
    }
}

fn put_update(out: &mut Vec<u8>, store: &Store, index: u64) {
    out.put_u64(store.hard_state.term);
    out.put_u64(store.hard_state.vote);
    out.put_u64(store.hard_state.commit);
    codec::put_entries(out, store.tail(index));
}

fn replay_update(input: &mut Bytes, store: &mut Store) -> Option<()> {
    store.hard_state.term = codec::get_number(input)?;
    store.hard_state.vote = input.try_get_u64().ok()?;
    store.hard_state.commit = codec::get_number(input)?;
    let is_valid = store.append(codec::get_entries(input)?)
        && (store.snapshot_index()..=store.last()).contains(&store.hard_state.commit);
    is_valid.then_some(())
}

fn checksum(position: u64, header: &[u8], payload: &[u8]) -> u32 {
    let sum = crc32c::crc32c(&position.to_be_bytes());
    let sum = crc32c::crc32c_append(sum, &header[..HEADER_SIZE - 4]);
    crc32c::crc32c_append(sum, payload)
}

/// A frame whose checksum is correct.
struct Verified {
    version: u32,
    salt: u64,
    payload: Bytes,
    end: usize,
}

fn frame_at(contents: &Bytes, position: usize) -> Option<Verified> {
    let start = position + HEADER_SIZE;
    let header = contents.get(position..start)?;
    let mut fields = header.strip_prefix(MAGIC)?;
    let (version, salt) = (fields.get_u32(), fields.get_u64());
    let end = start.checked_add(usize::try_from(fields.get_u64()).ok()?)?;
    let payload = contents.get(start..end)?;
    (checksum(position as u64, header, payload) == fields.get_u32()).then(|| Verified {
        version,
        salt,
        payload: contents.slice(start..end),
        end: end.next_multiple_of(WRITE_UNIT),
    })
}

/// Reads the node's Raft ID and log, or `None` if there is no file. Changes nothing on disk.
pub(super) async fn load(
    disk: &Disk,
    options: &QuorumOptions,
) -> Result<Option<(u64, Store)>, FileError> {
    match disk.read_file(&options.path, FILE_SIZE_MAX).await {
        Ok(contents) => parse(&contents.into(), options).map(Some),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(FileError::Read {
            path: options.path.clone(),
            error,
        }),
    }
}

fn parse(contents: &Bytes, options: &QuorumOptions) -> Result<(u64, Store), FileError> {
    let (owner, store, torn_at) = decode(contents, &options.path)?;
    let found = NodeIdentity {
        node_id: node_id_of(owner.raft_id),
        cluster_id: owner.cluster_id,
        directory_id: owner.directory_id,
    };
    let own = NodeIdentity {
        node_id: options.node_id,
        cluster_id: options.cluster_id.clone(),
        directory_id: options.directory_id,
    };
    if found != own {
        return Err(FileError::Foreign {
            path: options.path.clone(),
            owner: Box::new(found),
            own: Box::new(own),
        });
    }
    if let Some(position) = torn_at {
        let path = options.path.display();
        logging::warn!("ignoring an incomplete write at byte {position} of {path}");
    }
    Ok((owner.raft_id, store))
}

/// A summary of a valid quorum file.
pub struct FileSummary {
    pub cluster_id: String,
    pub node_id: NodeId,
    pub term: u64,
    pub snapshot_index: u64,
    pub commit_index: u64,
    pub last_index: u64,
    /// The position of an incomplete last write.
    pub torn_at: Option<u64>,
}

/// Validates the contents of a quorum file as startup does, whichever node it belongs to.
pub fn summarize_file(contents: &Bytes, path: &Path) -> Result<FileSummary, FileError> {
    let (owner, store, torn_at) = decode(contents, path)?;
    Ok(FileSummary {
        cluster_id: owner.cluster_id,
        node_id: node_id_of(owner.raft_id),
        term: store.hard_state.term,
        snapshot_index: store.snapshot_index(),
        commit_index: store.hard_state.commit,
        last_index: store.last(),
        torn_at: torn_at.map(|position| position as u64),
    })
}

/// Also returns the position of an incomplete last write.
fn decode(contents: &Bytes, path: &Path) -> Result<(Owner, Store, Option<usize>), FileError> {
    let corrupt = |position: usize| FileError::Corrupt {
        path: path.to_owned(),
        position,
    };
    let mut first = frame_at(contents, 0).ok_or_else(|| corrupt(0))?;
    if first.version != VERSION {
        return Err(FileError::Version {
            path: path.to_owned(),
            found: first.version,
            supported: VERSION,
        });
    }
    let (owner, mut store) = parse_first(&mut first.payload).ok_or_else(|| corrupt(0))?;
    let own_frame = |at: usize| frame_at(contents, at).filter(|frame| frame.salt == first.salt);
    let mut position = first.end;
    while let Some(mut frame) = own_frame(position) {
        replay_update(&mut frame.payload, &mut store).ok_or_else(|| corrupt(position))?;
        position = frame.end;
    }
    let mut rest = (position..contents.len()).step_by(WRITE_UNIT);
    if rest.any(|at| own_frame(at).is_some()) {
        return Err(corrupt(position));
    }
    Ok((
        owner,
        store,
        (position < contents.len()).then_some(position),
    ))
}

fn parse_first(payload: &mut Bytes) -> Option<(Owner, Store)> {
    let owner: Owner = serde_json::from_slice(&codec::get_blob(payload)?).ok()?;
    let mut store = Store::of(codec::get_snapshot(payload, owner.raft_id)?);
    replay_update(payload, &mut store)?;
    Some((owner, store))
}

/// Writes frames, one at a time. It must not be used after any error but [`FileError::NoSpace`].
pub(super) struct QuorumFile {
    disk: Disk,
    path: PathBuf,
    file: Option<File>,
    salt: u64,
    /// The end of the last durable frame.
    size: u64,
    /// The position up to which blocks were requested.
    reserved_end: u64,
}

impl QuorumFile {
    pub(super) fn new(disk: Disk, path: &Path) -> QuorumFile {
        QuorumFile {
            disk,
            path: path.to_owned(),
            file: None,
            salt: 0,
            size: 0,
            reserved_end: 0,
        }
    }

    /// Makes a frame durable. A first frame replaces the file and takes `random` as its salt.
    pub(super) async fn write(&mut self, frame: Frame, random: u64) -> Result<(), FileError> {
        if frame.is_first {
            self.replace(frame, random).await
        } else {
            self.append(frame).await
        }
    }

    /// Allocates blocks for the next frames, once half of the earlier ones are used.
    pub(super) async fn reserve_ahead(&mut self) {
        if self.reserved_end >= self.size + RESERVED_SIZE_MAX / 2 {
            return;
        }
        if let Err(error) = self.reserve().await {
            // The warning about the log directory's reserve file has the same cause.
            logging::debug!(%error, "cannot allocate space for the quorum file");
        }
    }

    async fn reserve(&mut self) -> io::Result<()> {
        let directory = self.path.parent().unwrap_or(&self.path);
        let free_size = self.disk.space(directory).await?.free_bytes;
        let end = self.size + (free_size / RESERVED_SPACE_DIVISOR).min(RESERVED_SIZE_MAX);
        if end <= self.reserved_end {
            return Ok(());
        }
        self.reserved_end = end;
        self.disk.reserve(&self.path, end).await
    }

    async fn replace(&mut self, frame: Frame, salt: u64) -> Result<(), FileError> {
        if self.file.is_none()
            && let Some(directory) = self.path.parent()
        {
            let created = self.disk.create_dir_all(directory).await;
            created.map_err(|error| self.write_error(error))?;
            if let Some(parent) = directory.parent() {
                let synced = self.disk.sync_dir(parent).await;
                synced.map_err(|error| self.fatal_error(error))?;
            }
        }
        let bytes = frame.seal(salt, 0);
        let size = bytes.len() as u64;
        let written = self.disk.write_file(&self.path, bytes).await;
        written.map_err(|error| self.write_error(error))?;
        let options = OpenOptions {
            write: true,
            ..OpenOptions::default()
        };
        let opened = self.disk.open(&self.path, options).await;
        self.file = Some(opened.map_err(|error| self.fatal_error(error))?);
        self.salt = salt;
        self.size = size;
        self.reserved_end = size;
        Ok(())
    }

    /// The next frame overwrites one that found no space. What remains of that is a torn write.
    async fn append(&mut self, frame: Frame) -> Result<(), FileError> {
        let file = self.file.as_ref().expect("a first frame precedes updates");
        let mut position = self.size;
        for chunk in frame.seal(self.salt, position).chunks(WRITE_SIZE_MAX) {
            let mut buffer = self.disk.unfilled_buffer(chunk.len());
            buffer.extend(chunk);
            let written = file.write_at(buffer.finish(), position, IoClass::Commit);
            written.await.map_err(|error| self.write_error(error))?;
            position += chunk.len() as u64;
        }
        let synced = file.sync_data().await;
        synced.map_err(|error| self.fatal_error(error))?;
        self.size = position;
        Ok(())
    }

    /// Wraps the error of an operation that may be repeated if it only lacked space.
    fn write_error(&self, error: io::Error) -> FileError {
        if is_out_of_space(&error) {
            let path = self.path.clone();
            return FileError::NoSpace { path, error };
        }
        self.fatal_error(error)
    }

    fn fatal_error(&self, error: io::Error) -> FileError {
        let path = self.path.clone();
        FileError::Write { path, error }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Blocks hold zeros, or at worst the frame that an earlier file had at the same position.
    #[test]
    fn no_mixture_of_sectors_forms_a_frame() {
        let frame = |salt, fill| {
            Frame {
                bytes: vec![fill; WRITE_UNIT],
                is_first: false,
            }
            .seal(salt, 0)
        };
        let new = frame(2, 8);
        for old in [vec![0; WRITE_UNIT], frame(1, 7), frame(1, 8)] {
            for kept in 0..256_usize {
                let sectors = (0..8).map(|it| &[&old, &new][(kept >> it) & 1][it * 512..][..512]);
                let file = Bytes::from(sectors.collect::<Vec<_>>().concat());
                let is_accepted = frame_at(&file, 0).is_some_and(|it| it.salt == 2);
                assert_eq!(is_accepted, file == new, "{kept:b}");
            }
        }
    }
}
