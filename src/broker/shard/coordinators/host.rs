//! One coordinator on its shard: connects its runtime to the log, the clock and its callers.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use ringlog_io::Notify;
use ringlog_protocol::types::{KafkaErrorCode, Monotonic};
use ringlog_state::coordinator::{Failure, Now, Runtime, StateMachine, Token};
use ringlog_state::metadata::MetadataDelta;
use ringlog_state::partition::ProduceResult;

use super::pacer;
use crate::shard::kernel::calls::ReplyTo;
use crate::shard::kernel::core::Core;
use crate::shard::kernel::replicas::append::{Append, Completion, Origin};
use crate::shard::kernel::replicas::replica::Replica;

/// The pause before a batch is offered again to a disk that is full or has a backlog.
const APPEND_RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// State with more estimated memory is freed on a worker thread.
const INLINE_DROP_SIZE_MAX: usize = 1 << 20;

enum Phase<M: StateMachine> {
    Loading,
    Active(Box<Runtime<M>>),
    /// Final. The partition's next leadership gets a new host.
    Unloaded,
}

pub(in crate::shard) type Outcome<M> = Result<<M as StateMachine>::Response, Failure>;

/// A request without a response yet.
pub(in crate::shard) struct Caller<M: StateMachine> {
    pub(in crate::shard) to: ReplyTo<Outcome<M>>,
    /// It can wait for other clients, which a shutdown must not do.
    pub(in crate::shard) waits_for_clients: bool,
}

impl<M: StateMachine> Caller<M> {
    pub(super) fn new(to: ReplyTo<Outcome<M>>) -> Caller<M> {
        Caller {
            to,
            waits_for_clients: false,
        }
    }
}

pub(in crate::shard) struct Host<M: StateMachine> {
    pub(in crate::shard) replica: Rc<Replica>,
    phase: RefCell<Phase<M>>,
    /// Bounded by the requests that connections have admitted, plus one or two for each member.
    callers: RefCell<BTreeMap<Token, Caller<M>>>,
    next_token: Cell<Token>,
    has_batch: Notify,
    has_effect: Notify,
    /// When the timer task will wake.
    timer_at: Cell<Monotonic>,
    timer_moved: Notify,
}

pub(in crate::shard) fn now(core: &Core) -> Now {
    Now {
        monotonic: core.reactor().now(),
        wall: core.reactor().wall_clock(),
        may_expire: false,
    }
}

/// Like [`now`], but allows expiry unless deletion by time is paused.
fn checked_now(core: &Core) -> Now {
    match core.expiry_time() {
        Some(wall) => Now {
            monotonic: core.reactor().now(),
            wall,
            may_expire: true,
        },
        None => now(core),
    }
}

impl<M: StateMachine> Host<M> {
    /// A coordinator that is loading.
    pub(in crate::shard) fn new(replica: Rc<Replica>) -> Self {
        Host {
            replica,
            phase: RefCell::new(Phase::Loading),
            callers: RefCell::default(),
            next_token: Cell::new(0),
            has_batch: Notify::new(),
            has_effect: Notify::new(),
            timer_at: Cell::new(Monotonic::MAX),
            timer_moved: Notify::new(),
        }
    }

    pub(in crate::shard) fn is_unloaded(&self) -> bool {
        matches!(*self.phase.borrow(), Phase::Unloaded)
    }

    pub(in crate::shard) fn activate(self: &Rc<Self>, core: &Rc<Core>, runtime: Runtime<M>) {
        assert!(matches!(*self.phase.borrow(), Phase::Loading));
        *self.phase.borrow_mut() = Phase::Active(Box::new(runtime));
        let reactor = core.reactor();
        reactor
            .spawn(Rc::clone(self).append_batches(Rc::clone(core)))
            .detach();
        reactor
            .spawn(Rc::clone(self).run_timers(Rc::clone(core)))
            .detach();
    }

    /// Drops the state and fails all waiting requests.
    pub(in crate::shard) fn unload(&self, core: &Core) {
        if let Phase::Active(runtime) = self.phase.replace(Phase::Unloaded)
            && runtime.machine().memory_size() > INLINE_DROP_SIZE_MAX
        {
            let (reactor, machine) = (core.reactor().clone(), runtime.into_machine());
            let dropping = async move { reactor.beside(move || drop(machine)).await };
            core.reactor().spawn(dropping).detach();
        }
        self.reject_callers(core, |_| true);
        self.has_batch.notify_all();
        self.has_effect.notify_all();
        self.timer_moved.notify_all();
    }

    /// Responds NOT_COORDINATOR to some callers. Their later responses are dropped.
    pub(in crate::shard) fn reject_callers(
        &self,
        core: &Core,
        is_rejected: impl Fn(&Caller<M>) -> bool,
    ) {
        let mut callers = self.callers.borrow_mut();
        for (_, caller) in callers.extract_if(.., |_, caller| is_rejected(caller)) {
            core.send_reply(caller.to, Err(KafkaErrorCode::NOT_COORDINATOR.into()));
        }
    }

    pub(in crate::shard) fn handle(&self, core: &Core, caller: Caller<M>, request: M::Request) {
        let error = match *self.phase.borrow() {
            _ if core.redirects_clients(&self.replica.partition()) => {
                Some(KafkaErrorCode::NOT_COORDINATOR)
            }
            Phase::Loading => Some(KafkaErrorCode::COORDINATOR_LOAD_IN_PROGRESS),
            Phase::Unloaded => Some(KafkaErrorCode::NOT_COORDINATOR),
            Phase::Active(_) => None,
        };
        if let Some(error) = error {
            return core.send_reply(caller.to, Err(error.into()));
        }
        let token = self.next_token.replace(self.next_token.get() + 1);
        self.callers.borrow_mut().insert(token, caller);
        self.step(core, |runtime| runtime.handle(now(core), token, request));
    }

    pub(in crate::shard) fn on_metadata(&self, core: &Core, delta: &MetadataDelta) {
        self.step(core, |runtime| {
            runtime.on_metadata(now(core), core.image(), delta)
        });
    }

    /// Waits for the state machine's next effect. Returns `None` unless the host is active.
    pub(in crate::shard) async fn next_effect(&self, core: &Core) -> Option<M::Response> {
        loop {
            if let Some(effect) = self.step(core, Runtime::next_effect)? {
                return Some(effect);
            }
            self.has_effect.notified().await;
        }
    }

    /// Applies new settings to the state machine, if it is loaded.
    pub(in crate::shard) fn configure(&self, configure: impl FnOnce(&mut M)) {
        if let Phase::Active(runtime) = &mut *self.phase.borrow_mut() {
            runtime.configure(configure);
            self.timer_moved.notify_all();
        }
    }

    /// Reads the state machine, if it is loaded.
    pub(in crate::shard) fn inspect<T>(&self, read: impl FnOnce(&M) -> T) -> Option<T> {
        match &*self.phase.borrow() {
            Phase::Active(runtime) => Some(read(runtime.machine())),
            Phase::Loading | Phase::Unloaded => None,
        }
    }

    /// Steps the runtime if it is loaded, then sends its responses and wakes the tasks it needs.
    pub(in crate::shard) fn step<T>(
        &self,
        core: &Core,
        step: impl FnOnce(&mut Runtime<M>) -> T,
    ) -> Option<T> {
        let Phase::Active(runtime) = &mut *self.phase.borrow_mut() else {
            return None;
        };
        let result = step(runtime);
        pacer::charge(core, runtime.take_work());
        if core.reactor().is_simulated() {
            runtime.check_invariants();
        }
        while let Some((token, outcome)) = runtime.next_response() {
            if let Some(caller) = self.callers.borrow_mut().remove(&token) {
                core.send_reply(caller.to, outcome);
            }
        }
        if runtime.has_batch() {
            self.has_batch.notify_all();
        }
        if runtime.has_effect() {
            self.has_effect.notify_all();
        }
        if runtime.next_deadline() < self.timer_at.get() {
            self.timer_moved.notify_all();
        }
        Some(result)
    }

    /// Runs after the other tasks that are ready, so the requests of one iteration share a batch.
    async fn append_batches(self: Rc<Self>, core: Rc<Core>) {
        while let Some(next) = self.step(&core, Runtime::next_batch) {
            let Some((number, batch)) = next else {
                self.has_batch.notified().await;
                continue;
            };
            let append = Append {
                batch: (&batch).into(),
                origin: Origin::Coordinator,
                completion: self.clone(),
                slot: number,
            };
            match core.append(&self.replica, append) {
                Ok(()) => drop(self.step(&core, Runtime::batch_appended)),
                Err(_) => core.reactor().sleep(APPEND_RETRY_INTERVAL).await,
            }
        }
    }

    async fn run_timers(self: Rc<Self>, core: Rc<Core>) {
        let fire = |runtime: &mut Runtime<M>| {
            runtime.on_timer(checked_now(&core));
            runtime.next_deadline()
        };
        while let Some(deadline) = self.step(&core, fire) {
            self.timer_at.set(deadline);
            let pause = deadline.since(core.reactor().now());
            core.reactor()
                .timeout(pause, self.timer_moved.notified())
                .await;
            pacer::wait(&core).await;
        }
    }
}

impl<M: StateMachine> Completion for Host<M> {
    fn complete(&self, core: &Core, number: usize, outcome: ProduceResult) {
        if !outcome.error.is_error() {
            self.step(core, |runtime| runtime.batch_committed(number));
        } else if !self.is_unloaded() {
            let (partition, error) = (self.replica.log().partition(), outcome.error);
            if !self.replica.log().is_closed() {
                logging::error!(%partition, %error, "unloading the coordinator after an error");
            }
            self.unload(core);
        }
    }
}
