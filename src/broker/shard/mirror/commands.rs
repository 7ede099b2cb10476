//! Serves an operator's commands on any shard, and sends changes to the controller.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use ringlog_controller::{
    ClusterReply, ClusterRequest, MirrorChange, MirrorRejection, MirrorRequest, MirrorStep,
};
use ringlog_protocol::mirror::{MirrorAction, MirrorCommand};
use ringlog_protocol::types::{KafkaErrorCode, MirrorPhase, MirrorStop, TopicIdPartition};
use ringlog_state::metadata::MirrorImage;

use super::round::{Followed, Round};
use super::source::SourceError;
use crate::shard::kernel::core::{Core, Shard};

/// How long a command may check the source. Clients wait 30 s by default.
pub(super) const CHECK_TIME_MAX: Duration = Duration::from_secs(20);

/// How long a command spends on work that it can do without.
pub(super) const OPTIONAL_TIME_MAX: Duration = Duration::from_secs(3);

/// Stores that a partition is no longer copied. Returns false if the caller must try again.
pub(super) async fn stop_mirroring(
    core: &Rc<Core>,
    of: TopicIdPartition,
    stop: MirrorStop,
) -> bool {
    let image = core.image();
    let Some(mirror) = image.mirror_of(of.topic_id) else {
        return false;
    };
    submit_mirror_step(core, mirror, MirrorStep::Stop(of, stop))
        .await
        .is_ok()
}

pub(super) async fn submit_mirror_step(
    core: &Rc<Core>,
    mirror: &MirrorImage,
    step: MirrorStep,
) -> Result<(), MirrorRejection> {
    change_mirror(core, &mirror.name, MirrorChange::Step(mirror.epoch, step)).await
}

pub(super) async fn change_mirror(
    core: &Rc<Core>,
    name: &str,
    change: MirrorChange,
) -> Result<(), MirrorRejection> {
    let name = name.to_owned();
    let request = ClusterRequest::Mirror(MirrorRequest { name, change });
    let reply = core.control_cluster(request).await;
    match reply.ok_or(KafkaErrorCode::REQUEST_TIMED_OUT)?? {
        ClusterReply::Done => Ok(()),
        ClusterReply::Rejected { code, message } => Err(MirrorRejection::new(
            KafkaErrorCode::from_code(code),
            message,
        )),
        _ => Err(KafkaErrorCode::UNKNOWN_SERVER_ERROR.into()),
    }
}

impl Shard {
    /// Returns after this node has applied the change. `cluster_id` is this cluster's.
    pub(crate) async fn command_mirror(
        &self,
        cluster_id: &str,
        MirrorCommand { name, action }: &MirrorCommand,
    ) -> Result<Option<Vec<String>>, MirrorRejection> {
        let change = match *action {
            MirrorAction::Create(ref spec) => {
                return self
                    .create_mirror(cluster_id, name, spec, None)
                    .await
                    .map(|()| None);
            }
            MirrorAction::Define { ref spec, start } => {
                return self
                    .create_mirror(cluster_id, name, spec, start)
                    .await
                    .map(|()| None);
            }
            MirrorAction::Split {
                ref into,
                ref topics,
            } => {
                MirrorRejection::unless_finalized(&self.image(), "Splitting a mirror")?;
                MirrorChange::Split {
                    into: into.clone(),
                    topics: topics.clone(),
                }
            }
            MirrorAction::Promote { is_forced } => {
                let followed = self.latest_followed(cluster_id, name).await?;
                return followed
                    .promote(is_forced, &BTreeSet::new())
                    .await
                    .map(|()| None);
            }
            MirrorAction::PromoteWaiving(ref groups) => {
                let followed = self.latest_followed(cluster_id, name).await?;
                return followed.promote(false, groups).await.map(|()| None);
            }
            MirrorAction::ResumePartitions(ref resumed) => {
                let followed = self.latest_followed(cluster_id, name).await?;
                return followed.resume_partitions(resumed).await.map(Some);
            }
            MirrorAction::Pause => MirrorChange::Pause,
            MirrorAction::Resume { accepts_gaps } => MirrorChange::Resume {
                gaps_accepted_at: accepts_gaps.then(|| self.core.reactor().wall_clock()),
                trusted: Vec::new(),
                skipped: Vec::new(),
            },
            MirrorAction::Delete => MirrorChange::Delete,
        };
        change_mirror(&self.core, name, change).await.map(|()| None)
    }

    /// Returns a mirror after this node has applied all earlier changes.
    async fn latest_followed(
        &self,
        cluster_id: &str,
        name: &str,
    ) -> Result<Followed, MirrorRejection> {
        change_mirror(&self.core, name, MirrorChange::Barrier).await?;
        self.followed(cluster_id, name)
    }

    pub(super) fn followed(
        &self,
        cluster_id: &str,
        name: &str,
    ) -> Result<Followed, MirrorRejection> {
        let image = self.image();
        let mirror = image.mirror(name).ok_or_else(MirrorRejection::not_found)?;
        Followed::new(self, cluster_id, mirror)
    }
}

impl Followed {
    async fn promote(
        &self,
        is_forced: bool,
        waived_groups: &BTreeSet<String>,
    ) -> Result<(), MirrorRejection> {
        let (core, phase) = (&self.shard.core, self.mirror.phase);
        if is_forced {
            if phase == MirrorPhase::Running {
                core.reactor()
                    .timeout(OPTIONAL_TIME_MAX, self.copy_offsets())
                    .await;
            }
            return change_mirror(core, &self.mirror.name, MirrorChange::ForcePromotion).await;
        }
        match phase {
            MirrorPhase::Running => {
                let verified = core
                    .reactor()
                    .timeout(CHECK_TIME_MAX, self.verify_complete(waived_groups))
                    .await;
                self.submit(verified.ok_or(SourceError::TimedOut)??).await
            }
            MirrorPhase::Paused => Err(MirrorRejection::not_ready(
                "the mirror is paused; run `mirror resume`, or `mirror promote --force`",
            )),
            MirrorPhase::Promoting | MirrorPhase::Promoted => Ok(()),
        }
    }

    async fn copy_offsets(&self) -> Result<(), SourceError> {
        let source = self.connect().await?;
        Round::begin(self, &source).await?.follow_offsets().await;
        Ok(())
    }
}
