//! The balancer of a Ringlog cluster: its plan, drains and maintenance.

use super::admin::{Admin, millis};
use super::admin_cluster::text;
use super::error::CallError;
use super::released::ClientError;
use crate::protocol::balance::{BalanceView, WithdrawalChange, from_tags, to_tags};
use crate::protocol::messages::{
    AlterPartitionReassignmentsRequest, ListPartitionReassignmentsRequest,
};

impl Admin {
    /// Returns the brokers' load and the controller's plan. It is `None` for a single node, for
    /// Apache Kafka, and if the broker or the controller runs a release before 0.4.0.
    pub async fn describe_balance(&self) -> Result<Option<BalanceView>, ClientError> {
        let request = &ListPartitionReassignmentsRequest::default()
            .with_topics(Some(Vec::new()))
            .with_timeout_ms(millis(self.client.options().request_timeout))
            .with_unknown_tagged_fields(to_tags(&()));
        let view = self.read(|| async move {
            let response = self.call_controller(request).await?;
            let subject = || "the cluster's balance".into();
            CallError::check(response.error_code, subject, text(&response.error_message))?;
            Ok(from_tags(&response.unknown_tagged_fields).and_then(Result::ok))
        });
        Ok(view.await?)
    }

    /// Starts or ends a drain or maintenance. Returns false if the broker does not support that.
    pub(crate) async fn withdraw(&self, change: WithdrawalChange) -> Result<bool, ClientError> {
        let request = &AlterPartitionReassignmentsRequest::default()
            .with_timeout_ms(millis(self.client.options().request_timeout))
            .with_unknown_tagged_fields(to_tags(&change));
        let is_supported = self.read(|| async move {
            let response = self.call_controller(request).await?;
            let subject = || format!("broker {}", change.node_id);
            CallError::check(response.error_code, subject, text(&response.error_message))?;
            Ok(from_tags::<()>(&response.unknown_tagged_fields).is_some())
        });
        Ok(is_supported.await?)
    }
}
