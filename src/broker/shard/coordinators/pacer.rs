//! Limits the work that a shard's coordinators do in one iteration of its reactor.
//!
//! Expensive steps charge their work. After a slice of it, the next such step waits until the
//! shard has served its I/O, and further ones queue after it.

use std::cell::Cell;
use std::rc::Rc;

use ringlog_io::Semaphore;
use ringlog_protocol::metrics::Counter;
use ringlog_state::coordinator::WORK_PER_SLICE;

use crate::shard::kernel::core::{Core, Shard};
use crate::shard::kernel::features::Feature;

/// A step with less work costs about as much as any other request, and is not charged.
const CHARGED_WORK_MIN: usize = 256;

/// One for each shard.
pub(in crate::shard) struct Pacer {
    /// The work since the last yield.
    work: Cell<usize>,
    /// Its waiters are bounded by the admitted requests, plus two for each coordinator.
    queue: Semaphore,
}

impl Pacer {
    pub(in crate::shard) fn new() -> Pacer {
        Pacer {
            work: Cell::new(0),
            queue: Semaphore::new(1),
        }
    }
}

impl Feature for Pacer {}

pub(super) fn charge(core: &Core, work: usize) {
    if work >= CHARGED_WORK_MIN {
        Pacer::of(core).work.update(|it| it.saturating_add(work));
    }
}

/// Returns whether [`wait`] would wait.
fn is_busy(core: &Core) -> bool {
    let Pacer { work, queue } = Pacer::of(core);
    work.get() >= WORK_PER_SLICE || queue.available() == 0 || queue.waiter_count() > 0
}

/// Waits until the caller may run one step, which it must do before it awaits anything else.
pub(super) async fn wait(core: &Core) {
    let pacer = Pacer::of(core);
    let _permit = pacer.queue.acquire(1).await;
    if pacer.work.get() >= WORK_PER_SLICE {
        core.metrics().count_one(Counter::CoordinatorYields);
        core.reactor().yield_now().await;
        pacer.work.set(0);
    }
}

/// Runs a step at once, unless it `may_queue` and the slice is used up.
pub(super) fn run(core: &Rc<Core>, may_queue: bool, step: impl FnOnce(&Rc<Core>) + 'static) {
    if !may_queue || !is_busy(core) {
        return step(core);
    }
    let waiting = Rc::clone(core);
    let queued = async move {
        wait(&waiting).await;
        step(&waiting);
    };
    core.reactor().spawn(queued).detach();
}

impl Shard {
    /// Waits for permission to decode or encode a coordinator's message, if it has many elements.
    pub(crate) async fn pace_coordinator_message(&self, element_count: usize) {
        if element_count < CHARGED_WORK_MIN || !is_busy(&self.core) {
            return charge(&self.core, element_count);
        }
        // A response's future is not polled while its client is slow to read earlier responses. If
        // it waited in the queue itself, it would block the queue.
        let core = Rc::clone(&self.core);
        let queued = async move {
            wait(&core).await;
            charge(&core, element_count);
        };
        self.core.reactor().spawn(queued).await;
    }
}
