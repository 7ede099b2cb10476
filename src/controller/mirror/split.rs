//! Moves some of a mirror's topics to a new mirror, which can be promoted by itself.

use std::collections::BTreeSet;
use std::sync::Arc;

use ringlog_config::security::acl::{Acl, PatternType, ResourceType};
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_state::metadata::{MetadataRecord, MirrorImage, MirrorRecord, mirror_pattern};

use super::commands::{Decided, check_mirror_spec, successor};
use super::patterns::reject_comma_list;
use super::request::MirrorRejection;
use crate::Controller;

/// The bytes of the names that a mirror remembers to have split off.
const SPLIT_NAMES_SIZE_MAX: usize = 512 << 10;

impl Controller {
    /// `index` is the change's position in the metadata log, which is above every epoch.
    pub(super) fn split_mirror(
        &self,
        old: &MirrorImage,
        into: &str,
        pattern: &str,
        index: u64,
    ) -> Decided {
        MirrorRejection::unless_finalized(&self.image, "Splitting a mirror")?;
        reject_comma_list("topics", pattern)?;
        let pattern = mirror_pattern(pattern).map_err(|it| {
            MirrorRejection::invalid(format!("The pattern for topics is not valid: {it}"))
        })?;
        let moved = Vec::from_iter(
            self.image
                .topics_of_mirror(&old.name)
                .filter(|it| pattern.is_match(&it.0.name)),
        );
        if self.image.mirror(into).is_some() {
            let has_moved =
                |it: &String| pattern.is_match(it) && self.image.mirror_has_topic(into, it);
            if moved.is_empty() && old.split_topics.iter().any(has_moved) {
                return Ok(Vec::new());
            }
            let message = format!("Mirror `{into}` already exists. Choose another name.");
            return Err(MirrorRejection::new(
                KafkaErrorCode::DUPLICATE_RESOURCE,
                message,
            ));
        }
        let names = BTreeSet::from_iter(moved.iter().map(|it| it.0.name.to_string()));
        check_names(old, &names)?;
        self.check_mirror_count()?;
        let mut new = MirrorImage {
            name: into.into(),
            epoch: index,
            split_topics: BTreeSet::new(),
            ..old.clone()
        };
        // Later topics stay with the old mirror, even if they match.
        new.spec.topics = Vec::from_iter(names.iter().map(|it| it.replace('.', r"\."))).join("|");
        check_mirror_spec(into, &new.spec, Some(&old.spec))?;
        let name = Arc::clone(&new.name);
        let brokers = self.image.mirror_source_brokers(&old.name).to_vec();
        let mut records = vec![
            MirrorRecord::Mirror(Arc::new(new)),
            MirrorRecord::SourceEpoch(name.clone(), self.image.mirror_source_epoch(&old.name)),
            MirrorRecord::SourceBrokers(name.clone(), brokers),
        ];
        for (topic, mirrored) in moved {
            let mut mirrored = mirrored.clone();
            mirrored.mirror = name.clone();
            records.push(MirrorRecord::Topic(topic.topic_id, mirrored));
        }
        records.extend(self.move_acls(&old.name, &name, &names));
        let rest = successor(old, |it| it.split_topics.extend(names));
        Ok(records
            .into_iter()
            .map(MetadataRecord::Mirror)
            .chain([rest])
            .collect())
    }

    /// The old mirror would remove the ACLs of topics that it no longer has.
    fn move_acls(
        &self,
        from: &Arc<str>,
        to: &Arc<str>,
        topics: &BTreeSet<String>,
    ) -> impl Iterator<Item = MirrorRecord> {
        let moved = self
            .image
            .acls_of_mirror(from)
            .filter(|it| names_any(it, topics));
        moved.flat_map(move |acl| {
            [(from, false), (to, true)].map(|(mirror, is_copied)| MirrorRecord::Acl {
                mirror: Arc::clone(mirror),
                acl: acl.clone(),
                is_copied,
            })
        })
    }
}

fn check_names(old: &MirrorImage, names: &BTreeSet<String>) -> Result<(), MirrorRejection> {
    let size: usize = old.split_topics.union(names).map(String::len).sum();
    let fault = if names.is_empty() {
        "None of the mirror's topics matches the pattern."
    } else if size > SPLIT_NAMES_SIZE_MAX {
        "The names of the topics that were split off exceed 512 KiB. Promote the rest together."
    } else {
        return Ok(());
    };
    Err(MirrorRejection::invalid(fault))
}

fn names_any(acl: &Acl, topics: &BTreeSet<String>) -> bool {
    let is_named = |topic: &String| {
        *topic == acl.name
            || (acl.pattern_type == PatternType::Prefixed && topic.starts_with(&acl.name))
    };
    acl.resource_type == ResourceType::Topic
        && topics
            .range(acl.name.clone()..)
            .next()
            .is_some_and(is_named)
}
