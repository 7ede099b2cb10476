//! Checks that a source can be copied, and creates or changes its mirror.

use super::commands::{CHECK_TIME_MAX, OPTIONAL_TIME_MAX};
use super::listing::Listing;
use super::round::Round;
use super::source::{FETCH_BY_NAME, Source, SourceError, fetch_version};
use super::topics::{TOPICS_PER_REQUEST, check_loop};
use crate::config::Overrides;
use crate::controller::{MirrorChange, MirrorRejection, check_mirror_spec};
use crate::metadata::mirror_pattern;
use crate::protocol::mirror::MirrorSpec;
use crate::shard::core::Shard;
use crate::types::NodeId;

impl Shard {
    pub(super) async fn create_mirror(
        &self,
        cluster_id: &str,
        name: &str,
        spec: &MirrorSpec,
    ) -> Result<(), MirrorRejection> {
        check_mirror_spec(name, spec)?;
        if spec.needs_upgrade() {
            // A controller of release 0.4.0 would ignore the option.
            MirrorRejection::unless_finalized(&self.image(), "This option of a mirror")?;
        }
        let reactor = &self.core.reactor;
        let checked = reactor
            .timeout(CHECK_TIME_MAX, self.check_source(cluster_id, name, spec))
            .await;
        let checked = checked.unwrap_or_else(|| Err(SourceError::TimedOut.into()));
        let (source, topics) = checked.map_err(MirrorRejection::invalid)?;
        let change = MirrorChange::Create {
            spec: Box::new(spec.clone()),
            source_cluster_id: source.cluster_id.clone(),
            topics,
        };
        self.core.change_mirror(name, change).await?;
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
    ) -> Result<(Source, Vec<String>), MirrorRejection> {
        let source = Source::discover(&self.core, name, spec).await?;
        if source.cluster_id == cluster_id {
            return Err(MirrorRejection::invalid(format!(
                "The source has this cluster's ID, {cluster_id}, so the mirror would be a loop. A \
                 cluster cannot mirror itself, or another that was formatted with the same ID."
            )));
        }
        let pattern = mirror_pattern(&spec.topics).map_err(MirrorRejection::invalid)?;
        let (node, listing) = source.list(&pattern).await?;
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
        Ok((source, listing.topics.into_keys().collect()))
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
