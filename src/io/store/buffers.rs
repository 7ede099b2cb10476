//! Reuses the buffers of downloads. The allocator returns large ones to the kernel, and faulting
//! their pages in again costs several times as much as receiving the bytes.

use std::io;
use std::sync::{Arc, Mutex};

use bytes::Bytes;

use super::lanes::locked;

/// Buffers are multiples of this. Smaller downloads get their own.
const SIZE_STEP: usize = 256 << 10;

/// Bytes of the buffers that wait for a download, at most.
const IDLE_SIZE_MAX: usize = 32 << 20;

/// Shared by the threads of a store, and by the bytes that it has returned.
#[derive(Clone, Default)]
pub(super) struct Buffers(Arc<Mutex<Vec<Vec<u8>>>>);

/// Returns its buffer when it is dropped.
struct Lent {
    buffer: Vec<u8>,
    size: usize,
    home: Buffers,
}

impl Buffers {
    /// Returns `size` bytes. `fill` must overwrite all of them, or fail.
    pub(super) fn filled(
        &self,
        size: usize,
        fill: impl FnOnce(&mut [u8]) -> io::Result<()>,
    ) -> io::Result<Bytes> {
        if !(SIZE_STEP..=IDLE_SIZE_MAX / 4).contains(&size) {
            let mut bytes = vec![0; size];
            return fill(&mut bytes).map(|()| bytes.into());
        }
        let mut lent = Lent {
            buffer: self.take(size.next_multiple_of(SIZE_STEP)),
            size,
            home: self.clone(),
        };
        fill(&mut lent.buffer[..size])?;
        Ok(Bytes::from_owner(lent))
    }

    fn take(&self, size: usize) -> Vec<u8> {
        let mut idle = locked(&self.0);
        let found = idle.iter().rposition(|it| it.len() == size);
        let reused = found.map(|at| idle.remove(at));
        drop(idle);
        reused.unwrap_or_else(|| vec![0; size])
    }
}

impl AsRef<[u8]> for Lent {
    fn as_ref(&self) -> &[u8] {
        &self.buffer[..self.size]
    }
}

impl Drop for Lent {
    fn drop(&mut self) {
        let mut idle = locked(&self.home.0);
        idle.push(std::mem::take(&mut self.buffer));
        let mut evicted = Vec::new();
        while idle.iter().map(Vec::len).sum::<usize>() > IDLE_SIZE_MAX {
            evicted.push(idle.remove(0));
        }
        // Freeing them may take a system call, which other threads must not wait for.
        drop(idle);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn download(buffers: &Buffers, size: usize, byte: u8) -> Bytes {
        let fill = |buffer: &mut [u8]| {
            buffer.fill(byte);
            Ok(())
        };
        buffers.filled(size, fill).unwrap()
    }

    #[test]
    fn a_buffer_is_reused_only_after_its_last_slice_is_dropped() {
        let buffers = Buffers::default();
        let slice = download(&buffers, 1_000_000, 1).slice(..10);
        let (address, other) = (slice.as_ptr(), download(&buffers, 1_000_000, 2));
        assert_eq!((&slice[..], other.len()), (&[1; 10][..], 1_000_000));
        drop(slice);
        assert_eq!(locked(&buffers.0).len(), 1);
        let next = download(&buffers, 999_000, 3);
        assert_eq!((next.as_ptr(), next.len()), (address, 999_000));
    }

    #[test]
    fn idle_buffers_are_limited() {
        let buffers = Buffers::default();
        drop(Vec::from_iter(
            (0..20).map(|_| download(&buffers, 4 << 20, 0)),
        ));
        assert_eq!(locked(&buffers.0).len(), IDLE_SIZE_MAX / (4 << 20));
    }
}
