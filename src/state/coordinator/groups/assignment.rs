//! Decides when and where a target assignment is computed (KIP-1263).
//!
//! A small assignment is computed within the heartbeat that needs it. A large one waits for the
//! group's assignment interval, and the group then emits [`AssignmentDue`]. The driver takes an
//! [`AssignmentJob`], runs it on another thread and returns it. Meanwhile members keep reconciling
//! to the previous target, in which a new member has nothing.
//!
//! **Invariant:** the driver runs at most one job of a coordinator at a time. A group that is
//! deleted, converted or assigned inline meanwhile is no longer `Running`, and ignores the result.

use std::time::Duration;

use ringlog_protocol::StrBytes;
use ringlog_protocol::types::Monotonic;

use super::context::{Context, own};
use super::group::Membership;
use super::{consumer, share, streams};

/// An effect: a group waits for the driver to begin its assignment.
#[derive(Debug)]
pub struct AssignmentDue {
    pub group_id: StrBytes,
}

/// A copy of an assignor's input, which [`AssignmentJob::run`] turns into its result.
pub struct AssignmentJob(Job);

enum Job {
    Consumer(consumer::TargetJob),
    Share(share::TargetJob),
    Streams(streams::TargetJob),
}

impl AssignmentJob {
    /// Computes the assignment, which can take long.
    pub fn run(self) -> AssignmentJob {
        AssignmentJob(match self.0 {
            Job::Consumer(job) => Job::Consumer(job.run()),
            Job::Share(job) => Job::Share(job.run()),
            Job::Streams(job) => Job::Streams(job.run()),
        })
    }
}

#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
enum Phase {
    #[default]
    Idle,
    /// The group's timer is set for the end of the assignment interval.
    Waiting,
    /// [`AssignmentDue`] was emitted.
    Due,
    Running,
}

/// The progress of one group's next assignment. It is not stored.
#[derive(Default, Debug)]
pub(super) struct Schedule {
    phase: Phase,
    assigned_at: Option<Monotonic>,
}

impl Schedule {
    /// Returns the end of the assignment interval, unless it has passed.
    pub(super) fn interval_end(
        &self,
        context: &Context<'_>,
        interval: Duration,
    ) -> Option<Monotonic> {
        let end = self.assigned_at? + interval;
        (!context.is_due(end)).then_some(end)
    }

    /// Asks the driver for an assignment as soon as the interval has passed.
    pub(super) fn request(&mut self, context: &mut Context<'_>, interval: Duration) {
        if matches!(self.phase, Phase::Due | Phase::Running) {
            return;
        }
        if let Some(end) = self.interval_end(context, interval) {
            self.phase = Phase::Waiting;
            return context.wake_by(end);
        }
        self.phase = Phase::Due;
        let group_id = own(context.group_id);
        context
            .output
            .after_commit(AssignmentDue { group_id }.into());
    }

    /// Returns whether the group's timer must repeat the request.
    pub(super) fn is_waiting(&self) -> bool {
        self.phase == Phase::Waiting
    }

    /// Records an assignment, and cancels any other that is in progress.
    pub(super) fn complete(&mut self, context: &Context<'_>) {
        (self.phase, self.assigned_at) = (Phase::Idle, Some(context.now.monotonic));
    }
}

impl Membership {
    fn schedule_in(&mut self, phase: Phase) -> Option<&mut Schedule> {
        let schedule = match self {
            Membership::Classic(_) => return None,
            Membership::Consumer(group) => &mut group.schedule,
            Membership::Share(group) => &mut group.schedule,
            Membership::Streams(group) => &mut group.schedule,
        };
        (schedule.phase == phase).then_some(schedule)
    }

    pub(super) fn begin_assignment(&mut self, context: &mut Context<'_>) -> Option<AssignmentJob> {
        self.schedule_in(Phase::Due)?.phase = Phase::Running;
        Some(AssignmentJob(match self {
            Membership::Classic(_) => unreachable!("a classic group has no schedule"),
            Membership::Consumer(group) => {
                // The epoch must reflect the topics that the job will see.
                group.update_epoch(context, false);
                Job::Consumer(group.target_job(context))
            }
            Membership::Share(group) => Job::Share(group.target_job(context)),
            Membership::Streams(group) => Job::Streams(group.target_job(context)),
        }))
    }

    /// Stores a job's result, and requests the next assignment if the group has changed since.
    pub(super) fn finish_assignment(&mut self, context: &mut Context<'_>, job: AssignmentJob) {
        if self.schedule_in(Phase::Running).is_none() {
            return;
        }
        match (self, job.0) {
            (Membership::Consumer(group), Job::Consumer(job)) => {
                group.store_target(context, job);
                group.update_target(context);
            }
            (Membership::Share(group), Job::Share(job)) => {
                group.store_target(context, job);
                group.update_target(context);
            }
            (Membership::Streams(group), Job::Streams(job)) => {
                group.store_target(context, job);
                group.update_target(context);
            }
            _ => unreachable!("a converted group has a new schedule"),
        }
    }
}

/// Identifies a member across a job. A static member can be replaced without a new group epoch, and
/// its successor must get its target. Static members sort first, so that their ranges survive that.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum MemberKey {
    Static(StrBytes),
    Dynamic(StrBytes),
}

impl MemberKey {
    pub(super) fn new(id: &StrBytes, instance_id: Option<&StrBytes>) -> MemberKey {
        match instance_id {
            Some(instance_id) => MemberKey::Static(instance_id.clone()),
            None => MemberKey::Dynamic(id.clone()),
        }
    }
}
