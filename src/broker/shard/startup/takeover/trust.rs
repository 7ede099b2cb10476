//! A failed flush is final during an import too (durability rule 10). The disk's contents are
//! unknown until the machine reboots, and another attempt would trust what it reads.

use std::path::Path;

use ringlog_io::Reactor;
use ringlog_storage::log::{check_failed_flush, record_failed_flush};

use super::TakeOverError;
use super::steps::{ASIDE, KAFKAS_METADATA_LOG, METADATA_LOG};

/// Checks that no earlier attempt has left a failed-flush marker, in the directory or in the
/// metadata log that it built inside Kafka's.
pub(super) async fn check(reactor: &Reactor, path: &Path) -> Result<(), TakeOverError> {
    let disk = reactor.disk();
    let facts = disk.facts(path).await;
    let facts = facts.map_err(|error| TakeOverError::io(path, error))?;
    for place in [
        path.to_owned(),
        path.join(METADATA_LOG).join(ASIDE),
        path.join(KAFKAS_METADATA_LOG).join(ASIDE),
    ] {
        check_failed_flush(&disk, &place, &facts).await?;
    }
    Ok(())
}

/// Writes a marker if a flush has failed.
pub(super) async fn note(reactor: &Reactor, path: &Path, outcome: &Result<(), TakeOverError>) {
    let Err(TakeOverError::Flush(_)) = outcome else {
        return;
    };
    let disk = reactor.disk();
    if let Ok(facts) = disk.facts(path).await {
        record_failed_flush(&disk, path, &facts).await;
    }
}
