//! A degraded broker rejects new batches before its leaders move, so that its followers get those
//! that it has acknowledged with `acks=1`.

use std::rc::Rc;
use std::time::Duration;

use ringlog_state::metadata::Degradation;

use super::health;
use super::node::ClusterNode;
use crate::shard::kernel::core::Core;

/// The time that the followers get.
const DRAIN_TIME: Duration = Duration::from_millis(100);

/// A slow link also delays the metadata. After this time, the broker sends its clients elsewhere
/// without knowing the new leaders. A new controller's entries may wait for a heartbeat of the
/// quorum, which comes every 200 ms.
const METADATA_WAIT_MAX: Duration = Duration::from_millis(500);

#[derive(Clone, Default)]
pub(super) enum Drain {
    #[default]
    Idle,
    Running(Degradation),
    /// The heartbeats ask the controller to move the leaders.
    Finished(Degradation),
    /// The controller has decided, and this node has yet to apply that.
    Ending(Degradation),
}

impl Drain {
    /// Returns the log directories whose leaders reject new batches.
    pub(super) fn scope(&self) -> Option<&Degradation> {
        match self {
            Drain::Idle => None,
            Drain::Running(it) | Drain::Finished(it) | Drain::Ending(it) => Some(it),
        }
    }
}

/// Takes the order in a heartbeat's response, which holds as of entry `index`.
pub(super) fn follow(
    core: &Rc<Core>,
    node: &Rc<ClusterNode>,
    order: Option<Degradation>,
    index: u64,
) {
    let (own, node) = (Rc::clone(core), Rc::clone(node));
    let enter = move |core: &Core, node: &ClusterNode, next: Drain| {
        node.health.drain.replace(next);
        health::review(core, node);
    };
    let current = node.health.drain.borrow().clone();
    match (current, order) {
        (Drain::Idle, Some(scope)) => {
            enter(core, &node, Drain::Running(scope.clone()));
            let draining = async move {
                own.reactor().sleep(DRAIN_TIME).await;
                enter(&own, &node, Drain::Finished(scope));
            };
            core.reactor().spawn(draining).detach();
        }
        (Drain::Finished(scope), None) => {
            enter(core, &node, Drain::Ending(scope));
            let ending = async move {
                let published = node.published(index);
                own.reactor().timeout(METADATA_WAIT_MAX, published).await;
                node.health.required_index.update(|it| it.max(index));
                enter(&own, &node, Drain::Idle);
            };
            core.reactor().spawn(ending).detach();
        }
        _ => {}
    }
}

/// Ends a drain for which the controller does not respond, so that an outage of the quorum does not
/// stop the partitions.
pub(super) fn give_up(core: &Core, node: &ClusterNode) {
    if matches!(*node.health.drain.borrow(), Drain::Finished(_)) {
        node.health.drain.take();
        health::review(core, node);
    }
}
