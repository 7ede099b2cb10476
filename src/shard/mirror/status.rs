//! Describes the cluster's mirrors.

use super::brokers::Reports;
use super::restore::{COMPARING, RESTORED};
use crate::metadata::{MetadataImage, MirrorImage};
use crate::protocol::mirror::{MirrorOrigin, MirrorPartitionView, MirrorView};
use crate::shard::core::Shard;
use crate::types::{CopyState, CopyStatus, MirrorPhase, TopicIdPartition};

impl Shard {
    pub(crate) async fn describe_mirrors(&self) -> Vec<MirrorView> {
        let mut reports = Reports::default();
        if self
            .image()
            .mirrors()
            .any(|it| it.phase != MirrorPhase::Promoted)
        {
            reports = self.gather_mirror_reports().await;
        }
        let image = self.image();
        image
            .mirrors()
            .map(|it| mirror_view(&image, it, &reports))
            .collect()
    }

    pub(crate) fn mirror_origins(&self) -> Vec<MirrorOrigin> {
        let image = self.image();
        let mirrors = image
            .mirrors()
            .filter(|it| it.phase != MirrorPhase::Promoted);
        let origins = mirrors.map(|mirror| {
            let topics = image.topics_of_mirror(&mirror.name);
            MirrorOrigin {
                cluster_id: mirror.source_cluster_id.clone(),
                pattern: mirror.spec.topics.clone(),
                topics: topics.map(|(topic, _)| topic.name.to_string()).collect(),
            }
        });
        origins.collect()
    }
}

fn mirror_view(image: &MetadataImage, mirror: &MirrorImage, reports: &Reports) -> MirrorView {
    let mut report = reports
        .mirrors
        .get(&*mirror.name)
        .cloned()
        .unwrap_or_default();
    match mirror.phase {
        MirrorPhase::Paused if mirror.is_restored => report.add_problem(RESTORED),
        MirrorPhase::Running if mirror.is_restored => report.add_problem(COMPARING),
        _ => {}
    }
    let partitions = image.partitions_of_mirror(&mirror.name);
    let mut partitions: Vec<_> = partitions
        .map(|(topic, of)| partition_view(image, topic, of, reports.partitions.get(&of)))
        .collect();
    partitions.sort_by(|a, b| a.topic.cmp(&b.topic));
    let phase = match mirror.phase {
        MirrorPhase::Running => "running",
        MirrorPhase::Paused => "paused",
        MirrorPhase::Promoting => "promoting",
        MirrorPhase::Promoted => "promoted",
    };
    MirrorView {
        name: mirror.name.to_string(),
        phase: phase.to_owned(),
        spec: mirror.spec.clone(),
        source_cluster_id: mirror.source_cluster_id.clone(),
        partitions,
        offsets_age_ms: report.offsets_age_ms,
        active_source_groups: report.active_source_groups,
        active_local_groups: report.active_local_groups,
        source_group_count: report.source_group_count,
        skipping_groups: report.skipping_groups,
        problems: report.problems,
        needs_force: report.needs_force,
    }
}

pub(super) fn partition_view(
    image: &MetadataImage,
    topic: &str,
    of: TopicIdPartition,
    status: Option<&CopyStatus>,
) -> MirrorPartitionView {
    let is_restored = image
        .mirror_of(of.topic_id)
        .is_some_and(|it| it.is_restored);
    let stored = image
        .mirrored_topic(of.topic_id)
        .and_then(|it| it.stops.get(&of.partition));
    let (state, reason, remedy) = match (status.map(|it| &it.state), stored) {
        (Some(CopyState::Sealing), _) => ("sealing", None, None),
        (Some(CopyState::Sealed), _) => ("sealed", None, None),
        (_, Some(stop)) | (Some(CopyState::Stopped(stop)), _) => (
            "stopped",
            Some(stop.to_string()),
            Some(stop.remedy(is_restored)),
        ),
        (Some(CopyState::Starting), _) => ("starting", None, None),
        (Some(CopyState::Copying), _) => ("copying", None, None),
        (Some(CopyState::Paused), _) => ("paused", None, None),
        (Some(CopyState::Retrying(reason)), _) => ("retrying", Some(reason.clone()), None),
        (None, _) => ("unknown", None, None),
    };
    let lag = status.and_then(|it| Some(it.source_end?.saturating_sub(it.end)));
    MirrorPartitionView {
        topic: topic.to_owned(),
        partition: of.partition,
        state: state.to_owned(),
        reason,
        remedy: remedy.map(str::to_owned),
        end_offset: status.map(|it| it.end),
        source_end_offset: status.and_then(|it| it.source_end),
        lag_records: lag.map(|lag| lag.max(0).unsigned_abs()),
        lag_ms: status.map(|it| it.lag_ms),
        open_transaction_count: status.map_or(0, |it| it.open_transaction_count),
    }
}
