//! One shard's application of `fetch.path`.

use std::io::Result;

use bytes::Bytes;
use ringlog_config::FetchPath;
use ringlog_io::{FileSlice, SendCall, Writer};
use ringlog_protocol::metrics::{Counter, ShardMetrics};

use crate::shard::DiskPath;

/// Chooses how fetches read from disk, and sends the file slices that they return.
pub(in crate::server) struct ZeroCopy {
    path: FetchPath,
    page_cache_bytes: Option<u64>,
    metrics: ShardMetrics,
}

impl ZeroCopy {
    pub(in crate::server) fn new(
        path: FetchPath,
        page_cache_bytes: Option<u64>,
        metrics: ShardMetrics,
    ) -> ZeroCopy {
        ZeroCopy {
            path,
            page_cache_bytes,
            metrics,
        }
    }

    /// Returns the path for each of the `owner_count` shards that serve one fetch.
    pub(in crate::server) fn disk_path(&self, owner_count: usize) -> DiskPath {
        let backlog_size_max = match self.path {
            FetchPath::Direct => return DiskPath::Direct,
            FetchPath::Sendfile | FetchPath::Splice => None,
            _ => self
                .page_cache_bytes
                .map(|bytes| bytes / owner_count as u64),
        };
        DiskPath::PageCache { backlog_size_max }
    }

    /// Sends `before`, then as much of `slice` as is still resident.
    pub(in crate::server) async fn send(
        &self,
        (writer, is_encrypted): (&mut Writer, bool),
        before: &[Bytes],
        slice: &mut FileSlice,
    ) -> Result<()> {
        let (call, counter) = match self.path {
            _ if is_encrypted => (SendCall::Sendfile, Counter::FetchedBytesCopied),
            FetchPath::Splice => (SendCall::Splice, Counter::FetchedBytesSplice),
            _ => (SendCall::Sendfile, Counter::FetchedBytesSendfile),
        };
        let size = slice.size();
        writer.send_file(before, slice, call).await?;
        self.metrics.count(counter, (size - slice.size()) as u64);
        Ok(())
    }
}
