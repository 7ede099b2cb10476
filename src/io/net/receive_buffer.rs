//! Memory that a socket fills, and from which a disk can write.

use std::io::{ErrorKind, Result};
use std::ops::Range;

use bytes::{BufMut, Bytes, BytesMut};

use super::{Reader, ReaderSide};
use crate::reactor::Side;
use crate::uring::PooledMemory;
use crate::{Reactor, WRITE_UNIT};

/// Whole units would waste too much of a smaller buffer.
const ALIGNED_SIZE_MIN: usize = 32 << 10;

/// A buffer of a fixed size that starts at a chosen position within a [`WRITE_UNIT`].
pub struct ReceiveBuffer {
    /// Beyond `filled`, it may have the bytes of earlier requests.
    memory: Memory,
    filled: Range<usize>,
    end: usize,
}

enum Memory {
    Pooled(PooledMemory),
    Heap(Vec<u8>),
}

impl Reactor {
    /// Takes new huge pages for buffers only while this shard fills `rate` bytes a second.
    #[doc(hidden)]
    pub fn use_huge_pages_from(&self, rate: u64) {
        if let Side::Uring(handle) = &self.side {
            handle.use_huge_pages_from(rate);
        }
    }

    /// Returns the total size of the buffers that were taken from huge pages.
    #[doc(hidden)]
    pub fn huge_page_bytes(&self) -> u64 {
        match &self.side {
            Side::Uring(handle) => handle.huge_page_bytes(),
            Side::Sim(_) => 0,
        }
    }

    /// Returns a buffer for `size` bytes. Unless it is small, its address equals `position` modulo
    /// [`WRITE_UNIT`].
    #[doc(hidden)]
    pub fn receive_buffer(&self, size: usize, position: u64) -> ReceiveBuffer {
        let shift = (position % WRITE_UNIT as u64) as usize;
        let (memory, start) = if size < ALIGNED_SIZE_MIN {
            (Memory::Heap(vec![0; size]), 0)
        } else if let Side::Uring(handle) = &self.side
            && let Some(pooled) = handle.take_receive_memory(shift + size)
        {
            (Memory::Pooled(pooled), shift)
        } else {
            let memory = vec![0_u8; WRITE_UNIT + size];
            let start = shift.wrapping_sub(memory.as_ptr().addr()) % WRITE_UNIT;
            (Memory::Heap(memory), start)
        };
        ReceiveBuffer {
            memory,
            filled: start..start,
            end: start + size,
        }
    }
}

impl AsRef<[u8]> for ReceiveBuffer {
    fn as_ref(&self) -> &[u8] {
        match &self.memory {
            Memory::Pooled(memory) => &memory.as_slice()[self.filled.clone()],
            Memory::Heap(memory) => &memory[self.filled.clone()],
        }
    }
}

impl ReceiveBuffer {
    pub fn filled_size(&self) -> usize {
        self.filled.len()
    }

    fn space(&mut self) -> &mut [u8] {
        match &mut self.memory {
            Memory::Pooled(memory) => &mut memory.as_mut_slice()[self.filled.end..self.end],
            Memory::Heap(memory) => &mut memory[self.filled.end..self.end],
        }
    }

    /// Appends bytes, which must fit.
    pub fn extend(&mut self, bytes: &[u8]) {
        self.space()[..bytes.len()].copy_from_slice(bytes);
        self.filled.end += bytes.len();
    }

    /// Returns the first `size` bytes, and appends the others to `surplus`.
    pub fn freeze(mut self, size: usize, surplus: &mut BytesMut) -> Bytes {
        surplus.extend_from_slice(&self.as_ref()[size..]);
        self.filled.end = self.filled.start + size;
        Bytes::from_owner(self)
    }
}

impl Reader {
    /// Like [`Reader::read`], into a buffer that is not full. The end of the stream is an error.
    #[doc(hidden)]
    pub async fn read_into(&mut self, buffer: &mut ReceiveBuffer) -> Result<usize> {
        let mut space = buffer.space();
        let size_max = space.len();
        assert!(size_max > 0, "the buffer has space");
        let size = match (&self.tls, &mut self.side) {
            (Some(tls), socket) => tls.read(socket, &mut space, size_max).await?,
            (None, ReaderSide::Uring(reader)) => reader.read(&mut space, size_max).await?,
            (None, ReaderSide::Sim(reader)) => {
                let mut bytes = BytesMut::new();
                reader.read(&mut bytes, size_max).await?;
                space.put_slice(&bytes);
                bytes.len()
            }
        };
        buffer.filled.end += size;
        if size == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        Ok(size)
    }
}

/// A buffer that a read appends to.
pub(crate) trait ReadTarget: BufMut {
    /// Returns the bytes that fit without an allocation.
    fn spare_size(&self) -> usize;

    fn make_space(&mut self, size: usize);
}

impl ReadTarget for BytesMut {
    fn spare_size(&self) -> usize {
        self.capacity() - self.len()
    }

    fn make_space(&mut self, size: usize) {
        self.reserve(size);
    }
}

impl ReadTarget for &mut [u8] {
    fn spare_size(&self) -> usize {
        self.len()
    }

    fn make_space(&mut self, size: usize) {
        assert!(size <= self.len(), "a read is limited to its slice");
    }
}
