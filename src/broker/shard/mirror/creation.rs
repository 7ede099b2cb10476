//! Checks that a source can be copied, and creates or changes its mirror.

use ringlog_config::Overrides;
use ringlog_controller::{MirrorChange, MirrorRejection, check_mirror_spec};
use ringlog_protocol::mirror::{MirrorSpec, MirrorStart};
use ringlog_protocol::types::{NodeId, Offset, TopicId, TopicIdPartition};
use ringlog_state::metadata::TopicSelection;

use super::commands::{CHECK_TIME_MAX, OPTIONAL_TIME_MAX, change_mirror};
use super::listing::{Listing, Lookup};
use super::round::Round;
use super::source::{FETCH_BY_NAME, Source, SourceError, fetch_version};
use super::topics::{TOPICS_PER_REQUEST, check_loop};
use crate::shard::kernel::core::Shard;

impl Shard {
    pub(super) async fn create_mirror(
        &self,
        cluster_id: &str,
        name: &str,
        spec: &MirrorSpec,
        start: Option<MirrorStart>,
    ) -> Result<(), MirrorRejection> {
        check_mirror_spec(name, spec, self.image().mirror(name).map(|it| &it.spec))?;
        if spec.needs_upgrade() || start.is_some() {
            // A controller of release 0.4.0 would ignore the option.
            MirrorRejection::unless_finalized(&self.image(), "This option of a mirror")?;
        }
        if spec.copies_acls && self.core.config().lacks_authorizer() {
            return Err(MirrorRejection::invalid(
                "A broker without an authorizer rejects all clients once it has ACLs. Set \
                 authorizer.class.name on every node, or omit --acls.",
            ));
        }
        let reactor = self.core.reactor();
        let check = async {
            let (source, mut listing) = self.check_source(cluster_id, name, spec).await?;
            let topics = listing.topics.keys().cloned().collect();
            listing
                .topics
                .retain(|name, _| self.topic_by_name(name).is_none());
            let change = MirrorChange::Create {
                spec: Box::new(spec.clone()),
                source_cluster_id: source.cluster_id.clone(),
                topics,
                start_offsets: start_offsets(&source, &listing, start).await?,
            };
            Ok::<_, MirrorRejection>((source, change))
        };
        let checked = reactor.timeout(CHECK_TIME_MAX, check).await;
        let checked = checked.unwrap_or_else(|| Err(SourceError::TimedOut.into()));
        let (source, change) = checked.map_err(MirrorRejection::invalid)?;
        change_mirror(&self.core, name, change).await?;
        // A client that asks for a topic before the supervisor's first round could auto-create it.
        let create_topics = async {
            let followed = self.followed(cluster_id, name).ok()?;
            let mut round = Round::begin(&followed, &source).await.ok()?;
            let topics = round.describe_topics().await;
            round.follow_metadata(&topics).await;
            Some(())
        };
        reactor.timeout(OPTIONAL_TIME_MAX, create_topics).await;
        Ok(())
    }

    /// Rejects loops and what cannot be copied, and returns the source with its topics that match.
    async fn check_source(
        &self,
        cluster_id: &str,
        name: &str,
        spec: &MirrorSpec,
    ) -> Result<(Source, Listing), MirrorRejection> {
        let source = Source::discover(&self.core, name, spec).await?;
        if source.cluster_id == cluster_id {
            return Err(MirrorRejection::invalid(format!(
                "The source has this cluster's ID, {cluster_id}, so the mirror would be a loop. A \
                 cluster cannot mirror itself, or another that was formatted with the same ID."
            )));
        }
        let split = self.image().mirror(name).map(|it| it.split_topics.clone());
        let selection = TopicSelection::new(spec, split.unwrap_or_default())
            .map_err(MirrorRejection::invalid)?;
        let (node, listing) = source.list(&|it| selection.contains(it)).await?;
        fetch_version(&source.connection(node).await?, FETCH_BY_NAME)?;
        self.check_source_settings(&source, node, &listing, spec)
            .await?;
        let origins = source.origins(node, cluster_id).await?;
        listing
            .topics
            .keys()
            .try_for_each(|it| check_loop(&origins, it))?;
        if origins.iter().any(|it| it.pattern == spec.topics) {
            return Err(MirrorRejection::invalid(
                "The source mirrors the same pattern from this cluster, so this would be a loop. \
                 Promote or delete the source's mirror first.",
            ));
        }
        Ok((source, listing))
    }

    /// Rejects a new topic that has a setting which is invalid here, and which `spec` leaves alone.
    async fn check_source_settings(
        &self,
        source: &Source,
        node: NodeId,
        listing: &Listing,
        spec: &MirrorSpec,
    ) -> Result<(), MirrorRejection> {
        let (image, broker, none) = (self.image(), self.broker_settings(), Overrides::new());
        let names = listing.topics.keys().map(String::as_str);
        let new = Vec::from_iter(names.filter(|it| image.topic_by_name(it).is_none()));
        for names in new.chunks(TOPICS_PER_REQUEST) {
            for topic in source.describe(node, names).await? {
                // The supervisor reports a denial, which the source can lift at any time.
                let Ok(settings) = topic.settings else {
                    continue;
                };
                let mut configs = settings.changes(&none, &none, |it| broker.topic(it).is_ok());
                configs.retain(|key, _| !spec.configs.contains_key(key));
                if let Err(error) = broker.topic(&configs) {
                    return Err(MirrorRejection::invalid(format!(
                        "Topic `{}` cannot be copied: {error}. Change the setting at the source, \
                         override it with --config, or leave the topic out.",
                        topic.name
                    )));
                }
            }
        }
        Ok(())
    }
}

/// Resolves `start` once, so that no later leader begins at a later offset.
async fn start_offsets(
    source: &Source,
    listing: &Listing,
    start: Option<MirrorStart>,
) -> Result<Vec<(TopicIdPartition, Offset)>, MirrorRejection> {
    let Some(start) = start else {
        return Ok(Vec::new());
    };
    let mut offsets = source.offsets(listing, Lookup::StableEnd).await?;
    if let MirrorStart::Time(time) = start {
        let found = source.offsets(listing, Lookup::Time(time)).await?;
        offsets.extend(found.into_iter().filter(|it| it.1 >= 0));
    }
    let starts = offsets
        .into_iter()
        .filter(|it| it.1 > 0)
        .map(|(key, offset)| {
            let topic_id = listing
                .topics
                .get(&*key.topic)
                .ok_or(SourceError::Changing)?
                .topic_id;
            if topic_id == TopicId::ZERO {
                return Err(MirrorRejection::invalid(
                    "--start-at needs a source that has topic IDs.",
                ));
            }
            Ok((
                TopicIdPartition {
                    topic_id,
                    partition: key.partition,
                },
                offset,
            ))
        });
    starts.collect()
}
