//! The mirrors of a Ringlog cluster, which copy topics from another cluster with their offsets.

use std::collections::BTreeSet;

use ringlog_protocol::messages::{
    AlterPartitionReassignmentsRequest, ListPartitionReassignmentsRequest,
};
use ringlog_protocol::mirror::{
    MirrorAction, MirrorCommand, MirrorOrigin, MirrorQuery, MirrorSpec, MirrorUpdate, MirrorView,
    TAG,
};
use ringlog_protocol::types::KafkaErrorCode;
use serde::de::DeserializeOwned;

use super::admin::{Admin, millis};
use super::admin_cluster::text;
use super::error::ClientError;

/// The outcome of [`Admin::promote_mirror`].
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum MirrorPromotion {
    /// The mirror is `promoting` or `promoted`. Its topics are writable once it is `promoted`.
    Started,
    /// The broker could not verify that everything is copied, for this reason. The mirror goes on.
    NotReady(String),
}

impl Admin {
    /// Returns all mirrors by name. It is `None` for Apache Kafka and releases before 0.4.0.
    pub async fn describe_mirrors(&self) -> Result<Option<Vec<MirrorView>>, ClientError> {
        self.query_mirrors(MirrorQuery::Describe).await
    }

    /// Returns the topics that mirrors make read-only. It waits for no partition's leader.
    pub async fn mirrored_topics(&self) -> Result<BTreeSet<String>, ClientError> {
        let origins = self
            .query_mirrors::<Vec<MirrorOrigin>>(MirrorQuery::Origins)
            .await?;
        Ok(origins
            .into_iter()
            .flatten()
            .flat_map(|it| it.topics)
            .collect())
    }

    #[doc(hidden)]
    pub async fn query_mirrors<T: DeserializeOwned>(
        &self,
        query: MirrorQuery,
    ) -> Result<Option<T>, ClientError> {
        let request = &ListPartitionReassignmentsRequest::default()
            .with_topics(Some(Vec::new()))
            .with_timeout_ms(millis(self.client.options().request_timeout))
            .with_unknown_tagged_fields(TAG.write(&query));
        let views = self.read(|| async move {
            let response = self.call_controller(request).await?;
            let subject = || "the cluster's mirrors".into();
            ClientError::check(response.error_code, subject, text(&response.error_message))?;
            Ok(TAG
                .read(&response.unknown_tagged_fields)
                .and_then(Result::ok))
        });
        views.await
    }

    /// Creates a mirror; the source must be reachable. If the mirror exists with the same source
    /// cluster, this replaces its options.
    pub async fn create_mirror(&self, name: &str, spec: &MirrorSpec) -> Result<(), ClientError> {
        let spec = spec.clone();
        let action = if spec.needs_upgrade() {
            MirrorAction::Define { spec, start: None }
        } else {
            MirrorAction::Create(spec)
        };
        self.change_mirror(name, action).await.map(drop)
    }

    /// Stops all reading from the source. The topics stay read-only.
    pub async fn pause_mirror(&self, name: &str) -> Result<(), ClientError> {
        self.change_mirror(name, MirrorAction::Pause)
            .await
            .map(drop)
    }

    /// Ends a pause, and has stopped partitions checked again. `accepts_gaps` accepts that
    /// tombstones or markers of compacted topics may have expired before they were copied.
    pub async fn resume_mirror(&self, name: &str, accepts_gaps: bool) -> Result<(), ClientError> {
        let action = MirrorAction::Resume { accepts_gaps };
        self.change_mirror(name, action).await.map(drop)
    }

    /// Returns the broker's sentences for the operator.
    #[doc(hidden)]
    pub async fn change_mirror(
        &self,
        name: &str,
        action: MirrorAction,
    ) -> Result<Vec<String>, ClientError> {
        let command = MirrorCommand {
            name: name.to_owned(),
            action,
        };
        let request = &AlterPartitionReassignmentsRequest::default()
            .with_timeout_ms(millis(self.client.options().request_timeout))
            .with_unknown_tagged_fields(TAG.write(&MirrorUpdate::Command(command)));
        self.read(|| async move {
            let response = self.call_controller(request).await?;
            let subject = || format!("mirror `{name}`");
            ClientError::check(response.error_code, subject, text(&response.error_message))?;
            if let Some(notes) = TAG.read::<Vec<String>>(&response.unknown_tagged_fields) {
                // Most commands return `null`.
                return Ok(notes.unwrap_or_default());
            }
            let message = Some("the destination must run Ringlog 0.4.0 or later");
            ClientError::check(KafkaErrorCode::UNSUPPORTED_VERSION.code(), subject, message)
                .map(|()| Vec::new())
        })
        .await
    }

    /// Starts to make a mirror's topics writable, which cannot be undone. Unless `is_forced`, the
    /// broker first verifies that it has every record of the source, and fails with
    /// POLICY_VIOLATION if a group would skip records.
    pub async fn promote_mirror(
        &self,
        name: &str,
        is_forced: bool,
    ) -> Result<MirrorPromotion, ClientError> {
        self.request_promotion(name, MirrorAction::Promote { is_forced })
            .await
    }

    #[doc(hidden)]
    pub async fn request_promotion(
        &self,
        name: &str,
        action: MirrorAction,
    ) -> Result<MirrorPromotion, ClientError> {
        match self.change_mirror(name, action).await {
            Ok(_) => Ok(MirrorPromotion::Started),
            Err(ClientError::Broker {
                code: KafkaErrorCode::OPERATION_NOT_ATTEMPTED,
                message: Some(reason),
                ..
            }) => Ok(MirrorPromotion::NotReady(reason.to_string())),
            Err(error) => Err(error),
        }
    }

    /// Removes a mirror that is promoted or has no topics. Returns false if it does not exist.
    pub async fn delete_mirror(&self, name: &str) -> Result<bool, ClientError> {
        match self.change_mirror(name, MirrorAction::Delete).await {
            Ok(_) => Ok(true),
            Err(it) if it.broker_code() == Some(KafkaErrorCode::RESOURCE_NOT_FOUND) => Ok(false),
            Err(error) => Err(error),
        }
    }
}
