//! An operator's commands: create, pause, resume, force a promotion, and delete.

use std::collections::BTreeSet;
use std::sync::Arc;

use ringlog_config::{Overrides, RESTORED_FROM};
use ringlog_protocol::MirrorSpec;
use ringlog_protocol::types::{KafkaErrorCode, MirrorPhase, Release};
use ringlog_state::metadata::{
    MetadataRecord, MirrorImage, MirrorRecord, can_be_mirrored, validate_topic_name,
};

use super::patterns::check_patterns;
use super::request::{MirrorChange, MirrorRejection, MirrorRequest};
use super::steps::PARTITIONS_MAX;
use crate::{Controller, DirectorySpace};

const MIRRORS_MAX: usize = 32;

/// The bytes of a mirror's options, as JSON.
const SPEC_SIZE_MAX: usize = 64 << 10;

pub(super) type Decided = Result<Vec<MetadataRecord>, MirrorRejection>;

/// Runs the checks that depend on neither cluster. `stored` has the options that `spec` replaces.
pub fn check_mirror_spec(
    name: &str,
    spec: &MirrorSpec,
    stored: Option<&MirrorSpec>,
) -> Result<(), MirrorRejection> {
    let invalid = |message: &str| Err(MirrorRejection::invalid(message));
    if validate_topic_name(name).is_err() {
        return invalid("A mirror's name has 1 to 249 ASCII letters, digits, '.', '_' and '-'.");
    }
    if !serde_json::to_vec(spec).is_ok_and(|json| json.len() <= SPEC_SIZE_MAX) {
        return invalid("The mirror's options exceed 64 KiB. Use shorter patterns.");
    }
    check_patterns(spec, stored)?;
    if spec.topics.is_empty() {
        return invalid("The pattern for topics is empty. Use .* for all topics.");
    }
    if !can_be_mirrored(&spec.topics) {
        return invalid("An internal topic cannot be mirrored. Groups' offsets follow anyway.");
    }
    if spec
        .source_config
        .as_ref()
        .is_some_and(|it| !it.starts_with('/'))
    {
        return invalid("The file with the source's properties needs an absolute path.");
    }
    if spec.rate_limit == Some(0) || spec.replication_factor.is_some_and(|it| it < 1) {
        return invalid("The rate limit and the replication factor must be positive.");
    }
    if spec
        .sync_interval_ms
        .is_some_and(|it| !(50..=3_600_000).contains(&it))
    {
        return invalid("The sync interval must be between 50 ms and one hour.");
    }
    // Leaders need the source's values to detect expired tombstones.
    for key in ["cleanup.policy", "delete.retention.ms"] {
        if spec.configs.contains_key(key) {
            return invalid(&format!(
                "{key} follows the source. Change it there, or here after the promotion."
            ));
        }
    }
    if spec.configs.contains_key(RESTORED_FROM) {
        return invalid("A mirrored topic cannot be restored from the object store.");
    }
    Ok(())
}

/// Returns the record of a mirror's next epoch.
pub(super) fn successor(
    mirror: &MirrorImage,
    edit: impl FnOnce(&mut MirrorImage),
) -> MetadataRecord {
    let mut next = mirror.clone();
    next.epoch += 1;
    edit(&mut next);
    if !next.is_restored {
        next.trusted.clear();
    }
    MetadataRecord::Mirror(MirrorRecord::Mirror(Arc::new(next)))
}

impl Controller {
    /// Returns the records of one atomic change. `index` is its position in the metadata log, and
    /// `directories` are those in which a single node may create partitions.
    pub fn decide_mirror(
        &self,
        index: u64,
        directories: &[DirectorySpace],
        MirrorRequest { name, change }: MirrorRequest,
    ) -> Result<Vec<MetadataRecord>, MirrorRejection> {
        use MirrorPhase::{Paused, Promoted, Promoting, Running};
        let finalized = self.image.check_finalized(Release::V0_4, "A mirror");
        finalized.map_err(|it| MirrorRejection::new(KafkaErrorCode::UNSUPPORTED_VERSION, it))?;
        let mirror = self.image.mirror(&name);
        let phase = mirror.map(|it| it.phase);
        let mirror = mirror.ok_or_else(MirrorRejection::not_found);
        match (change, phase) {
            (
                MirrorChange::Create {
                    spec,
                    source_cluster_id,
                    topics,
                    start_offsets,
                },
                _,
            ) => {
                let new = MirrorImage {
                    name: name.into(),
                    // Above every epoch of a deleted mirror with this name.
                    epoch: index,
                    phase: Running,
                    source_cluster_id,
                    spec: *spec,
                    gaps_accepted_at: 0,
                    verified_end_sum: None,
                    is_restored: false,
                    trusted: Default::default(),
                    split_topics: Default::default(),
                    start_offsets: start_offsets.into_iter().collect(),
                };
                self.create_mirror(new, &topics)
            }
            (
                MirrorChange::Pause | MirrorChange::Resume { .. } | MirrorChange::Split { .. },
                Some(Promoting | Promoted),
            ) => {
                let message = "The mirror is promoted or being promoted, which cannot be undone.";
                Err(MirrorRejection::invalid(message))
            }
            (MirrorChange::Barrier, _)
            | (MirrorChange::Pause, Some(Paused))
            | (MirrorChange::ForcePromotion, Some(Promoted)) => Ok(Vec::new()),
            (MirrorChange::Pause, _) => Ok(vec![successor(mirror?, |it| it.phase = Paused)]),
            (
                MirrorChange::Resume {
                    gaps_accepted_at,
                    trusted,
                    skipped,
                },
                _,
            ) => self.resume_mirror(mirror?, gaps_accepted_at, &trusted, &skipped),
            (MirrorChange::ForcePromotion, _) => Ok(force_promotion(mirror?)),
            (MirrorChange::Split { into, topics }, _) => {
                self.split_mirror(mirror?, &into, &topics, index)
            }
            (MirrorChange::Delete, _) => self.delete_mirror(mirror?),
            (MirrorChange::Step(epoch, step), _) => {
                self.decide_mirror_step(mirror?, epoch, step, directories)
            }
        }
    }

    fn create_mirror(&self, new: MirrorImage, topics: &[String]) -> Decided {
        let old = self.image.mirror(&new.name);
        check_mirror_spec(&new.name, &new.spec, old.map(|it| &it.spec))?;
        self.check_mirror_settings(&new.spec)?;
        if new.spec.needs_upgrade() || !new.start_offsets.is_empty() {
            MirrorRejection::unless_finalized(&self.image, "This option of a mirror")?;
        }
        if new.start_offsets.len() > PARTITIONS_MAX {
            let message = format!("A mirror has at most {PARTITIONS_MAX} partitions. Use several.");
            return Err(MirrorRejection::invalid(message));
        }
        if let Some(old) = old {
            return self.replace_mirror_options(old, new, topics);
        }
        self.check_mirror_count()?;
        self.check_added_topics(&new, topics)?;
        Ok(vec![MetadataRecord::Mirror(MirrorRecord::Mirror(
            Arc::new(new),
        ))])
    }

    pub(super) fn check_mirror_count(&self) -> Result<(), MirrorRejection> {
        if self.image.mirrors().len() < MIRRORS_MAX {
            return Ok(());
        }
        let message = format!("A cluster has at most {MIRRORS_MAX} mirrors. Delete one.");
        Err(MirrorRejection::new(
            KafkaErrorCode::POLICY_VIOLATION,
            message,
        ))
    }

    fn check_added_topics(
        &self,
        mirror: &MirrorImage,
        topics: &[String],
    ) -> Result<(), MirrorRejection> {
        // Another mirror may not have created its topics yet.
        for other in self.image.mirrors() {
            if other.phase != MirrorPhase::Promoted
                && other.source_cluster_id == mirror.source_cluster_id
                && let Ok(selection) = other.selection()
                && let Some(topic) = topics.iter().find(|it| selection.contains(it))
            {
                return Err(already_mirrored(topic, &other.name));
            }
        }
        topics
            .iter()
            .try_for_each(|it| self.check_mirror_target(it))
    }

    fn replace_mirror_options(
        &self,
        old: &MirrorImage,
        new: MirrorImage,
        topics: &[String],
    ) -> Decided {
        check_same_mirror(old, &new)?;
        if old.spec.topics != new.spec.topics {
            MirrorRejection::unless_finalized(&self.image, "Changing a mirror's topics")?;
        }
        let selected = old.selection().map_err(MirrorRejection::invalid)?;
        let is_added =
            |it: &&String| !selected.contains(it) && !self.image.mirror_has_topic(&old.name, it);
        self.check_added_topics(
            old,
            &Vec::from_iter(topics.iter().filter(is_added).cloned()),
        )?;
        let copied = BTreeSet::from_iter(
            self.image
                .topics_of_mirror(&old.name)
                .map(|it| it.1.source_topic_id),
        );
        let mut next = MirrorImage {
            spec: new.spec,
            ..old.clone()
        };
        // An existing copy keeps its start.
        next.start_offsets
            .retain(|of, _| copied.contains(&of.topic_id));
        let starts = new.start_offsets.into_iter();
        next.start_offsets
            .extend(starts.filter(|(of, _)| !copied.contains(&of.topic_id)));
        let mut records = Vec::from_iter((next != *old).then(|| successor(&next, |_| ())));
        // Credentials must not go to brokers that another address or connection has named.
        if !old.spec.has_same_access(&next.spec) {
            records.extend(self.record_source_brokers(old, Vec::new())?);
        }
        Ok(records)
    }

    fn check_mirror_settings(&self, spec: &MirrorSpec) -> Result<(), MirrorRejection> {
        let broker_count = self.image.brokers().count();
        if let Some(factor) = spec
            .replication_factor
            .filter(|it| *it as usize > broker_count)
        {
            let message = format!(
                "The replication factor {factor} exceeds the number of brokers, {broker_count}."
            );
            return Err(MirrorRejection::new(
                KafkaErrorCode::INVALID_REPLICATION_FACTOR,
                message,
            ));
        }
        // The source's values will replace this cluster's defaults.
        let unlimited = [
            ("cleanup.policy", "delete"),
            ("retention.ms", "-1"),
            ("retention.bytes", "-1"),
        ];
        let mut configs = Overrides::from(unlimited.map(|(key, value)| (key.into(), value.into())));
        configs.extend(spec.configs.clone());
        let resolved = self.dynamic().topic(&configs).map_err(|it| it.to_string());
        resolved
            .and_then(|_| self.check_tiered_topic("", &Overrides::new(), &configs))
            .map_err(|message| MirrorRejection::new(KafkaErrorCode::INVALID_CONFIG, message))
    }

    /// Checks that a mirror may create a topic of this name.
    pub(super) fn check_mirror_target(&self, name: &str) -> Result<(), MirrorRejection> {
        if !can_be_mirrored(name) {
            let message = format!("The internal topic `{name}` cannot be mirrored.");
            return Err(MirrorRejection::invalid(message));
        }
        let Some(topic) = self.image.topic_by_name(name) else {
            return Ok(());
        };
        if let Some(mirrored) = self.image.mirrored_topic(topic.topic_id) {
            return Err(already_mirrored(name, &mirrored.mirror));
        }
        let message =
            format!("Topic `{name}` already exists here. Use a pattern that excludes it.");
        Err(MirrorRejection::new(
            KafkaErrorCode::TOPIC_ALREADY_EXISTS,
            message,
        ))
    }

    /// Releasing unsealed topics would leave the source's producers and transactions in them.
    fn delete_mirror(&self, mirror: &MirrorImage) -> Decided {
        if let Some((topic, _)) = self.image.topics_of_mirror(&mirror.name).next() {
            let alternative = if mirror.is_restored {
                "They may have records that were written here before the restore."
            } else {
                "To discard them, run `mirror pause` and delete them."
            };
            return Err(MirrorRejection::invalid(format!(
                "The mirror still has topics, such as `{}`. To keep them, run `mirror promote` \
                 first. {alternative}",
                topic.name
            )));
        }
        Ok(vec![MetadataRecord::Mirror(MirrorRecord::Remove(
            Arc::clone(&mirror.name),
        ))])
    }
}

fn force_promotion(mirror: &MirrorImage) -> Vec<MetadataRecord> {
    if mirror.phase == MirrorPhase::Promoting && mirror.verified_end_sum.is_none() {
        return Vec::new();
    }
    vec![successor(mirror, |it| {
        (it.phase, it.verified_end_sum) = (MirrorPhase::Promoting, None);
    })]
}

fn check_same_mirror(old: &MirrorImage, new: &MirrorImage) -> Result<(), MirrorRejection> {
    let conflict = if matches!(old.phase, MirrorPhase::Promoting | MirrorPhase::Promoted) {
        "is promoted or being promoted"
    } else if old.source_cluster_id != new.source_cluster_id {
        "copies another cluster"
    } else {
        return Ok(());
    };
    let message = format!("The mirror already exists, and {conflict}. Choose another name.");
    Err(MirrorRejection::new(
        KafkaErrorCode::DUPLICATE_RESOURCE,
        message,
    ))
}

fn already_mirrored(topic: &str, mirror: &str) -> MirrorRejection {
    let message = format!(
        "Topic `{topic}` is already mirrored by `{mirror}`. Use a pattern that excludes it."
    );
    MirrorRejection::new(KafkaErrorCode::TOPIC_ALREADY_EXISTS, message)
}
