//! Opens the logs of all shards.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use ringlog_protocol::types::TopicIdPartition;
use ringlog_state::metadata::MetadataImage;

use super::journals;
use crate::shard::kernel::core::Core;
use crate::shard::kernel::error::ShardError;
use crate::shard::kernel::metadata::image::OpenedLogs;
use crate::shard::kernel::replicas::cleaner;

pub(in crate::shard) async fn open_on_all_shards(
    core: &Rc<Core>,
    image: Arc<MetadataImage>,
    missing: Arc<BTreeSet<TopicIdPartition>>,
    broker_epoch: Option<i64>,
) -> Result<OpenedLogs, ShardError> {
    journals::allow(core).await?;
    // A node that is only a controller has not registered.
    if broker_epoch.is_none_or(|it| it >= 0) {
        core.seal_created_replicas(&image).await;
    }
    let mut all = OpenedLogs::default();
    let open = async move |core| open_logs(&core, image, missing, broker_epoch).await;
    for reply in core.ask_all(open) {
        all.merge(reply.await.ok_or(ShardError::Stopped)??);
    }
    journals::start_on_all_shards(core).await?;
    Ok(all)
}

/// Opens this shard's logs, and starts its background work.
async fn open_logs(
    core: &Rc<Core>,
    image: Arc<MetadataImage>,
    missing: Arc<BTreeSet<TopicIdPartition>>,
    broker_epoch: Option<i64>,
) -> Result<OpenedLogs, ShardError> {
    core.set_missing(missing);
    if let Some(broker_epoch) = broker_epoch {
        core.join_cluster(broker_epoch);
    }
    let opened = core.open_logs(image).await;
    cleaner::start(core);
    if core.is_cluster() {
        core.start_replication();
    }
    opened
}
