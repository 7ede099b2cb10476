//! A purge at the source that passes the copy of a partition with transactions.

use ringlog_protocol::mirror::{MirrorAction, ResumedPartitions};
use ringlog_protocol::types::{MirrorStop, Offset};

use super::event::Event;
use super::pair::{MIRROR, Pair, Partition, Side, TRANSACTIONAL, Verdict, id_of};
use super::writer::Session;

const PURGED: Partition = (TRANSACTIONAL, 0);

/// An offset for each writer's marker, even if the log then starts at the end of a batch.
const GAP_MIN: Offset = 6;

impl Pair {
    /// Returns whether the mirror allows the skip in advance.
    pub(super) fn allows_skips(&self) -> bool {
        self.source.sim.seed() % 6 == 1
    }

    /// The mirror skips under faults, and must then equal the source.
    pub(super) fn purge_past_copy(&mut self) -> Verdict {
        self.count(Event::Purged);
        // The purge removes this producer's last marker, so only the skip can end its transaction.
        self.eventually("open a transaction", |pair| {
            pair.call(Side::Source, |mut link| async move {
                let mut session = Session::begin(&mut link, Some("purged")).await?;
                session.write(&mut link, PURGED).await
            })
        })?;
        self.settle()?;
        self.pause_all()?;
        self.eventually("abort the transaction", |pair| {
            pair.call(Side::Source, |mut link| async move {
                Session::begin(&mut link, Some("purged")).await.map(drop)
            })
        })?;
        let start = self.history(PURGED).copy.end + GAP_MIN + self.below(4) as Offset;
        self.writers.is_enabled.set(true);
        self.eventually("write past the copy", |pair| {
            let end = pair.read(Side::Source, PURGED)?.stable_end;
            (end >= start)
                .then_some(())
                .ok_or_else(|| format!("it is stable up to {end}"))
        })?;
        self.eventually("purge", |it| it.delete_records(PURGED, start))?;
        if self.allows_skips() {
            self.eventually("resume", |it| it.resume(false))?;
        } else {
            self.history(PURGED).stop = Some(MirrorStop::RecordsExpired);
            self.settle()?;
            self.eventually("allow the skip", Pair::allow_skip)?;
        }
        self.history(PURGED).deletable_end = start;
        for _ in 0..self.below(3) {
            self.run_for(self.source.up_to(&[150, 500]));
            self.inject(Side::Destination);
        }
        self.heal()?;
        self.eventually("clear the stop", Pair::check_stop_is_cleared)?;
        self.history(PURGED).stop = None;
        self.settle()
    }

    /// Succeeds once every node has applied the waiver.
    fn check_stop_is_cleared(&mut self) -> Verdict {
        let shared = &self.destination.shared;
        let of = id_of(shared, PURGED)?;
        for image in shared.metadata().images() {
            let topic = image.mirrored_topic(of.topic_id);
            if let Some(stop) = topic.and_then(|it| it.stops.get(&of.partition)) {
                return Err(format!("a node has the stop {stop:?}"));
            }
        }
        Ok(())
    }

    fn allow_skip(&mut self) -> Verdict {
        let action = MirrorAction::ResumePartitions(ResumedPartitions {
            skipped: vec![(PURGED.0.to_owned(), PURGED.1)],
            ..ResumedPartitions::default()
        });
        self.admin(Side::Destination, |it| async move {
            it.change_mirror(MIRROR, action).await.map(drop)
        })
    }
}
