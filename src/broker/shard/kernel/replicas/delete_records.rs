//! DeleteRecords durably advances the log start offset. The next round of retention removes the
//! segments below it.

use std::future::Future;
use std::rc::Rc;
use std::time::Duration;

use ringlog_protocol::types::{KafkaErrorCode, Offset};

use super::replica::Replica;
use crate::shard::kernel::broken_guarantee::BrokenGuarantee;
use crate::shard::kernel::calls::ReplyTo;
use crate::shard::kernel::core::{Core, Shard};
use crate::shard::kernel::error::ShardError;
use crate::shard::kernel::items::DeleteRecordsItem;

/// Kafka's default `request.timeout.ms`.
pub(in crate::shard) const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);

const FOLLOWER_POLL_INTERVAL: Duration = Duration::from_millis(20);

impl Shard {
    /// Deletes the records before an offset of each partition. Yields the durable log start offsets
    /// in order, or `None` if the broker stops. In-sync followers have `timeout` to delete too.
    pub(crate) fn delete_records(
        &self,
        items: Vec<DeleteRecordsItem>,
        timeout: Duration,
    ) -> impl Future<Output = Option<Vec<Result<Offset, KafkaErrorCode>>>> + use<> {
        self.core.ask_owners(
            items.into_iter().map(|item| (item, timeout)).collect(),
            |(item, _)| item.partition,
            start,
        )
    }
}

pub(in crate::shard) fn start(
    core: &Rc<Core>,
    to: ReplyTo<Vec<Result<Offset, KafkaErrorCode>>>,
    items: Vec<(DeleteRecordsItem, Duration)>,
) {
    let partitions = items.iter().map(|it| it.0.partition);
    let delay = core.move_delays().begin_request(partitions);
    let deleting: Vec<_> = items
        .into_iter()
        .map(|(item, timeout)| {
            let core = Rc::clone(core);
            let deleting = Rc::clone(&core);
            core.reactor
                .spawn(async move { delete(&deleting, &item, timeout).await })
        })
        .collect();
    let answering = Rc::clone(core);
    let finish = async move {
        let _delay = delay;
        let mut starts = Vec::with_capacity(deleting.len());
        for one in deleting {
            starts.push(one.await);
        }
        answering.send_reply(to, starts);
    };
    core.reactor.spawn(finish).detach();
}

async fn delete(
    core: &Rc<Core>,
    item: &DeleteRecordsItem,
    timeout: Duration,
) -> Result<Offset, KafkaErrorCode> {
    let replica = core.serving(&item.partition)?;
    let before = {
        let config = core.topic_config(item.partition.topic_id);
        let is_deletable = config.is_some_and(|it| {
            let is_only_compacted = it.cleanup_policy.compact && !it.cleanup_policy.delete;
            !is_only_compacted && !it.is_reserved
        });
        replica
            .leader()
            .check_delete_records(item.before_offset, is_deletable)?
    };
    if core.breaks(BrokenGuarantee::KeepsDeletedRecords) {
        return Ok(before);
    }
    if core.breaks(BrokenGuarantee::EndsByItself) {
        core.fail(ShardError::Metadata("injected failure".to_owned()));
    }
    let began = core.reactor.now();
    raise_start(core, &replica, before, timeout).await?;
    let timeout = timeout.saturating_sub(core.reactor.now().since(began));
    let start = replica.readable_start().unwrap_or(before);
    if core.is_cluster() {
        wait_for_followers(core, &replica, start, timeout).await?;
    }
    Ok(start)
}

/// Raises a leader's log start offset durably. The object store has `timeout` for its part.
pub(in crate::shard) async fn raise_start(
    core: &Rc<Core>,
    replica: &Rc<Replica>,
    start: Offset,
    timeout: Duration,
) -> Result<(), KafkaErrorCode> {
    if replica.has_history() {
        replica
            .history()
            .delete_before(core, replica, start, timeout)
            .await?;
    }
    let log = replica.log();
    log.raise_log_start(start).await.map_err(|error| {
        logging::warn!(partition = %log.partition(), %error, "failed to delete records");
        error.kafka_code()
    })?;
    replica.log_start_moved(core);
    Ok(())
}

/// Waits until no clean election can bring the records below `start` back.
async fn wait_for_followers(
    core: &Core,
    replica: &Replica,
    start: Offset,
    timeout: Duration,
) -> Result<(), KafkaErrorCode> {
    let deadline = core.reactor.now() + timeout;
    loop {
        replica.leader().check_leadership(-1)?;
        if replica.leader().have_followers_deleted(start) {
            return Ok(());
        }
        if core.reactor.now() >= deadline {
            return Err(KafkaErrorCode::REQUEST_TIMED_OUT);
        }
        core.reactor.sleep(FOLLOWER_POLL_INTERVAL).await;
    }
}
