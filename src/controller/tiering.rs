//! Checks the settings of tiered and restored topics.
//!
//! **Invariant:** no two live topics use the same directory of the object store. The later one
//! would fence the earlier, and deleting it would delete the other's records.

use ringlog_config::{
    DISABLE_COUNT, InvalidTopicConfig, Overrides, REMOTE_STORAGE_ENABLE, RESTORED_FROM,
    RestoreSource, check_tiering, disable_count, is_tiered,
};
use ringlog_protocol::types::Release;
use ringlog_state::metadata::{ConfigResource, MetadataRecord, is_internal_topic};

use super::machine::Controller;
use super::request::ConfigChange;

impl Controller {
    /// Checks the overrides that the topic `name` would have instead of `current`. Like the other
    /// errors here, the error is the message of an `INVALID_CONFIG` response.
    pub(super) fn check_tiered_topic(
        &self,
        name: &str,
        current: &Overrides,
        wanted: &Overrides,
    ) -> Result<(), String> {
        if is_tiered(wanted) && is_internal_topic(name) {
            return Err(format!(
                "The internal topic {name} cannot use remote log storage, because its coordinator \
                 loads the whole log from the local disk."
            ));
        }
        if wanted
            .get(DISABLE_COUNT)
            .is_some_and(|it| current.get(DISABLE_COUNT) != Some(it))
        {
            return Err(format!(
                "{DISABLE_COUNT} is read-only: the controller sets it."
            ));
        }
        check_tiering(self.dynamic().settings(), wanted, is_tiered(current))
    }

    /// Carries the count of switches over into `wanted`, and raises it if tiering is switched off.
    pub(super) fn count_disabling(&self, current: &Overrides, wanted: &mut Overrides) {
        let is_counted = is_tiered(current)
            && !is_tiered(wanted)
            && self.image.finalized_release() >= Release::V0_4;
        let count = disable_count(current) + u64::from(is_counted);
        if count > 0 {
            wanted.insert(DISABLE_COUNT.to_owned(), count.to_string());
        }
    }

    /// Checks the restore source of a new topic, if it has one. `earlier` are the records of the
    /// topics that the same request creates.
    pub(super) fn check_restore(
        &self,
        configs: &Overrides,
        partition_count: usize,
        earlier: &[MetadataRecord],
    ) -> Result<(), String> {
        let Some(text) = configs.get(RESTORED_FROM) else {
            return Ok(());
        };
        let invalid = |reason: &str| {
            let error = InvalidTopicConfig::InvalidValue {
                name: RESTORED_FROM.to_owned(),
                value: text.clone(),
                reason: reason.to_owned(),
            };
            error.to_string()
        };
        let source: RestoreSource = text.parse().map_err(invalid)?;
        if !is_tiered(configs) {
            let reason = format!("A restored topic needs {REMOTE_STORAGE_ENABLE}=true");
            return Err(invalid(&reason));
        }
        if source.end_offsets.len() != partition_count {
            return Err(invalid(&format!(
                "Value must have one end offset for each of the {partition_count} partitions"
            )));
        }
        if !source.lenders.is_empty() {
            // Release 0.3.0 ignores this value, so its replicas would start at offset 0.
            self.check_node_releases(Release::V0_4).map_err(|reason| {
                format!("A restore without --take-over is not possible yet: {reason}")
            })?;
        }
        match self.user_of(&source, earlier) {
            None => Ok(()),
            Some(topic) => Err(format!(
                "The store directory {} belongs to the topic '{topic}' of this cluster, so it \
                 cannot be restored here.",
                source.directory
            )),
        }
    }

    /// Returns the name of the topic that uses the directory of `source`.
    fn user_of<'a>(
        &'a self,
        source: &RestoreSource,
        earlier: &'a [MetadataRecord],
    ) -> Option<&'a str> {
        let has_directory = |text: &String| {
            let directory = text.trim().split(':').next();
            directory == Some(&source.directory)
        };
        let original = source.topic_id().and_then(|id| self.image.topic(id));
        let live = original.or_else(|| {
            self.image.topics().find(|topic| {
                let configs = self
                    .image
                    .config(&ConfigResource::topic(topic.name.clone()));
                (configs.and_then(|it| it.get(RESTORED_FROM))).is_some_and(has_directory)
            })
        });
        live.map(|topic| &*topic.name).or_else(|| {
            earlier.iter().find_map(|record| match record {
                MetadataRecord::Config(it) if it.key == RESTORED_FROM => {
                    let is_user = it.value.as_ref().is_some_and(has_directory);
                    is_user.then_some(&*it.resource.name)
                }
                _ => None,
            })
        })
    }
}

/// Carries a topic's restore source over into `wanted`. A request may repeat it, and one that
/// replaces all settings may omit it.
pub(super) fn keep_restore_source(
    change: &ConfigChange,
    current: &Overrides,
    wanted: &mut Overrides,
) -> Result<(), String> {
    let stored = current.get(RESTORED_FROM);
    let is_kept = match wanted.get(RESTORED_FROM) {
        Some(text) => stored.is_some_and(|stored| stored.trim() == text.trim()),
        None => stored.is_none() || matches!(change, ConfigChange::Replace(_)),
    };
    if !is_kept {
        return Err(format!(
            "{RESTORED_FROM} is read-only: `ringlog topic restore` sets it when it creates a topic."
        ));
    }
    wanted.extend(stored.map(|text| (RESTORED_FROM.to_owned(), text.clone())));
    Ok(())
}
