//! Calls about mirrors to this cluster's brokers, including this one.

use std::collections::BTreeMap;
use std::time::Duration;

use ringlog_client::client::Connection;
use ringlog_controller::MirrorRejection;
use ringlog_protocol::messages::{
    AlterPartitionReassignmentsRequest, ListPartitionReassignmentsRequest,
};
use ringlog_protocol::mirror::{
    BrokerReport, CommitReport, MirrorQuery, MirrorUpdate, MirroredCommit, SupervisorReport, TAG,
};
use ringlog_protocol::types::{CopyStatus, KafkaErrorCode, NodeId, TopicIdPartition};
use serde::de::DeserializeOwned;

use super::source::call;
use super::supervisor::{Supervisor, mirror_report};
use crate::shard::kernel::broker_connection::BrokerCallError;
use crate::shard::kernel::core::Shard;
use crate::shard::kernel::features::Feature;

const REPORT_TIME_MAX: Duration = Duration::from_secs(3);

/// What the current leaders and supervisors report. A broker that does not respond adds nothing.
#[derive(Default)]
pub(super) struct Reports {
    pub(super) partitions: BTreeMap<TopicIdPartition, CopyStatus>,
    pub(super) mirrors: BTreeMap<String, SupervisorReport>,
}

impl Shard {
    /// Returns what all shards of this broker report.
    pub(crate) async fn mirror_report(&self) -> BrokerReport {
        let mut all = BrokerReport::default();
        for reply in self.core.ask_all(async |core| mirror_report(&core)) {
            if let Some(report) = reply.await {
                all.partitions.extend(report.partitions);
                all.mirrors.extend(report.mirrors);
            }
        }
        all
    }

    pub(super) async fn gather_mirror_reports(&self) -> Reports {
        let before = self.image();
        let nodes = before
            .brokers()
            .map(|it| it.node_id)
            .filter(|it| before.is_unfenced(*it));
        let calls = nodes.map(|node| {
            let shard = self.clone();
            self.core.reactor().spawn(async move {
                let report = shard
                    .core
                    .reactor()
                    .timeout(REPORT_TIME_MAX, shard.report_of(node));
                (node, report.await.flatten().unwrap_or_default())
            })
        });
        let mut all = Reports::default();
        for task in calls.collect::<Vec<_>>() {
            let (node, mut report) = task.await;
            let image = self.image();
            report
                .partitions
                .retain(|(of, _)| image.partition(*of).is_some_and(|it| it.leader == node));
            report.mirrors.retain(|name, report| {
                image
                    .mirror(name)
                    .is_some_and(|it| it.epoch == report.mirror_epoch)
            });
            all.partitions.extend(report.partitions);
            all.mirrors.extend(report.mirrors);
        }
        all
    }

    async fn report_of(&self, node: NodeId) -> Option<BrokerReport> {
        if node == self.core.config().node_id {
            return Some(self.mirror_report().await);
        }
        let request = ListPartitionReassignmentsRequest::default()
            .with_topics(Some(Vec::new()))
            .with_unknown_tagged_fields(TAG.write(&MirrorQuery::Report));
        let connection = self.mirror_link(node).await.ok()?;
        let response = call(&connection, 0, &request).await.ok()?;
        TAG.read(&response.unknown_tagged_fields)?.ok()
    }

    /// Calls [`Shard::commit_mirrored_offsets`] on a broker.
    pub(super) async fn commit_mirrored_at(
        &self,
        node: NodeId,
        commit: MirroredCommit,
    ) -> Result<CommitReport, MirrorRejection> {
        if node == self.core.config().node_id {
            return self.commit_mirrored_offsets(commit).await;
        }
        self.update_mirror_at(node, &MirrorUpdate::Offsets(commit))
            .await
    }

    /// Sends an update to another broker.
    pub(super) async fn update_mirror_at<T: DeserializeOwned>(
        &self,
        node: NodeId,
        update: &MirrorUpdate,
    ) -> Result<T, MirrorRejection> {
        let request = AlterPartitionReassignmentsRequest::default()
            .with_unknown_tagged_fields(TAG.write(update));
        let connection = self
            .mirror_link(node)
            .await
            .map_err(MirrorRejection::not_ready)?;
        let response = call(&connection, 0, &request)
            .await
            .map_err(MirrorRejection::not_ready)?;
        let result = TAG
            .read(&response.unknown_tagged_fields)
            .and_then(Result::ok);
        result.ok_or_else(|| {
            let code = KafkaErrorCode::from_code(response.error_code);
            response
                .error_message
                .map_or(code.into(), |it| MirrorRejection::new(code, it))
        })
    }

    async fn mirror_link(&self, node: NodeId) -> Result<Connection, BrokerCallError> {
        let (core, links) = (&self.core, &Supervisor::of(&self.core).links);
        links.borrow_mut().retain(|&node, link| {
            link.ended().is_none() && core.broker_epoch_of(node) == Some(link.features_epoch())
        });
        if let Some(link) = links.borrow().get(&node) {
            return Ok(link.clone());
        }
        let link = core.connect_to_broker(node).await?;
        links.borrow_mut().insert(node, link.clone());
        Ok(link)
    }
}
