//! The membership task: the part that both group protocols share.

use std::rc::Rc;
use std::time::Duration;

use futures_lite::future::or;

use super::classic::Classic;
use super::consumer_group::ConsumerGroup;
use super::error::ConsumerError;
use super::options::GroupProtocol;
use super::state::{Shared, State, TaskState};
use super::topics;
use crate::coordinator::{Coordinator, GroupRequest};

/// The longest wait to leave a group. If it passes, the session expires instead.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// One of the two group protocols.
pub(super) trait Protocol {
    /// Joins the group and follows its rebalances. May be dropped at any point.
    async fn participate(&mut self, coordinator: &Coordinator) -> Exit;

    /// Notifies the coordinator that this member is leaving.
    async fn leave(&mut self, coordinator: &Coordinator) -> Result<(), ConsumerError>;
}

/// Why a membership ended.
pub(super) enum Exit {
    /// The consumer unsubscribed or was dropped.
    Stopped,
    /// The application exceeded `max.poll.interval.ms`.
    Idle,
    /// The coordinator no longer accepts this member or its epoch.
    Fenced,
    /// Joining again would fail in the same way.
    Failed(ConsumerError),
}

/// Starts the task if the consumer is subscribed and the task is not running.
pub(super) fn start(shared: &Rc<Shared>) {
    let mut state = shared.state.borrow_mut();
    if state.task != TaskState::Idle || state.subscription.is_none() || state.failure.is_some() {
        return;
    }
    state.task = TaskState::Running;
    drop(state);
    let own = Rc::clone(shared);
    let task = async move {
        match own.options.group_protocol {
            GroupProtocol::Classic => run(&own, Classic::new(&own)).await,
            GroupProtocol::Consumer => run(&own, ConsumerGroup::new(&own)).await,
        }
        own.update(|state| (state.task, state.member) = (TaskState::Idle, None));
    };
    shared.reactor.spawn(task).detach();
}

/// Makes the task leave the group and end.
pub(super) fn stop(shared: &Shared) {
    shared.update(|state| {
        if state.task == TaskState::Running {
            state.task = TaskState::Stopping;
        }
    });
}

async fn run(shared: &Shared, mut protocol: impl Protocol) {
    let group_id = shared.options.group_id.as_deref().unwrap_or_default();
    loop {
        let stopped = async {
            let is_stopping = |state: &State| state.task == TaskState::Stopping;
            shared.wait_until(is_stopping).await;
            Exit::Stopped
        };
        let participating = async {
            // After a loss, the application must drop its partitions before it gets new ones.
            shared.wait_until(State::is_settled).await;
            // Dropping this closes its connection, which a JoinGroup request may be blocking.
            let coordinator = Coordinator::new(&shared.client, group_id);
            let member = or(poll_timeout(shared), protocol.participate(&coordinator));
            or(topics::follow_subscription(shared), member).await
        };
        match or(stopped, participating).await {
            Exit::Stopped => {
                shared.wait_until(|state| state.commits.is_idle()).await;
                return leave(shared, &mut protocol).await;
            }
            Exit::Idle => {
                logging::warn!(
                    "leaving group `{}`: the time between polls exceeded max.poll.interval.ms",
                    group_id.escape_debug()
                );
                shared.update(lose_assignment);
                leave(shared, &mut protocol).await;
            }
            Exit::Fenced => {
                shared.update(lose_assignment);
                let pause = shared.client.retry_backoff().next(&shared.reactor);
                shared.reactor.sleep(pause).await;
            }
            Exit::Failed(error) => {
                shared.update(lose_assignment);
                leave(shared, &mut protocol).await;
                return shared.update(|state| state.failure = Some(error));
            }
        }
    }
}

fn lose_assignment(state: &mut State) {
    state.member = None;
    state.proposal = None;
    state.is_lost = true;
}

async fn leave(shared: &Shared, protocol: &mut impl Protocol) {
    let leaving = async { protocol.leave(shared.coordinator()?).await };
    if let Some(Err(error)) = shared.reactor.timeout(LEAVE_TIMEOUT, leaving).await {
        logging::debug!("cannot leave the group: {error}");
    }
}

/// Waits until the application has been outside `poll` for `max.poll.interval.ms`.
async fn poll_timeout(shared: &Shared) -> Exit {
    loop {
        let idle_time = match &*shared.state.borrow() {
            state if state.is_polling => Duration::ZERO,
            state => shared.reactor.now() - state.last_poll,
        };
        let remaining = shared.options.max_poll_interval.saturating_sub(idle_time);
        if remaining.is_zero() {
            return Exit::Idle;
        }
        shared.reactor.sleep(remaining).await;
    }
}

/// Sends a heartbeat once, and abandons a connection that does not respond within `timeout`.
/// Returns `None` if the heartbeat should be repeated.
pub(super) async fn send_heartbeat<R: GroupRequest>(
    shared: &Shared,
    coordinator: &Coordinator,
    timeout: Duration,
    build: impl FnOnce(i16) -> R,
) -> Option<Result<R::Response, ConsumerError>> {
    shared.state.borrow_mut().needs_heartbeat = false;
    // The connection's own timer may still be set to the much later deadline of a JoinGroup.
    let call = coordinator.call_once(timeout, build);
    match shared.reactor.timeout(timeout, call).await {
        Some(Err(error)) if error.is_retriable() => None,
        Some(result) => Some(result.map_err(ConsumerError::from)),
        None => {
            coordinator.forget();
            None
        }
    }
}
