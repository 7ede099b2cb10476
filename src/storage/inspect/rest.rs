//! Runs recovery's search for batches after an invalid one on a file at rest.

use std::io::Result;

use bytes::Bytes;
use ringlog_protocol::types::Offset;

use super::batch_walk::shrunk;
use super::files::ReadAt;
use super::segment::written_at_most;
use crate::log::{Findings, RestBounds, RestSearch, Unflushed};

/// Examines the segment at `base_offset` from position `from` on, in a log that ends at
/// `end_offset`.
pub(super) fn examine_rest(
    file: &dyn ReadAt,
    from: u64,
    base_offset: Offset,
    end_offset: Offset,
    unflushed: Option<Unflushed>,
) -> Result<Findings> {
    let search = RestSearch {
        size: file.size(),
        from,
        bounds: RestBounds {
            base_offset,
            end_offset,
            written_at_most: written_at_most(file, base_offset)?,
        },
        unflushed,
    };
    run(&search, file, drop)
}

/// Returns the positions of the valid batches in a file that recovery has saved, and whose offsets
/// begin at `first_offset`.
pub fn find_batches(file: &dyn ReadAt, first_offset: Offset) -> Result<Vec<u64>> {
    let search = RestSearch {
        size: file.size(),
        from: 0,
        bounds: RestBounds {
            base_offset: 0,
            end_offset: first_offset,
            written_at_most: None,
        },
        unflushed: None,
    };
    let mut positions = Vec::new();
    run(&search, file, |position| positions.push(position))?;
    Ok(positions)
}

fn run(search: &RestSearch, file: &dyn ReadAt, on_batch: impl FnMut(u64)) -> Result<Findings> {
    let read = async |position, size| {
        let mut bytes = vec![0; size as usize];
        if file.read_at(position, &mut bytes)? < bytes.len() {
            return Err(shrunk());
        }
        Ok(Bytes::from(bytes))
    };
    // The reads never wait.
    futures_lite::future::block_on(search.run(read, on_batch))
}
