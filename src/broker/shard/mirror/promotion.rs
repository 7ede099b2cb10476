//! The checks before a promotion begins, and before it makes the topics writable.
//!
//! Sealing cannot be undone, so the first check finds what it can while the mirror still runs. The
//! second finds what the source accepted meanwhile; the topics then stay read-only until the
//! operator forces the promotion.

use std::collections::BTreeSet;

use ringlog_controller::{MirrorRejection, MirrorStep};
use ringlog_protocol::types::{CopyState, KafkaErrorCode, SourceCommit, TopicPartition};

use super::listing::Lookup;
use super::round::{Followed, Problems, Round};
use super::rules::{self, Ends, Statuses};
use super::source::SourceError;
use super::status::partition_view;

/// The groups that a rejection names.
pub(super) const NAMED_GROUPS_MAX: usize = 20;

const OFFSETS_PENDING: &str = "the promotion waits until all groups' offsets are copied";

const WRITTEN_LATE: &str = "the source has changed since the promotion began, so records may be \
    missing here; accept that with `mirror promote --force`";

impl From<SourceError> for MirrorRejection {
    fn from(error: SourceError) -> MirrorRejection {
        MirrorRejection::not_ready(error)
    }
}

fn sum(ends: &Ends) -> u64 {
    ends.values()
        .fold(0, |sum, &end| sum.wrapping_add_signed(end))
}

impl Followed {
    /// Returns the statuses of all partitions, or fails unless each is in `state`.
    pub(super) async fn all_in(&self, state: CopyState) -> Result<Statuses, MirrorRejection> {
        let mut reported = self.shard.gather_mirror_reports().await.partitions;
        let (image, mut all) = (self.shard.image(), Statuses::new());
        for (topic, of) in image.partitions_of_mirror(&self.mirror.name) {
            let key = TopicPartition::new(&**topic, of.partition);
            match reported.remove(&of) {
                Some(status) if status.state == state => all.insert(key, (of, status)),
                None => {
                    return Err(MirrorRejection::not_ready(format!(
                        "no leader reports {key}"
                    )));
                }
                Some(status) => {
                    let view = partition_view(&image, topic, of, Some(&status));
                    let parts = [
                        Some(format!("{key} is {}", view.state)),
                        view.reason,
                        view.remedy,
                    ];
                    let parts: Vec<String> = parts.into_iter().flatten().collect();
                    return Err(MirrorRejection::not_ready(parts.join("; ")));
                }
            };
        }
        Ok(all)
    }

    /// Returns the step that begins a promotion, if the source has nothing that is not here.
    pub(super) async fn verify_complete(
        &self,
        waived_groups: &BTreeSet<String>,
    ) -> Result<MirrorStep, MirrorRejection> {
        let source = self.connect().await?;
        let mut round = Round::begin(self, &source).await?;
        let topics = round.describe_topics().await;
        round.follow_metadata(&topics).await;
        if let Some(problem) = round.report.problems.first() {
            return Err(MirrorRejection::not_ready(problem));
        }

        let statuses = self.all_in(CopyState::Copying).await?;
        if self.mirror.is_restored {
            return Err(MirrorRejection::not_ready(
                "the settings have not followed since the restore",
            ));
        }
        round.check_share_groups(waived_groups).await?;
        // Offsets are capped at the copy's end, so this holds only if the ends match afterwards.
        round.compare_groups(waived_groups).await?;
        let ends = round.confirmed_ends().await?;
        rules::check_complete(&ends, &statuses).map_err(MirrorRejection::not_ready)?;

        let mut verified: Vec<_> = statuses.values().map(|(of, _)| *of).collect();
        verified.sort_unstable();
        Ok(MirrorStep::BeginPromotion {
            verified,
            end_sum: sum(&ends),
        })
    }
}

impl Round<'_> {
    /// Copies the offsets, and fails if a group that is not `waived` would skip records.
    async fn compare_groups(&mut self, waived: &BTreeSet<String>) -> Result<(), MirrorRejection> {
        self.follow_offsets().await;
        if self.report.offsets_age_ms.is_none() {
            let problem = self.report.problems.first().map(String::as_str);
            return Err(MirrorRejection::not_ready(
                problem.unwrap_or(OFFSETS_PENDING),
            ));
        }
        self.skips.retain(|group_id, _| !waived.contains(group_id));
        if self.skips.is_empty() {
            return Ok(());
        }
        let image = self.followed.shard.image();
        let named = self
            .skips
            .iter()
            .take(NAMED_GROUPS_MAX)
            .map(|(group_id, it)| {
                let topic = image
                    .topic(it.partition.topic_id)
                    .map_or("", |it| &*it.name);
                let local = it.local.map_or("no offset".to_owned(), |it| it.to_string());
                let (index, source) = (it.partition.partition, it.source);
                format!("`{group_id:.249}` ({topic}-{index}: {source} at the source, {local} here)")
            });
        let message = format!(
            "{} of the source's groups would skip records: {}. Stop their consumers here and reset \
             their offsets to the source's, or accept that with --waive-group GROUP.",
            self.skips.len(),
            Vec::from_iter(named).join(", ")
        );
        Err(MirrorRejection::new(
            KafkaErrorCode::POLICY_VIOLATION,
            message,
        ))
    }

    async fn confirmed_ends(&self) -> Result<Ends, SourceError> {
        let ends = self.source.offsets(&self.listing, Lookup::LogEnd).await?;
        self.source
            .confirm(&self.listing, &|it| self.followed.follows(it))
            .await?;
        Ok(ends)
    }

    /// Copies the offsets a last time, and adds a problem unless the source is still as verified.
    /// Returns the commits that can be repeated here if there is no problem.
    pub(super) async fn verify_unchanged(
        &mut self,
        sealed: &Statuses,
    ) -> Result<Vec<SourceCommit>, SourceError> {
        let mut commits = Vec::new();
        // Offsets of a source that has moved on could point past the copied records.
        if self.check_ends(sealed).await? {
            self.follow_offsets().await;
            if self.report.offsets_age_ms.is_none() {
                self.report.add_problem(OFFSETS_PENDING);
            }
            commits = Box::pin(self.find_commits()).await?.repeatable;
            self.check_ends(sealed).await?;
        }
        Ok(commits)
    }

    async fn check_ends(&mut self, sealed: &Statuses) -> Result<bool, SourceError> {
        let ends = self.confirmed_ends().await?;
        let is_unchanged = self
            .followed
            .mirror
            .has_verified_ends(ends.values().copied())
            && rules::covers(&ends, sealed);
        if !is_unchanged {
            self.report.needs_force = true;
            let alternative = if self.followed.mirror.is_restored {
                ""
            } else {
                ", or delete the topics and the mirror here and start again"
            };
            self.report
                .add_problem(format!("{WRITTEN_LATE}{alternative}"));
        }
        Ok(is_unchanged)
    }
}
