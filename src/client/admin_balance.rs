//! The balancer of a Ringlog cluster: its plan, drains, maintenance and pins. The copy hold is
//! lifted through the same tagged field.

use ringlog_protocol::balance::{BalanceChange, BalanceView, TAG, WithdrawalChange};
use ringlog_protocol::messages::{
    AlterPartitionReassignmentsRequest, ListPartitionReassignmentsRequest,
};
use ringlog_protocol::types::NodeId;
use serde::de::DeserializeOwned;

use super::admin::{Admin, millis};
use super::admin_cluster::text;
use super::error::ClientError;

impl Admin {
    /// Returns the brokers' load and the controller's plan. It is `None` for a single node, for
    /// Apache Kafka, and if the broker or the controller runs a release before 0.4.0.
    pub async fn describe_balance(&self) -> Result<Option<BalanceView>, ClientError> {
        let request = &ListPartitionReassignmentsRequest::default()
            .with_topics(Some(Vec::new()))
            .with_timeout_ms(millis(self.client.options().request_timeout))
            .with_unknown_tagged_fields(TAG.write(&()));
        let view = self.read(|| async move {
            let response = self.call_controller(request).await?;
            let subject = || "the cluster's balance".into();
            ClientError::check(response.error_code, subject, text(&response.error_message))?;
            Ok(TAG
                .read(&response.unknown_tagged_fields)
                .and_then(Result::ok))
        });
        view.await
    }

    /// Starts or ends a drain or maintenance. Returns false if the broker does not support that.
    #[doc(hidden)]
    pub async fn withdraw(&self, change: WithdrawalChange) -> Result<bool, ClientError> {
        let subject = format!("broker {}", change.node_id);
        let result = self.change_balance::<()>(BalanceChange::Withdrawal(change), &subject);
        Ok(result.await?.is_some())
    }

    /// Starts or ends a broker's degradation. Returns false if the cluster has no balancer.
    #[doc(hidden)]
    pub async fn degrade(&self, node_id: NodeId, is_cancelled: bool) -> Result<bool, ClientError> {
        let subject = format!("broker {node_id}");
        let change = BalanceChange::Degrade {
            node_id,
            is_cancelled,
        };
        Ok(self.change_balance::<()>(change, &subject).await?.is_some())
    }

    /// Unpins some partitions and returns their number; `None` if the broker has no balancer.
    #[doc(hidden)]
    pub async fn unpin(&self, topic: Option<String>) -> Result<Option<usize>, ClientError> {
        let subject = topic
            .as_ref()
            .map_or("all topics".to_owned(), |it| format!("topic {it}"));
        self.change_balance(BalanceChange::Unpin { topic }, &subject)
            .await
    }

    /// Has a broker that reports a copy hold remove it from the store. It is not retried, because a
    /// later hold needs its own confirmation.
    #[doc(hidden)]
    pub async fn lift_copy_hold(&self, broker: NodeId) -> Result<(), ClientError> {
        let request = AlterPartitionReassignmentsRequest::default()
            .with_unknown_tagged_fields(TAG.write(&BalanceChange::LiftCopyHold));
        let response = self
            .client
            .connection(broker)
            .await?
            .call(0, &request)
            .await?;
        let subject = || format!("broker {broker}");
        ClientError::check(response.error_code, subject, text(&response.error_message))
    }

    async fn change_balance<T: DeserializeOwned>(
        &self,
        change: BalanceChange,
        subject: &str,
    ) -> Result<Option<T>, ClientError> {
        let request = &AlterPartitionReassignmentsRequest::default()
            .with_timeout_ms(millis(self.client.options().request_timeout))
            .with_unknown_tagged_fields(TAG.write(&change));
        let result = self.read(|| async move {
            let response = self.call_controller(request).await?;
            let subject = || subject.to_owned();
            ClientError::check(response.error_code, subject, text(&response.error_message))?;
            Ok(TAG
                .read(&response.unknown_tagged_fields)
                .and_then(Result::ok))
        });
        result.await
    }
}
