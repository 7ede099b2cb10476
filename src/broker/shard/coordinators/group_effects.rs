//! Carries out the work that a group coordinator leaves to its driver.

use std::rc::Rc;

use ringlog_protocol::StrBytes;
use ringlog_protocol::metrics::Counter;
use ringlog_state::coordinator::groups::{GroupCoordinator, GroupResponse};

use super::groups::GroupCoordinators;
use super::host::{Host, now};
use super::{pacer, share_calls};
use crate::shard::kernel::core::{Core, Shard};
use crate::shard::kernel::features::Feature;

/// Starts a task for each effect until the coordinator is unloaded.
pub(super) async fn run(shard: Shard, host: Rc<Host<GroupCoordinator>>) {
    let core = &shard.core;
    while let Some(effect) = host.next_effect(core).await {
        let host = Rc::clone(&host);
        let task = match effect {
            GroupResponse::ShareTask(task) => {
                core.reactor()
                    .spawn(share_calls::run_task(shard.clone(), host, task))
            }
            GroupResponse::AssignmentDue(due) => {
                core.reactor()
                    .spawn(assign(Rc::clone(core), host, due.group_id))
            }
            other => panic!("{other:?} is not an effect"),
        };
        task.detach();
    }
}

/// Computes a large group's target assignment on a worker thread.
async fn assign(core: Rc<Core>, host: Rc<Host<GroupCoordinator>>, group_id: StrBytes) {
    let _permit = GroupCoordinators::of(&core).assignor.acquire(1).await;
    // The joins that are queued now become part of this assignment.
    pacer::wait(&core).await;
    let (began, mut job) = (now(&core), None);
    host.step(&core, |runtime| {
        runtime.update(began, |it, output| {
            job = it.begin_assignment(began, &group_id, output)
        });
    });
    let Some(job) = job else {
        return;
    };
    let job = core.reactor().beside(move || job.run()).await;
    core.metrics().count_one(Counter::GroupAssignmentsOffloaded);
    pacer::wait(&core).await;
    let ended = now(&core);
    host.step(&core, |runtime| {
        runtime.update(ended, |it, output| {
            it.finish_assignment(ended, &group_id, job, output)
        });
    });
}
