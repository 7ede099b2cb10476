//! Builds a frame around existing buffers. Records are included by reference, and the rest goes
//! into one buffer.

use bytes::{BufMut, Bytes, BytesMut};

use super::frame::FRAME_PREFIX_SIZE;
use super::length_check::STRING_SIZE_MAX;

/// A chunk of an outgoing frame.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum FrameChunk {
    Bytes(Bytes),
    /// A number of bytes that the sender fills in when it reaches them. Gaps are in the order in
    /// which they were put.
    Gap {
        size: usize,
    },
}

/// Writes a frame as chunks. It starts after the header, which the caller has written.
#[derive(Debug)]
pub(super) struct Gather {
    flexible: bool,
    /// Everything but the records.
    buffer: BytesMut,
    /// Records and other referenced bytes, each with the position in `buffer` at which it is
    /// inserted.
    records: Vec<(usize, FrameChunk)>,
    records_size: usize,
}

impl Gather {
    /// `buffer` holds a placeholder for the size prefix and the header.
    pub(super) fn new(buffer: BytesMut, flexible: bool) -> Gather {
        Gather {
            flexible,
            buffer,
            records: Vec::new(),
            records_size: 0,
        }
    }

    /// For values of a fixed size, and structures that the crate encodes.
    pub(super) fn buffer(&mut self) -> &mut BytesMut {
        &mut self.buffer
    }

    pub(super) fn put_varint(&mut self, value: u32) {
        put_varint(&mut self.buffer, value);
    }

    /// The length of an array or of bytes; `None` is null.
    #[inline]
    pub(super) fn put_length(&mut self, length: Option<usize>) -> Result<(), String> {
        let too_long = |_| format!("length {length:?} is too large");
        let length = length.map(i32::try_from).transpose().map_err(too_long)?;
        match (self.flexible, length) {
            (true, None) => self.put_varint(0),
            (true, Some(length)) => self.put_varint(length as u32 + 1),
            (false, None) => self.buffer.put_i32(-1),
            (false, Some(length)) => self.buffer.put_i32(length),
        }
        Ok(())
    }

    pub(super) fn put_string(&mut self, text: Option<&str>) -> Result<(), String> {
        let length = text.map_or(0, str::len);
        if length > STRING_SIZE_MAX {
            return Err(format!(
                "string of {length} bytes exceeds the limit of {STRING_SIZE_MAX}"
            ));
        }
        match (self.flexible, text) {
            (true, None) => self.put_varint(0),
            (true, Some(_)) => self.put_varint(length as u32 + 1),
            (false, None) => self.buffer.put_i16(-1),
            (false, Some(_)) => self.buffer.put_i16(length as i16),
        }
        self.buffer.put_slice(text.unwrap_or("").as_bytes());
        Ok(())
    }

    /// Adds records from several buffers without copying them, followed by a gap of `gap_size`
    /// bytes.
    pub(super) fn put_records(&mut self, chunks: &[Bytes], gap_size: usize) -> Result<(), String> {
        let size = gap_size + chunks.iter().map(Bytes::len).sum::<usize>();
        self.put_length(Some(size))?;
        if size == 0 {
            return Ok(());
        }
        let position = self.buffer.len();
        let filled = chunks.iter().filter(|chunk| !chunk.is_empty());
        let filled = filled.map(|chunk| FrameChunk::Bytes(chunk.clone()));
        let gap = (gap_size > 0).then_some(FrameChunk::Gap { size: gap_size });
        self.records
            .extend(filled.chain(gap).map(|chunk| (position, chunk)));
        self.records_size += size;
        Ok(())
    }

    /// Adds bytes that are already encoded, without copying them.
    pub(super) fn put_encoded(&mut self, encoded: &Bytes) {
        let chunk = FrameChunk::Bytes(encoded.clone());
        self.records.push((self.buffer.len(), chunk));
        self.records_size += encoded.len();
    }

    /// A tagged section without fields, where the version has one.
    pub(super) fn put_no_tags(&mut self) {
        if self.flexible {
            self.buffer.put_u8(0);
        }
    }

    /// [`Gather::finish`] of a frame without gaps.
    pub(super) fn finish_whole(self) -> Result<Vec<Bytes>, String> {
        let chunks = self.finish()?.into_iter().map(|chunk| match chunk {
            FrameChunk::Bytes(bytes) => bytes,
            FrameChunk::Gap { .. } => panic!("nobody would fill the gap"),
        });
        Ok(chunks.collect())
    }

    /// [`Gather::finish`] of a frame without records.
    pub(super) fn finish_contiguous(mut self) -> Result<Bytes, String> {
        assert!(self.records.is_empty(), "the buffer is the whole frame");
        self.set_size_prefix()?;
        Ok(self.buffer.freeze())
    }

    fn set_size_prefix(&mut self) -> Result<(), String> {
        let size = self.buffer.len() - FRAME_PREFIX_SIZE + self.records_size;
        let prefix =
            i32::try_from(size).map_err(|_| format!("frame of {size} bytes is too large"))?;
        self.buffer[..FRAME_PREFIX_SIZE].copy_from_slice(&prefix.to_be_bytes());
        Ok(())
    }

    /// Sets the size prefix and returns the frame's chunks in order. None is empty.
    pub(super) fn finish(mut self) -> Result<Vec<FrameChunk>, String> {
        self.set_size_prefix()?;
        let buffer = self.buffer.freeze();
        if self.records.is_empty() {
            return Ok(vec![FrameChunk::Bytes(buffer)]);
        }
        let mut chunks = Vec::with_capacity(2 * self.records.len() + 1);
        let mut start = 0;
        for (position, records) in self.records {
            if position > start {
                chunks.push(FrameChunk::Bytes(buffer.slice(start..position)));
                start = position;
            }
            chunks.push(records);
        }
        if start < buffer.len() {
            chunks.push(FrameChunk::Bytes(buffer.slice(start..)));
        }
        Ok(chunks)
    }
}

fn put_varint(out: &mut impl BufMut, mut value: u32) {
    while value >= 0x80 {
        out.put_u8(value as u8 | 0x80);
        value >>= 7;
    }
    out.put_u8(value as u8);
}

/// Returns the bytes of an unsigned varint.
pub(super) fn varint(value: u32) -> Vec<u8> {
    let mut bytes = Vec::new();
    put_varint(&mut bytes, value);
    bytes
}
