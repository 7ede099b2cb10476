//! The log ends that a broker records at a clean shutdown.
//!
//! The record is valid only for the registration that wrote it. A backup that is restored after
//! the broker has run again has an older broker epoch, and a restored partition a shorter log.

use std::io::ErrorKind;
use std::path::PathBuf;

use ringlog_protocol::types::{Offset, TopicIdPartition};
use ringlog_state::metadata::MetadataImage;
use serde::{Deserialize, Serialize};

use crate::shard::kernel::core::{Core, Shard};
use crate::shard::kernel::replication::status::RecordedEnds;

const NAME: &str = ".ringlog-shutdown";
const SIZE_MAX: usize = 128 << 20;

#[derive(Serialize, Deserialize)]
struct Record {
    broker_epoch: i64,
    log_ends: Vec<(TopicIdPartition, Offset)>,
}

fn path(core: &Core) -> PathBuf {
    core.metadata_directory().path().join(NAME)
}

/// Loads the record if it belongs to the registration in `image`, which precedes this process's.
pub(super) async fn load(core: &Core, image: &MetadataImage) {
    let previous = image
        .broker(core.config().node_id)
        .map(|it| it.broker_epoch);
    let bytes = core.reactor().disk().read_file(&path(core), SIZE_MAX).await;
    match bytes.and_then(|bytes| Ok(serde_json::from_slice::<Record>(&bytes)?)) {
        Ok(record) if Some(record.broker_epoch) == previous => {
            let ends = RecordedEnds(record.log_ends.into_iter().collect());
            core.replace_recorded_ends(ends);
        }
        Ok(record) if Some(record.broker_epoch) < previous => logging::warn!(
            "the log directory may have been restored from a backup: this broker has registered \
             again since the shutdown that it records. Later records that no other replica has \
             are then lost. A rollback to release 0.2.0 also causes this warning, and loses nothing"
        ),
        Err(error) if error.kind() != ErrorKind::NotFound => {
            logging::warn!(%error, "cannot read {NAME}; elections treat the last stop as a crash");
        }
        _ => {}
    }
}

/// Removes the record after a new registration, so that an outdated one indicates a restore.
pub(super) async fn remove(core: &Core) {
    // A record that remains causes only a warning.
    let _ = core.reactor().disk().remove_file(&path(core)).await;
}

/// Writes the record after all logs have been flushed and closed. Unverified logs stay so.
pub(in crate::shard) async fn write(shard: &Shard) {
    let core = &shard.core;
    let broker_epoch = core.broker_epoch();
    if broker_epoch < 0 {
        return;
    }
    let previous = core.replace_recorded_ends(RecordedEnds::default());
    let log_ends = (shard.replica_states().await.into_iter())
        .filter(|it| it.was_in_sync || previous.accounts_for(it.partition, it.log_end_offset))
        .map(|it| (it.partition, it.log_end_offset))
        .collect();
    let record = Record {
        broker_epoch,
        log_ends,
    };
    let bytes = serde_json::to_vec(&record).expect("the record has no maps");
    let directory = core.metadata_directory();
    if let Err(error) = directory.disk().write_file(&path(core), bytes).await {
        logging::warn!(%error, "cannot write {NAME}; elections will treat this stop as a crash");
    }
}
