//! Asks a broker for the address of its metrics listener.

use ringlog_protocol::StrBytes;
use ringlog_protocol::messages::DescribeConfigsRequest;
use ringlog_protocol::messages::describe_configs_request::DescribeConfigsResource;
use ringlog_protocol::types::NodeId;

use super::admin::Admin;
use super::cluster_view::BrokerAddress;
use super::error::ClientError;

/// The address that `metrics.listener` is bound to, or an empty value. It is not a setting, so
/// DescribeConfigs returns it only to a request that names it.
pub const BOUND_METRICS_LISTENER: &str = "metrics.listener.bound";

const BROKER_RESOURCE_TYPE: i8 = 4;

impl Admin {
    /// Returns the bound address, the configured one if the broker is older, or `None` if it is
    /// not Ringlog. Makes one attempt, which also works for a fenced broker.
    #[doc(hidden)]
    pub async fn metrics_listener(
        &self,
        node_id: NodeId,
        address: &BrokerAddress,
    ) -> Result<Option<String>, ClientError> {
        let keys = [BOUND_METRICS_LISTENER, "metrics.listener"].map(StrBytes::from_static_str);
        let resource = DescribeConfigsResource::default()
            .with_resource_type(BROKER_RESOURCE_TYPE)
            .with_resource_name(StrBytes::from_string(node_id.to_string()))
            .with_configuration_keys(Some(keys.to_vec()));
        let request = DescribeConfigsRequest::default().with_resources(vec![resource]);
        let connection = self.client.open_address(address).await?;
        let version = connection.version_of::<DescribeConfigsRequest>(i16::MAX)?;
        let mut entries = Vec::new();
        for result in connection.call(version, &request).await?.results {
            let subject = || "DescribeConfigs request".to_owned();
            ClientError::check(result.error_code, subject, result.error_message.as_deref())?;
            entries.extend(result.configs);
        }
        let entry = keys
            .iter()
            .find_map(|key| entries.iter().find(|it| it.name == *key));
        Ok(entry.and_then(|it| it.value.as_deref()).map(str::to_owned))
    }

    #[doc(hidden)]
    pub fn client(&self) -> &crate::client::Client {
        &self.client
    }
}
