//! Changes to the subscriptions to client telemetry. One without any key does not exist.

use ringlog_config::Overrides;
use ringlog_config::client_metrics::{self, Subscription, TEXT_SIZE_MAX};
use ringlog_protocol::types::{KafkaErrorCode, Release};
use ringlog_state::metadata::{ConfigResource, MetadataRecord};

use super::alter_configs::{ApiError, config_records, invalid, wanted};
use super::machine::Controller;
use super::request::AlterResource;

/// Each request of a client is matched with all subscriptions.
const SUBSCRIPTION_COUNT_MAX: usize = 100;

impl Controller {
    /// `count` includes the subscriptions that the same request has added.
    pub(super) fn alter_client_metrics(
        &self,
        resource: &AlterResource,
        count: &mut usize,
    ) -> Result<Vec<MetadataRecord>, ApiError> {
        let name = resource.name.as_str();
        if !(1..=TEXT_SIZE_MAX).contains(&name.len()) {
            return Err(invalid(format!(
                "A subscription name must have 1 to {TEXT_SIZE_MAX} bytes."
            )));
        }
        let finalized = self
            .image
            .check_finalized(Release::V0_5, "Client telemetry");
        finalized.map_err(invalid)?;
        let current = self.image.client_metrics().get(name);
        let current = current.map(|it| Overrides::clone(it)).unwrap_or_default();
        let wanted = wanted(&resource.change, &current, client_metrics::key)?;
        Subscription::parse(&wanted).map_err(|error| ApiError(error.code(), error.to_string()))?;
        if current.is_empty() && !wanted.is_empty() {
            if *count >= SUBSCRIPTION_COUNT_MAX {
                let message = format!("At most {SUBSCRIPTION_COUNT_MAX} subscriptions can exist.");
                return Err(ApiError(KafkaErrorCode::POLICY_VIOLATION, message));
            }
            *count += 1;
        }
        let subscription = ConfigResource::client_metrics(name);
        Ok(config_records(&subscription, &current, wanted))
    }
}
