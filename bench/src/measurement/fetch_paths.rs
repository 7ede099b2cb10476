//! Which fetch paths of the embedded broker served a read.

use std::fmt::{self, Display, Formatter};

use ringlog_protocol::metrics::{Counter, Snapshot};

/// Bytes of batches by path.
#[derive(Clone, Copy, Debug, Default, PartialEq, serde::Serialize)]
pub(crate) struct FetchPathBytes {
    memory: u64,
    sendfile: u64,
    splice: u64,
    direct: u64,
    remote: u64,
}

impl FetchPathBytes {
    /// `served` is the difference of two snapshots.
    pub(crate) fn of(served: &Snapshot) -> FetchPathBytes {
        FetchPathBytes {
            memory: served.counter(Counter::FetchedBytesMemory),
            sendfile: served.counter(Counter::FetchedBytesSendfile),
            splice: served.counter(Counter::FetchedBytesSplice),
            direct: served.counter(Counter::FetchedBytesDirect),
            remote: served.counter(Counter::FetchedBytesRemote),
        }
    }
}

impl Display for FetchPathBytes {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let [memory, sendfile, splice, direct] =
            [self.memory, self.sendfile, self.splice, self.direct].map(|bytes| bytes as f64 / 1e6);
        write!(
            f,
            "{memory:.1} MB memory, {sendfile:.1} MB sendfile, {splice:.1} MB splice, \
             {direct:.1} MB direct"
        )?;
        if self.remote > 0 {
            write!(f, ", {:.1} MB remote", self.remote as f64 / 1e6)?;
        }
        Ok(())
    }
}
