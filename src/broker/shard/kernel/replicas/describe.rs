//! Describes the sizes and producers of logs for admin requests.

use std::collections::BTreeSet;
use std::future::Future;
use std::rc::Rc;
use std::sync::Arc;

use ringlog_log_state::ProducerEntry;
use ringlog_protocol::RemoteLog;
use ringlog_protocol::types::{KafkaErrorCode, Offset, TopicIdPartition, TopicPartition};

use crate::shard::kernel::calls::ReplyTo;
use crate::shard::kernel::core::{Core, Shard};
use crate::shard::kernel::directories::LogDirState;

/// A log and its size.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct LogSize {
    pub(crate) partition: TopicPartition,
    /// The index of the log's directory in `log.dirs`.
    pub(crate) directory: usize,
    /// The size of the records, in bytes.
    pub(crate) size: u64,
    /// How far the log end offset lags the high watermark; 0 for a leader.
    pub(crate) offset_lag: Offset,
    /// Set for a replica of a tiered topic.
    pub(crate) remote: Option<RemoteLog>,
}

/// A log directory and its logs.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct DescribedLogDir {
    pub(crate) state: LogDirState,
    pub(crate) logs: Vec<LogSize>,
}

/// A partition's producers, or the reason why it is not served.
pub(in crate::shard) type Producers = Result<Vec<ProducerEntry>, KafkaErrorCode>;

impl Shard {
    /// Describes the log directories in the order of `log.dirs`, with the local logs of the `asked`
    /// partitions, or all logs for `None`. Yields `None` if the broker stops.
    pub(crate) fn describe_log_dirs(
        &self,
        asked: Option<BTreeSet<TopicIdPartition>>,
    ) -> impl Future<Output = Option<Vec<DescribedLogDir>>> + use<> {
        let asked = asked.map(Arc::new);
        let replies = self.core.shard_ids().map(|shard| {
            let asked = asked.clone();
            self.core
                .ask_between_moves(shard, move |core, to| log_sizes(core, to, asked.as_deref()))
        });
        let replies: Vec<_> = replies.collect();
        let shard = self.clone();
        async move {
            let states = shard.log_dirs().await.into_iter();
            let described = states.map(|state| DescribedLogDir {
                state,
                logs: Vec::new(),
            });
            let mut described: Vec<_> = described.collect();
            for reply in replies {
                for log in reply.await? {
                    described[log.directory].logs.push(log);
                }
            }
            Some(described)
        }
    }

    /// Yields the producers of each partition, in order, or `None` if the broker stops.
    pub(crate) fn describe_producers(
        &self,
        partitions: Vec<TopicIdPartition>,
    ) -> impl Future<Output = Option<Vec<Result<Vec<ProducerEntry>, KafkaErrorCode>>>> + use<> {
        self.core.ask_owners(partitions, |it| *it, producers)
    }
}

pub(in crate::shard) fn log_sizes(
    core: &Rc<Core>,
    to: ReplyTo<Vec<LogSize>>,
    asked: Option<&BTreeSet<TopicIdPartition>>,
) {
    let directories = core.opened_directories();
    let mut sizes = Vec::new();
    for replica in core.replicas.open.borrow().values() {
        let log = replica.log();
        if asked.is_some_and(|asked| !asked.contains(&replica.partition())) {
            continue;
        }
        let mut opened = directories.iter();
        let found = opened.find(|(_, directory)| directory.path() == log.directory());
        let (directory, _) = found.expect("a log is in a directory that was opened");
        let high_watermark = replica.leader_high_watermark();
        let settings = core.topic_config(replica.partition().topic_id);
        let remote = settings.is_some_and(|it| it.has_history()).then(|| {
            let mut remote = RemoteLog::default();
            remote.size = replica.remote_size();
            remote
        });
        sizes.push(LogSize {
            partition: log.partition().clone(),
            directory: *directory,
            size: log.size_in_bytes(),
            offset_lag: (high_watermark - log.state().log_end_offset).max(0),
            remote,
        });
    }
    core.send_reply(to, sizes);
}

pub(in crate::shard) fn producers(
    core: &Rc<Core>,
    to: ReplyTo<Vec<Producers>>,
    partitions: Vec<TopicIdPartition>,
) {
    let described = partitions.iter().map(|partition| -> Producers {
        let replica = core.serving(partition)?;
        let state = replica.log().state();
        Ok(state.producers.iter().cloned().collect())
    });
    let described = described.collect();
    core.send_reply(to, described);
}
