//! The feature levels of a cluster (KIP-584).

use ringlog_protocol::messages::update_features_request::FeatureUpdateKey;
use ringlog_protocol::messages::{ApiVersionsRequest, UpdateFeaturesRequest};
use ringlog_protocol::types::NodeId;
use ringlog_protocol::{Api, StrBytes};

use super::admin::{Admin, millis};
use super::admin_cluster::text;
use super::connection::API_VERSIONS_VERSION;
use super::error::ClientError;

/// A feature, as one broker reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FeatureView {
    pub name: String,
    pub level_min: i16,
    pub level_max: i16,
    /// 0 if the feature is off.
    pub finalized_level: i16,
}

impl Admin {
    /// Asks a broker once for the features that it supports.
    #[doc(hidden)]
    pub async fn describe_features(&self, broker: NodeId) -> Result<Vec<FeatureView>, ClientError> {
        let connection = self.client.connection(broker).await?;
        let version = connection.version_of::<ApiVersionsRequest>(API_VERSIONS_VERSION)?;
        let request = ApiVersionsRequest::default()
            .with_client_software_name(StrBytes::from_static_str("ringlog"))
            .with_client_software_version(StrBytes::from_static_str(env!("CARGO_PKG_VERSION")));
        let response = connection.call(version, &request).await?;
        ClientError::check(response.error_code, || format!("broker {broker}"), None)?;
        let features = response.supported_features.iter().map(|supported| {
            let mut finalized = response.finalized_features.iter();
            let finalized = finalized.find(|it| it.name == supported.name);
            FeatureView {
                name: supported.name.to_string(),
                level_min: supported.min_version,
                level_max: supported.max_version,
                finalized_level: finalized.map_or(0, |it| it.max_version_level),
            }
        });
        Ok(features.collect())
    }

    /// Raises features to their highest levels through `broker`, which has described them.
    #[doc(hidden)]
    pub async fn upgrade_features(
        &self,
        broker: NodeId,
        features: &[FeatureView],
        validate_only: bool,
    ) -> Result<(), ClientError> {
        let updates = features.iter().map(|feature| {
            FeatureUpdateKey::default()
                .with_feature(StrBytes::from_string(feature.name.clone()))
                .with_max_version_level(feature.level_max)
        });
        let request = &UpdateFeaturesRequest::default()
            .with_timeout_ms(millis(self.client.options().request_timeout))
            .with_feature_updates(updates.collect())
            .with_validate_only(validate_only);
        self.read(|| async move {
            let connection = self.client.connection(broker).await?;
            let version = connection.version_of::<UpdateFeaturesRequest>(i16::MAX)?;
            // Version 0 cannot validate without changing.
            if version == 0 {
                return Err(connection.lacks(Api::UpdateFeatures));
            }
            let response = connection.call(version, request).await?;
            let subject = || "the feature levels".to_owned();
            ClientError::check(response.error_code, subject, text(&response.error_message))?;
            for result in &response.results {
                let subject = || format!("feature {}", result.feature.as_str());
                ClientError::check(result.error_code, subject, text(&result.error_message))?;
            }
            Ok(())
        })
        .await
    }
}
