//! Local retention. A segment leaves the disks only if the store still has its objects, and is
//! uploaded again otherwise.
//!
//! A release runs apart from the rounds, so that it does not wait for a slow upload. After a
//! failure the rounds take it over, since they report errors, back off, and may upload.

use std::sync::Arc;

use ringlog_protocol::types::Offset;
use ringlog_storage::log::LogError;
use ringlog_storage::remote::{Manifest, RemoteSegment, find_fault};

use super::rules;
use super::session::{Failure, Leadership};

/// Segments that are checked before the local start moves.
const CHECKED_COUNT_MAX: usize = 64;

/// A listed segment that the store does not have.
struct Missing {
    segment: RemoteSegment,
    fault: String,
}

impl Leadership {
    /// Raises the local start by local retention, and to the partition's start.
    pub(super) fn start_release(&self) {
        let schedule = &self.session.schedule;
        if self.is_leaving()
            || self.wanted_start().is_none()
            || schedule.has_release_failed.get()
            || schedule.is_releasing.replace(true)
        {
            return;
        }
        let this = self.clone();
        let releasing = async move {
            let is_done = matches!(this.release().await, Ok(None));
            this.session.schedule.has_release_failed.set(!is_done);
            this.session.schedule.is_releasing.set(false);
        };
        self.core.reactor().spawn(releasing).detach();
    }

    /// Repeats a failed release, and uploads the first segment that is known to be missing.
    pub(super) async fn repair(&self) -> Result<(), Failure> {
        let has_failed = &self.session.schedule.has_release_failed;
        if has_failed.get() {
            if let Some(missing) = self.release().await? {
                return self.upload_again(&missing).await;
            }
            has_failed.set(false);
        }
        let manifest = self.session.confirmed().ok_or(Failure::Interrupted)?;
        let local = manifest.segments_from(self.replica.local_start());
        let Some(&segment) = local.iter().find(|it| it.is_placeholder()) else {
            return Ok(());
        };
        let fault = "a leader's copy was corrupt".to_owned();
        self.upload_again(&Missing { segment, fault }).await
    }

    /// Returns the local start that retention asks for, if that is higher, and its manifest. It
    /// also rolls an idle segment.
    fn wanted_start(&self) -> Option<(Offset, Arc<Manifest>)> {
        let (policy, log) = (self.policy().ok()?, self.replica.log());
        let manifest = (self.session.confirmed()).filter(|_| policy.config.is_enabled)?;
        let now = self.core.expiry_time();
        let limits = (!policy.config.is_copy_disabled).then_some(policy.local);
        if let Some((limits, time)) = limits.zip(now) {
            log.roll_if_idle(time, |appended_at| limits.is_too_old(appended_at, now));
        }
        let local = rules::LocalLog {
            offsets: self.replica.local_start()..self.replica.high_watermark(),
            // A segment that is uploaded in part counts in full, since it takes that much disk.
            uncopied_size: limits.map_or(0, |_| log.size_after(manifest.end_offset())),
            keeps_last_batch: self.replica.state.role.is_reserved.get(),
        };
        let start = rules::next_local_start(&manifest, &local, limits, now)?;
        Some((start, manifest))
    }

    /// Releases the segments that are due, up to the first that the store lacks.
    async fn release(&self) -> Result<Option<Missing>, Failure> {
        let Some((start, manifest)) = self.wanted_start() else {
            return Ok(None);
        };
        let claim = self.session.claim().ok_or(Failure::Interrupted)?;
        let log = self.replica.log();
        if manifest.start_offset() > self.replica.local_start() {
            log.raise_log_start(manifest.start_offset()).await?;
            self.replica.log_start_moved(&self.core);
        }
        let local = manifest.segments_from(self.replica.local_start()).iter();
        let due = local.take_while(|it| it.end_offset <= start);
        let (mut last, mut outcome) = (None, Ok(None));
        for &segment in due.take(CHECKED_COUNT_MAX) {
            let found = find_fault(&self.store, &self.session.keys, &segment);
            let found = self.unless_leaving(found).await?;
            outcome = found.map(|it| it.map(|fault| Missing { segment, fault }));
            if !matches!(outcome, Ok(None)) {
                break;
            }
            last = Some(segment);
        }
        if let Some(last) = last {
            // The local start must not move while the session reopens and compares it.
            let _permit = self.session.committing.acquire(1).await;
            claim.check().await?;
            self.mark_released(&last).await?;
            self.policy()?;
            log.raise_log_start(last.end_offset).await?;
            self.replica.log_start_moved(&self.core);
        }
        Ok(outcome?)
    }

    async fn upload_again(&self, Missing { segment, fault }: &Missing) -> Result<(), Failure> {
        let (session, end) = (&self.session, segment.end_offset);
        let (claim, manifest) =
            (session.claim().zip(session.confirmed())).ok_or(Failure::Interrupted)?;
        if !manifest.contains(segment.id) || self.policy()?.config.is_copy_disabled {
            return Ok(());
        }
        let known = session.schedule.corrupt_segment.borrow().clone();
        if let Some((_, failure)) = known.filter(|it| it.0 == segment.id) {
            return Err(failure);
        }
        let from = segment.id.base_offset.max(manifest.start_offset());
        if from < self.replica.local_start() {
            return Err(Failure::Blocked(format!(
                "{fault}; restore the object, or delete the records before offset {end}"
            )));
        }
        session.schedule.suspect_from(segment.id.base_offset);
        let new = match self.upload_range(&claim, from..end).await {
            Err(Failure::Log(error @ LogError::Corrupt { .. })) => {
                let failure = corrupt_segment(&error, from..end);
                (session.schedule.corrupt_segment).replace(Some((segment.id, failure.clone())));
                return Err(failure);
            }
            uploaded => uploaded?,
        };
        self.commit(|it| it.replace(segment.id, new)).await?;
        logging::warn!(partition = %self.replica.log().partition(), from, to = end, fault,
            "uploaded a segment that the store lacked");
        Ok(())
    }
}

/// Returns the failure for local records that cannot be uploaded.
pub(super) fn corrupt_segment(error: &LogError, offsets: std::ops::Range<Offset>) -> Failure {
    Failure::Blocked(format!(
        "cannot upload offsets {offsets:?}, so they and all later ones stay on the disk: {error}. \
         Move the leadership to another replica, or stop the broker and restore the file. To give \
         up its records, delete the file instead, once it is the oldest segment on the disk"
    ))
}
