//! Moves replicas between this broker's log directories (KIP-113): requests and progress.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::Future;
use std::rc::Rc;
use std::time::Duration;

use ringlog_controller::DirectoryMove;
use ringlog_io::{Notify, Semaphore};
use ringlog_protocol::metrics::Work;
use ringlog_protocol::types::{DirectoryId, KafkaErrorCode, TopicIdPartition};
use ringlog_storage::log::{FutureLog, Log, LogDirectory};

use super::describe::LogSize;
use super::mover;
use crate::shard::kernel::calls::ReplyTo;
use crate::shard::kernel::core::{Core, Shard};

/// Moves of one shard that copy at the same time. The others wait with an empty copy.
const COPYING_COUNT_MAX: usize = 4;

/// How long a request waits for a move to start, or for the one that it replaces to end.
const REQUEST_WAIT_MAX: Duration = Duration::from_secs(20);

pub(crate) struct MoveRequest {
    partition: TopicIdPartition,
    /// The position in `log.dirs` of the directory that it should be in.
    index: usize,
    /// The balancer's request never replaces a running move.
    is_automatic: bool,
    /// It only cancels the balancer's move, if that is running.
    is_cancellation: bool,
}

impl Core {
    /// Waits while a move has closed the partition's replica, and returns whether one had.
    pub(in crate::shard) async fn await_switch(&self, partition: TopicIdPartition) -> bool {
        let job = self
            .replicas
            .moves
            .running
            .borrow()
            .get(&partition)
            .cloned();
        let Some(job) = job.filter(|_| self.replica(&partition).is_none()) else {
            return false;
        };
        let ended = job.wait_until(|it| it.has_ended.get());
        self.reactor.timeout(REQUEST_WAIT_MAX, ended).await;
        true
    }
}

/// The moves of one shard.
pub(super) struct Moves {
    pub(super) running: RefCell<BTreeMap<TopicIdPartition, Rc<Move>>>,
    pub(super) copying: Semaphore,
}

impl Default for Moves {
    fn default() -> Moves {
        Moves {
            running: RefCell::default(),
            copying: Semaphore::new(COPYING_COUNT_MAX),
        }
    }
}

pub(super) struct Move {
    pub(super) partition: TopicIdPartition,
    pub(super) target_id: DirectoryId,
    pub(super) target: LogDirectory,
    /// It is the balancer's, and no operator has asked for it too.
    pub(super) is_automatic: Cell<bool>,
    /// Present once the copy exists.
    pub(super) future: RefCell<Option<Rc<FutureLog>>>,
    /// It has no effect once the switch has begun.
    pub(super) is_cancelled: Cell<bool>,
    pub(super) has_ended: Cell<bool>,
    /// Notified when one of the last three fields changes.
    pub(super) changed: Notify,
}

impl Move {
    async fn cancel(&self) {
        self.is_cancelled.set(true);
        self.changed.notify_all();
        self.wait_until(|it| it.has_ended.get()).await;
    }

    pub(super) async fn wait_until(&self, condition: impl Fn(&Move) -> bool) {
        while !condition(self) {
            self.changed.notified().await;
        }
    }
}

/// A running move, as DescribeLogDirs shows it.
pub(crate) struct MoveProgress {
    pub(crate) source: LogSize,
    /// Its lag is the number of offsets that are still to be copied.
    pub(crate) future: LogSize,
    is_automatic: bool,
}

impl Shard {
    /// Starts a move for each partition, or cancels its move if it is in that directory already.
    /// Returns a result for each when the moves have started, or `None` when the broker stops.
    pub(crate) fn alter_replica_log_dirs(
        &self,
        items: Vec<(TopicIdPartition, usize)>,
    ) -> impl Future<Output = Option<Vec<KafkaErrorCode>>> + use<> {
        let request = |(partition, index)| MoveRequest {
            partition,
            index,
            is_automatic: false,
            is_cancellation: false,
        };
        self.core
            .request_moves(items.into_iter().map(request).collect())
    }

    /// Returns the moves of all shards. `None` when the broker stops.
    pub(crate) async fn moves(&self) -> Option<Vec<(TopicIdPartition, MoveProgress)>> {
        self.core.moves().await
    }
}

impl Core {
    /// Starts or cancels the balancer's moves, except for replicas that have moved since its plan.
    pub(in crate::shard) async fn start_directory_moves(
        self: &Rc<Core>,
        moves: Vec<DirectoryMove>,
    ) {
        let (image, ids) = (self.image(), self.online_directory_ids());
        let requests = moves.iter().filter_map(|it| {
            let current = image.partition(it.of)?.directory_of(self.config.node_id);
            let index = ids.iter().position(|id| *id == Some(it.to))?;
            (current == it.from).then_some(MoveRequest {
                partition: it.of,
                index,
                is_automatic: true,
                is_cancellation: it.from == it.to,
            })
        });
        // The balancer plans a failed move again after a window.
        self.request_moves(requests.collect()).await;
    }

    /// Returns the moves of all shards for a load report. `None` when the broker stops.
    pub(in crate::shard) async fn directory_moves(self: &Rc<Core>) -> Option<Vec<DirectoryMove>> {
        let ids = self.online_directory_ids();
        let moves = self.moves().await?.into_iter().filter_map(|(of, it)| {
            Some(DirectoryMove {
                of,
                from: ids[it.source.directory]?,
                to: ids[it.future.directory]?,
                total_bytes: it.source.size,
                copied_bytes: it.future.size,
                is_automatic: it.is_automatic,
            })
        });
        Some(moves.collect())
    }

    /// Returns an entry for each of `log.dirs`.
    fn online_directory_ids(&self) -> Vec<Option<DirectoryId>> {
        let (online, paths) = (self.online_directories(), self.config.log_dirs.iter());
        let ids = paths.map(|path| Some(online.iter().find(|(_, it)| it.path() == path)?.0));
        ids.collect()
    }

    fn request_moves(
        self: &Rc<Core>,
        items: Vec<MoveRequest>,
    ) -> impl Future<Output = Option<Vec<KafkaErrorCode>>> + use<> {
        self.ask_owners(items, |item| item.partition, start)
    }

    async fn moves(self: &Rc<Core>) -> Option<Vec<(TopicIdPartition, MoveProgress)>> {
        let ask = |shard| self.ask(shard, |core, to| describe(core, to));
        let mut moves = Vec::new();
        for reply in self.shard_ids().map(ask).collect::<Vec<_>>() {
            moves.extend(reply.await?);
        }
        Some(moves)
    }
}

pub(in crate::shard) fn start(
    core: &Rc<Core>,
    to: ReplyTo<Vec<KafkaErrorCode>>,
    items: Vec<MoveRequest>,
) {
    let partitions = items.iter().map(|it| it.partition);
    let delay = core.move_delays().begin_request(partitions);
    let spawn = |item| {
        let own = Rc::clone(core);
        core.reactor.spawn(async move {
            let altered = own.reactor.timeout(REQUEST_WAIT_MAX, alter(&own, item));
            altered
                .await
                .unwrap_or(Err(KafkaErrorCode::REQUEST_TIMED_OUT))
        })
    };
    let altering: Vec<_> = items.into_iter().map(spawn).collect();
    let answering = Rc::clone(core);
    let finish = async move {
        let _delay = delay;
        let mut results = Vec::with_capacity(altering.len());
        for altered in altering {
            results.push(altered.await.err().unwrap_or(KafkaErrorCode::NONE));
        }
        answering.send_reply(to, results);
    };
    core.reactor.spawn(finish).detach();
}

async fn alter(core: &Rc<Core>, request: MoveRequest) -> Result<(), KafkaErrorCode> {
    let partition = request.partition;
    let path = core.config.log_dirs.get(request.index);
    let mut online = core.online_directories().into_iter();
    let found = online.find(|(_, it)| path.is_some_and(|path| it.path() == path));
    let (target_id, target) = found.ok_or(KafkaErrorCode::KAFKA_STORAGE_ERROR)?;
    let moves = &core.replicas.moves;
    let started = loop {
        let running = moves.running.borrow().get(&partition).cloned();
        match running {
            Some(own) if request.is_cancellation && own.is_automatic.get() => {
                own.cancel().await;
                return Ok(());
            }
            None if request.is_cancellation => return Ok(()),
            Some(_) if request.is_automatic => return Ok(()),
            Some(same) if same.target_id == target_id && !same.is_cancelled.get() => {
                same.is_automatic.set(false);
                break same;
            }
            Some(other) => {
                other.cancel().await;
                continue;
            }
            None => {}
        }
        let replica = core.serving(&partition).map_err(|error| match error {
            // Kafka's reassignment tool repeats the request until the replica has been created.
            KafkaErrorCode::NOT_LEADER_OR_FOLLOWER => KafkaErrorCode::REPLICA_NOT_AVAILABLE,
            error => error,
        })?;
        if replica.log().directory() == target.path() {
            return Ok(());
        }
        if replica.log().has_failed() {
            return Err(KafkaErrorCode::KAFKA_STORAGE_ERROR);
        }
        let started = Rc::new(Move {
            partition,
            target_id,
            target,
            is_automatic: Cell::new(request.is_automatic),
            future: RefCell::default(),
            is_cancelled: Cell::new(false),
            has_ended: Cell::new(false),
            changed: Notify::new(),
        });
        let mut running = moves.running.borrow_mut();
        running.insert(partition, Rc::clone(&started));
        let moving = mover::run(Rc::clone(core), Rc::clone(&started), replica.log().clone());
        let moving = core.working(Work::DirectoryMoves, moving);
        core.reactor.spawn_background(moving).detach();
        break started;
    };
    let has_copy = |it: &Move| it.future.borrow().is_some();
    started
        .wait_until(|it| has_copy(it) || it.has_ended.get())
        .await;
    if has_copy(&started) {
        Ok(())
    } else {
        Err(KafkaErrorCode::KAFKA_STORAGE_ERROR)
    }
}

pub(in crate::shard) fn describe(core: &Core, to: ReplyTo<Vec<(TopicIdPartition, MoveProgress)>>) {
    let size = |log: &Log, offset_lag| {
        let mut paths = core.config.log_dirs.iter();
        Some(LogSize {
            partition: log.partition().clone(),
            directory: paths.position(|path| path == log.directory())?,
            size: log.size_in_bytes(),
            offset_lag,
            remote: None,
        })
    };
    let describe = |it: &Rc<Move>| {
        let future = it.future.borrow().clone()?;
        let progress = MoveProgress {
            source: size(future.source(), 0)?,
            future: size(future.copy(), future.offset_lag())?,
            is_automatic: it.is_automatic.get(),
        };
        Some((it.partition, progress))
    };
    let running = core.replicas.moves.running.borrow().clone();
    core.send_reply(to, running.values().filter_map(describe).collect());
}
