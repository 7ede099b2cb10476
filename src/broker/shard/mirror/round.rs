//! One pass over a mirror's source. A problem with one topic or group does not end it.

use std::collections::BTreeMap;
use std::fmt::Display;

use regex_lite::Regex;
use ringlog_controller::{MirrorRejection, MirrorStep};
use ringlog_protocol::mirror::{SupervisorReport, UncopiedOffset};
use ringlog_protocol::types::NodeId;
use ringlog_state::metadata::{MirrorImage, TopicSelection, mirror_pattern};

use super::commands::submit_mirror_step;
use super::listing::Listing;
use super::source::{Source, SourceError};
use crate::shard::kernel::core::Shard;

/// The length of each list in a report.
pub(super) const REPORTED_MAX: usize = 100;

/// The characters of one problem.
const PROBLEM_SIZE_MAX: usize = 1000;

/// One epoch of a mirror, as a task on any shard follows it.
pub(super) struct Followed {
    pub(super) shard: Shard,
    /// This cluster's.
    pub(super) cluster_id: String,
    pub(super) mirror: MirrorImage,
    pub(super) topics: TopicSelection,
    pub(super) groups: Option<Regex>,
}

impl Followed {
    pub(super) fn new(
        shard: &Shard,
        cluster_id: &str,
        mirror: &MirrorImage,
    ) -> Result<Followed, MirrorRejection> {
        let compile = |pattern: &str| mirror_pattern(pattern).map_err(MirrorRejection::invalid);
        Ok(Followed {
            shard: shard.clone(),
            cluster_id: cluster_id.to_owned(),
            topics: mirror.selection().map_err(MirrorRejection::invalid)?,
            groups: mirror.spec.groups.as_deref().map(compile).transpose()?,
            mirror: mirror.clone(),
        })
    }

    /// An existing copy continues even if it is no longer selected.
    pub(super) fn follows(&self, topic: &str) -> bool {
        self.topics.contains(topic)
            || self
                .shard
                .image()
                .mirror_has_topic(&self.mirror.name, topic)
    }

    pub(super) async fn connect(&self) -> Result<Source, SourceError> {
        Source::of(&self.shard.core, &self.mirror).await
    }

    pub(super) async fn submit(&self, step: MirrorStep) -> Result<(), MirrorRejection> {
        submit_mirror_step(&self.shard.core, &self.mirror, step).await
    }
}

pub(super) struct Round<'a> {
    pub(super) followed: &'a Followed,
    pub(super) source: &'a Source,
    pub(super) listing: Listing,
    /// The source broker that returned the listing.
    pub(super) node: NodeId,
    pub(super) report: SupervisorReport,
    /// Each group that would skip records, with one of its offsets.
    pub(super) skips: BTreeMap<String, UncopiedOffset>,
}

/// Collects what went wrong in a round.
pub(super) trait Problems {
    fn add_problem(&mut self, problem: impl Display);

    /// Records an error as a problem.
    fn check<T>(&mut self, result: Result<T, impl Display>) -> Option<T> {
        result.map_err(|error| self.add_problem(error)).ok()
    }
}

impl Problems for SupervisorReport {
    fn add_problem(&mut self, problem: impl Display) {
        let problem: String = problem.to_string().chars().take(PROBLEM_SIZE_MAX).collect();
        if self.problems.len() < REPORTED_MAX && !self.problems.contains(&problem) {
            self.problems.push(problem);
        }
    }
}

impl<'a> Round<'a> {
    pub(super) async fn begin(
        followed: &'a Followed,
        source: &'a Source,
    ) -> Result<Round<'a>, SourceError> {
        let (node, listing) = source.list(&|it| followed.follows(it)).await?;
        Ok(Round {
            followed,
            source,
            listing,
            node,
            report: SupervisorReport::default(),
            skips: BTreeMap::new(),
        })
    }
}
