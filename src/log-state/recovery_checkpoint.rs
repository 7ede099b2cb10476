//! `ringlog-checkpoint`: the state that recovery may trust without reading the log.

use ringlog_protocol::types::{ByteReader, Offset, ReadFault, Timestamp};

use super::journal_link::JournalLink;
use super::producer_entry::{BatchMetadata, ProducerEntry};
use super::transactions::{Ended, Transactions};
use super::{
    AbortSummary, FormatError, LeaderEpochCache, LogState, OffsetIndexEntry, ProducerState,
    TimeIndexEntry,
};

const MAGIC: &[u8; 8] = b"RINGLOGC";
const VERSION: u16 = 1;
/// The version of a checkpoint with [`RecoveryCheckpoint::gaps_end`], which follows at the end of
/// the payload.
const VERSION_GAPS: u16 = 2;
/// The version for a log that has had transactions. It has `gaps_end`, and ends with their state.
const VERSION_TRANSACTIONS: u16 = 3;
/// Magic, version, the version inverted, size of the payload, CRC32C of the payload.
const HEADER_SIZE: usize = 20;

/// A point in the log below which everything is known to be durable, and all that a restart needs
/// to continue from there. Unlike Kafka's checkpoints and snapshots, it holds all retained batches
/// of each producer, the state of the indexes, and the limit on unflushed bytes.
///
/// On disk it has two slots of equal size, written alternately. The newest one with a valid CRC
/// applies.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RecoveryCheckpoint {
    /// Counts the checkpoints of this log.
    pub number: u64,
    /// State at the recovery point; `log_end_offset` IS the recovery point.
    pub state: LogState,
    /// The segment that ends with the recovery point, and the position of that point in it.
    pub segment_base_offset: Offset,
    pub segment_position: u64,
    /// Entries of that segment's index files which were durable before this checkpoint.
    pub offset_index_entry_count: u32,
    pub time_index_entry_count: u32,
    /// The entries after those, which the files need not have yet.
    pub offset_index_tail: Vec<OffsetIndexEntry>,
    pub time_index_tail: Vec<TimeIndexEntry>,
    /// Bytes since the last entry of the offset index.
    pub bytes_since_index_entry: u64,
    /// Largest timestamp of that segment, and the last offset of the batch that has it.
    pub max_timestamp: Timestamp,
    pub max_timestamp_offset: Offset,
    /// Timestamp of that segment's first batch, from which time-based rolling counts.
    pub first_timestamp: Timestamp,
    /// In power-safe mode, the most bytes that were ever written after the last completed flush. 0
    /// in kill-safe mode, which has no such guarantee.
    pub unflushed_bytes_max: u64,
    /// Below this offset others may be missing: Kafka's compaction removed them before the log was
    /// imported. 0 if no gaps are allowed.
    pub gaps_end: Offset,
}

impl RecoveryCheckpoint {
    /// The bytes of a slot, not padded.
    pub fn encode(&self) -> Vec<u8> {
        self.encode_linked(JournalLink::Unrecorded)
    }

    /// Encodes a slot with the log's link as its last field, which older releases ignore.
    pub fn encode_linked(&self, link: JournalLink) -> Vec<u8> {
        let mut payload = Vec::new();
        for value in [
            self.number as i64,
            self.state.log_start_offset,
            self.state.log_end_offset,
            self.segment_base_offset,
            self.segment_position as i64,
            i64::from(self.offset_index_entry_count),
            i64::from(self.time_index_entry_count),
            self.bytes_since_index_entry as i64,
            self.max_timestamp,
            self.max_timestamp_offset,
            self.first_timestamp,
            self.unflushed_bytes_max as i64,
        ] {
            payload.extend_from_slice(&value.to_be_bytes());
        }
        let epochs = self.state.epochs.entries();
        payload.extend_from_slice(&(epochs.len() as u32).to_be_bytes());
        for entry in epochs {
            payload.extend_from_slice(&entry.epoch.to_be_bytes());
            payload.extend_from_slice(&entry.start_offset.to_be_bytes());
        }
        payload.extend_from_slice(&(self.state.producers.len() as u32).to_be_bytes());
        for entry in self.state.producers.iter() {
            encode_producer(entry, &mut payload);
        }
        let transactions = &self.state.producers.transactions;
        let version = match (transactions.end_offset, self.gaps_end) {
            (0, 0) => VERSION,
            (0, _) => VERSION_GAPS,
            _ => VERSION_TRANSACTIONS,
        };
        if version >= VERSION_GAPS {
            payload.extend_from_slice(&self.gaps_end.to_be_bytes());
        }
        payload.extend_from_slice(&(self.offset_index_tail.len() as u32).to_be_bytes());
        for entry in &self.offset_index_tail {
            payload.extend_from_slice(&entry.encode());
        }
        payload.extend_from_slice(&(self.time_index_tail.len() as u32).to_be_bytes());
        for entry in &self.time_index_tail {
            payload.extend_from_slice(&entry.encode());
        }
        if version == VERSION_TRANSACTIONS {
            encode_transactions(transactions, &mut payload);
        }
        link.encode(&mut payload);
        let mut bytes = Vec::with_capacity(HEADER_SIZE + payload.len());
        bytes.extend_from_slice(MAGIC);
        bytes.extend_from_slice(&version.to_be_bytes());
        bytes.extend_from_slice(&(!version).to_be_bytes());
        let size = u32::try_from(payload.len()).expect("fewer than 28 million producers");
        bytes.extend_from_slice(&size.to_be_bytes());
        bytes.extend_from_slice(&crc32c::crc32c(&payload).to_be_bytes());
        bytes.extend_from_slice(&payload);
        bytes
    }

    /// Reads one slot, and ignores any bytes after the checkpoint.
    pub fn decode(slot: &[u8]) -> Result<RecoveryCheckpoint, FormatError> {
        RecoveryCheckpoint::decode_linked(slot).map(|(checkpoint, _)| checkpoint)
    }

    fn decode_linked(slot: &[u8]) -> Result<(RecoveryCheckpoint, JournalLink), FormatError> {
        let mut header = Cursor(slot, "");
        if header.at("the header").take(MAGIC.len())? != MAGIC {
            return Err(FormatError::Content(
                "not a checkpoint (wrong magic bytes)".to_owned(),
            ));
        }
        let version = u16::from_be_bytes(header.at("the header").raw()?);
        let inverted = u16::from_be_bytes(header.at("the header").raw()?);
        // Older releases write 0 here. Otherwise the check keeps a flipped bit from looking like a
        // newer release's version.
        if inverted != 0 && inverted != !version {
            return Err(FormatError::Content(format!(
                "the version field ({version}) is corrupt"
            )));
        }
        let size = header.at("the header").u32()? as usize;
        let stored = header.at("the header").u32()?;
        if !(VERSION..=VERSION_TRANSACTIONS).contains(&version) {
            return Err(FormatError::Version(i64::from(version)));
        }
        let payload = header.at("the payload").take(size)?;
        let computed = crc32c::crc32c(payload);
        if stored != computed {
            return Err(FormatError::Crc { stored, computed });
        }
        let mut payload = Cursor(payload, "");
        let checkpoint = decode_payload(&mut payload, version)?;
        Ok((checkpoint, JournalLink::decode(payload.0)))
    }

    /// The newest checkpoint of a whole file (two slots of equal size) and the slot it is in;
    /// `None` when neither is valid.
    pub fn newest(file: &[u8]) -> Option<(RecoveryCheckpoint, usize)> {
        FoundCheckpoints::of(file).newest
    }
}

/// The checkpoints in a file's slots. The slots can be read one at a time, because each is large if
/// there are very many producers.
#[derive(Debug, Default)]
pub struct FoundCheckpoints {
    /// See [`RecoveryCheckpoint::newest`].
    pub newest: Option<(RecoveryCheckpoint, usize)>,
    /// The journal link of the newest checkpoint.
    pub link: JournalLink,
    /// The version of a slot that a newer release wrote. `newest` is then out of date.
    pub newer_version: Option<i64>,
    /// A slot was written but is unreadable, after a power loss during a checkpoint or through
    /// corruption. The checkpoint that was found may then not be the newest.
    pub has_corrupt_slot: bool,
}

impl FoundCheckpoints {
    /// Reads a whole file.
    pub fn of(file: &[u8]) -> FoundCheckpoints {
        let (first, second) = file.split_at(file.len() / 2);
        let mut found = FoundCheckpoints::default();
        found.add(0, first);
        found.add(1, second);
        found
    }

    /// Reads one slot. The first must be added before the second.
    pub fn add(&mut self, slot: usize, bytes: &[u8]) {
        let error = match RecoveryCheckpoint::decode_linked(bytes) {
            Ok((checkpoint, link)) => {
                let before = self.newest.as_ref();
                if before.is_none_or(|(before, _)| checkpoint.number > before.number) {
                    self.newest = Some((checkpoint, slot));
                    self.link = link;
                }
                return;
            }
            Err(error) => error,
        };
        if let FormatError::Version(version) = error
            && version > i64::from(VERSION_TRANSACTIONS)
        {
            self.newer_version = self.newer_version.max(Some(version));
        }
        self.has_corrupt_slot |= !is_zero(bytes);
    }
}

fn is_zero(bytes: &[u8]) -> bool {
    const ZEROS: [u8; 4096] = [0; 4096];
    let mut chunks = bytes.chunks(ZEROS.len());
    chunks.all(|chunk| *chunk == ZEROS[..chunk.len()])
}

fn encode_producer(entry: &ProducerEntry, payload: &mut Vec<u8>) {
    payload.extend_from_slice(&entry.producer_id.to_be_bytes());
    payload.extend_from_slice(&entry.producer_epoch.to_be_bytes());
    payload.extend_from_slice(&entry.coordinator_epoch.to_be_bytes());
    payload.extend_from_slice(&entry.last_timestamp.to_be_bytes());
    let txn_first_offset = entry.current_txn_first_offset.unwrap_or(-1);
    payload.extend_from_slice(&txn_first_offset.to_be_bytes());
    payload.extend_from_slice(&(entry.checkpointed_batches().count() as u16).to_be_bytes());
    for batch in entry.checkpointed_batches() {
        payload.extend_from_slice(&batch.last_sequence.to_be_bytes());
        payload.extend_from_slice(&batch.last_offset.to_be_bytes());
        payload.extend_from_slice(&batch.offset_delta.to_be_bytes());
        payload.extend_from_slice(&batch.timestamp.to_be_bytes());
    }
}

fn decode_payload(
    payload: &mut Cursor<'_>,
    version: u16,
) -> Result<RecoveryCheckpoint, FormatError> {
    payload.at("the fields");
    let number = payload.i64()? as u64;
    let log_start_offset = payload.i64()?;
    let log_end_offset = payload.i64()?;
    let mut checkpoint = RecoveryCheckpoint {
        number,
        state: LogState {
            producers: ProducerState::default(),
            epochs: LeaderEpochCache::default(),
            log_start_offset,
            log_end_offset,
        },
        segment_base_offset: payload.i64()?,
        segment_position: payload.i64()? as u64,
        offset_index_entry_count: payload.i64()? as u32,
        time_index_entry_count: payload.i64()? as u32,
        offset_index_tail: Vec::new(),
        time_index_tail: Vec::new(),
        bytes_since_index_entry: payload.i64()? as u64,
        max_timestamp: payload.i64()?,
        max_timestamp_offset: payload.i64()?,
        first_timestamp: payload.i64()?,
        unflushed_bytes_max: payload.i64()? as u64,
        gaps_end: 0,
    };
    check_offsets(&checkpoint)?;
    for _ in 0..payload.at("the epochs").u32()? {
        let epoch = payload.at("the epochs").i32()?;
        let start_offset = payload.at("the epochs").i64()?;
        checkpoint.state.epochs.assign(epoch, start_offset);
    }
    for _ in 0..payload.at("the producers").u32()? {
        let entry = decode_producer(payload)?;
        checkpoint.state.producers.insert(entry);
    }
    if version >= VERSION_GAPS {
        checkpoint.gaps_end = payload.at("the gap end offset").i64()?;
    }
    if payload.0.is_empty() && version < VERSION_TRANSACTIONS {
        // An older checkpoint without index tails. Their absence only makes lookups slower.
        return Ok(checkpoint);
    }
    payload.at("the index tails");
    for _ in 0..payload.u32()? {
        let entry = OffsetIndexEntry::decode(&payload.raw()?);
        checkpoint.offset_index_tail.push(entry);
    }
    for _ in 0..payload.u32()? {
        let entry = TimeIndexEntry::decode(&payload.raw()?);
        checkpoint.time_index_tail.push(entry);
    }
    if version == VERSION_TRANSACTIONS {
        decode_transactions(payload, &mut checkpoint.state.producers.transactions)?;
    }
    Ok(checkpoint)
}

fn encode_transactions(transactions: &Transactions, payload: &mut Vec<u8>) {
    payload.extend_from_slice(&transactions.end_offset.to_be_bytes());
    payload.extend_from_slice(&(transactions.ended.len() as u32).to_be_bytes());
    for ended in &transactions.ended {
        payload.extend_from_slice(&ended.first_offset.to_be_bytes());
        payload.extend_from_slice(&ended.marker_offset.to_be_bytes());
    }
    payload.extend_from_slice(&(transactions.summaries.len() as u32).to_be_bytes());
    for summary in &transactions.summaries {
        payload.extend_from_slice(&summary.base_offset.to_be_bytes());
        payload.extend_from_slice(&summary.count.to_be_bytes());
        payload.extend_from_slice(&summary.crc.to_be_bytes());
        payload.extend_from_slice(&summary.first_offset.to_be_bytes());
        payload.extend_from_slice(&summary.last_offset.to_be_bytes());
    }
}

fn decode_transactions(
    payload: &mut Cursor<'_>,
    transactions: &mut Transactions,
) -> Result<(), FormatError> {
    payload.at("the transactions");
    transactions.end_offset = payload.i64()?;
    if transactions.end_offset <= 0 {
        let fault = format!("invalid end of transactions {}", transactions.end_offset);
        return Err(FormatError::Content(fault));
    }
    for _ in 0..payload.u32()? {
        transactions.ended.push_back(Ended {
            first_offset: payload.i64()?,
            marker_offset: payload.i64()?,
        });
    }
    for _ in 0..payload.u32()? {
        transactions.summaries.push(AbortSummary {
            base_offset: payload.i64()?,
            count: payload.u32()?,
            crc: payload.u32()?,
            first_offset: payload.i64()?,
            last_offset: payload.i64()?,
        });
    }
    Ok(())
}

/// Rejects offsets that no writer produces. The log start offset may exceed the end offset, as in
/// the checkpoint that a truncation writes.
fn check_offsets(checkpoint: &RecoveryCheckpoint) -> Result<(), FormatError> {
    let (base_offset, state) = (checkpoint.segment_base_offset, &checkpoint.state);
    let (start, end) = (state.log_start_offset, state.log_end_offset);
    if start >= 0 && (0..=end).contains(&base_offset) {
        return Ok(());
    }
    Err(FormatError::Content(format!(
        "inconsistent offsets: log start {start}, log end {end}, last segment base {base_offset}"
    )))
}

fn decode_producer(payload: &mut Cursor<'_>) -> Result<ProducerEntry, FormatError> {
    payload.at("a producer");
    let producer_id = payload.i64()?;
    let producer_epoch = payload.i16()?;
    let mut entry = ProducerEntry::new(producer_id, producer_epoch);
    entry.coordinator_epoch = payload.i32()?;
    entry.last_timestamp = payload.i64()?;
    entry.current_txn_first_offset = Some(payload.i64()?).filter(|&offset| offset >= 0);
    for _ in 0..payload.u16()? {
        let batch = BatchMetadata {
            last_sequence: payload.i32()?,
            last_offset: payload.i64()?,
            offset_delta: payload.i32()?,
            timestamp: payload.i64()?,
        };
        // All but the last five are from earlier leader epochs.
        entry.push_in_epoch(batch, Offset::MAX);
    }
    Ok(entry)
}

/// The rest of the bytes to read.
struct Cursor<'a>(&'a [u8], &'static str);

impl<'a> ByteReader<'a> for Cursor<'a> {
    type Error = FormatError;

    fn rest(&mut self) -> &mut &'a [u8] {
        &mut self.0
    }

    fn error(&self, _fault: ReadFault) -> FormatError {
        FormatError::Truncated(self.1)
    }
}

impl<'a> Cursor<'a> {
    /// Names the field that the next error reports.
    fn at(&mut self, field: &'static str) -> &mut Self {
        self.1 = field;
        self
    }
}

#[cfg(test)]
mod tests;
