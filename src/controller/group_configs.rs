//! Changes to the settings of groups. As in Kafka, they exist independently of the group.

use ringlog_config::{VALUE_SIZE_MAX, group_overrides};
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_state::metadata::{ConfigResource, MetadataRecord};

use super::alter_configs::{ApiError, config_records, invalid, wanted};
use super::machine::Controller;
use super::request::AlterResource;

/// The number of groups that may have settings. Each change copies the image's map of them.
pub(super) const CONFIGURED_GROUPS_MAX: usize = 10_000;

impl Controller {
    /// `room` is the number of further groups that may get settings.
    pub(super) fn alter_group(
        &self,
        resource: &AlterResource,
        room: &mut usize,
    ) -> Result<Vec<MetadataRecord>, ApiError> {
        if resource.name.is_empty() {
            let message = "Default group resources are not allowed.";
            return Err(invalid(message.to_owned()));
        }
        if resource.name.len() > VALUE_SIZE_MAX {
            let message = format!("A group ID must be no longer than {VALUE_SIZE_MAX} bytes.");
            return Err(invalid(message));
        }
        let current = self.image.group_config(&resource.name);
        let current = current.cloned().unwrap_or_default();
        let wanted = wanted(&resource.change, &current, group_overrides::key)?;
        let wanted = group_overrides::validate(&self.config.settings, &wanted)
            .map_err(|message| ApiError(KafkaErrorCode::INVALID_CONFIG, message))?;
        let storable = self.image.check_storable(&current, &wanted);
        storable.map_err(|message| ApiError(KafkaErrorCode::INVALID_CONFIG, message))?;
        if current.is_empty() && !wanted.is_empty() {
            *room = room.checked_sub(1).ok_or_else(|| {
                let message = format!(
                    "At most {CONFIGURED_GROUPS_MAX} groups can have settings. Delete those of \
                     groups that no longer exist."
                );
                ApiError(KafkaErrorCode::POLICY_VIOLATION, message)
            })?;
        }
        let group = ConfigResource::group(resource.name.as_str());
        Ok(config_records(&group, &current, wanted))
    }
}
