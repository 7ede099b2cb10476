//! Describes the cluster's mirrors.

use ringlog_protocol::mirror::{MirrorOrigin, MirrorPartitionView, MirrorView};
use ringlog_protocol::types::{CopyState, CopyStatus, MirrorPhase, TopicIdPartition};
use ringlog_state::metadata::{MetadataImage, MirrorImage};

use super::brokers::Reports;
use super::restore::{COMPARING, RESTORED};
use super::round::Problems;
use crate::shard::kernel::core::Shard;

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
    let mut view = MirrorView::default();
    view.name = mirror.name.to_string();
    view.phase = phase.to_owned();
    view.spec = mirror.spec.clone();
    view.source_cluster_id = mirror.source_cluster_id.clone();
    view.partitions = partitions;
    view.offsets_age_ms = report.offsets_age_ms;
    view.active_source_groups = report.active_source_groups;
    view.active_local_groups = report.active_local_groups;
    view.source_group_count = report.source_group_count;
    view.skipping_groups = report.skipping_groups;
    view.problems = report.problems;
    view.needs_force = report.needs_force;
    view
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
    let mut view = MirrorPartitionView::default();
    view.topic = topic.to_owned();
    view.partition = of.partition;
    view.state = state.to_owned();
    view.reason = reason;
    view.remedy = remedy.map(str::to_owned);
    view.end_offset = status.map(|it| it.end);
    view.source_end_offset = status.and_then(|it| it.source_end);
    view.lag_records = lag.map(|lag| lag.max(0).unsigned_abs());
    view.lag_ms = status.map(|it| it.lag_ms);
    view.open_transaction_count = status.map_or(0, |it| it.open_transaction_count);
    view
}
