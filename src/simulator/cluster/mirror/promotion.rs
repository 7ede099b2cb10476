//! A split, the promotion, and writes after it.

use std::collections::BTreeSet;
use std::time::Duration;

use ringlog_client::client::MirrorPromotion;
use ringlog_protocol::batch::Producer;
use ringlog_protocol::mirror::MirrorAction;
use ringlog_protocol::types::{Offset, ProducerId};

use super::commits::Savepoint;
use super::contents::{Contents, Kind};
use super::event::Event;
use super::history::check_complete;
use super::pair::{
    Backup, MIRROR, PLAIN, Pair, Partition, Side, TRANSACTIONAL, Verdict, id_of, leader_of,
};
use super::writer::{Batch, Session};
use crate::cluster::nodes::Ending;

/// The mirror that a split creates.
const WAVE: &str = "wave";

/// Longer than a broker's session.
const FAILOVER_WAIT: Duration = Duration::from_secs(3);

impl Pair {
    /// Returns a backup from just before the promotion.
    pub(super) fn promote(&mut self) -> Verdict<Backup> {
        let is_split = self.below(3) == 0;
        if is_split {
            self.split()?;
        }
        self.check_stored_stops();
        let is_forced = self.histories.values().any(|it| it.stop.is_some()) || self.below(4) == 0;
        let is_written_late = !is_forced && self.below(4) == 0;
        let down = if is_forced && self.below(3) > 0 {
            self.source.shared.plan.ids()
        } else {
            Vec::new()
        };
        down.iter()
            .for_each(|&id| self.source.end_and_wait(id, Ending::PowerLoss));
        let savepoint = (!is_forced).then(|| self.make_last_changes()).transpose()?;
        let backup = self.destination.back_up();
        if is_split {
            self.mirror = WAVE;
            self.promote_under_faults(is_forced, false)?;
            self.mirror = MIRROR;
        }
        self.promote_under_faults(is_forced, is_written_late)?;
        down.iter().for_each(|&id| self.source.start(id));
        self.heal()?;
        if is_forced {
            let shared = &self.destination.shared;
            self.histories
                .retain(|of, it| it.copy.end > 0 || id_of(shared, *of).is_ok());
        }
        for partition in self.partitions() {
            let may_lack_records = is_forced || (is_written_late && partition == (PLAIN, 0));
            let goal = format!("match the promoted {partition:?}");
            self.eventually(&goal, |it| it.check_promoted(partition, may_lack_records))?;
        }
        if !is_forced && !is_written_late {
            self.eventually("match the promoted offsets", Pair::compare_offsets)?;
        }
        if let Some(savepoint) = savepoint {
            self.restore_savepoint(&savepoint, is_split || !is_written_late)?;
        }
        self.write_promoted().map(|()| backup)
    }

    /// Moves one topic to a mirror of its own, while faults and writes go on.
    fn split(&mut self) -> Verdict {
        self.count(Event::Split);
        self.eventually("split the mirror", |pair| {
            let action = MirrorAction::Split {
                into: WAVE.to_owned(),
                topics: TRANSACTIONAL.to_owned(),
            };
            pair.admin(Side::Destination, |it| async move {
                it.change_mirror(MIRROR, action).await.map(drop)
            })
        })?;
        self.run_steps(2)
    }

    fn promote_under_faults(&mut self, is_forced: bool, is_written_late: bool) -> Verdict {
        self.eventually("start the promotion", |it| it.request_promotion(is_forced))?;
        self.count(if is_forced {
            Event::Forced
        } else {
            Event::Promoted
        });
        self.suspend_shard_moves(false);
        if is_written_late {
            self.append((PLAIN, 0), 1)?;
        }
        for _ in 0..self.below(3) {
            self.run_for(self.source.up_to(&[5, 300]));
            self.count(Event::Interrupted);
            self.inject(Side::Destination);
        }
        self.run_for(self.source.up_to(&[1_000]));
        self.suspend_shard_moves(true);
        self.eventually("finish the promotion", |pair| {
            let view = pair.describe()?;
            if view.phase == "promoted" {
                return Ok(());
            }
            if view.needs_force && is_written_late {
                pair.count(Event::WrittenLate);
                pair.request_promotion(true)?;
            } else if pair.below(8) == 0 {
                pair.request_promotion(is_forced)?;
            }
            Err(format!("{view:?}"))
        })
    }

    /// Leaves the source quiet, with changes that the mirror has had no time to notice.
    fn make_last_changes(&mut self) -> Verdict<Savepoint> {
        self.heal()?;
        if self.below(3) == 0 {
            self.disconnect();
        }
        if self.below(3) == 0 {
            self.grow()?;
        }
        self.append(self.source.shared.pick(&self.partitions()), 1)?;
        self.eventually("commit offsets", |it| it.commit_offsets(0))?;
        self.take_savepoint()
    }

    pub(super) fn request_promotion(&mut self, is_forced: bool) -> Verdict {
        let name = self.mirror;
        let outcome = self.admin(Side::Destination, move |it| async move {
            it.promote_mirror(name, is_forced).await
        })?;
        let MirrorPromotion::NotReady(reason) = outcome else {
            return Ok(());
        };
        if self.may_be_paused && self.describe()?.phase == "paused" {
            self.resume(false)?;
        }
        Err(reason)
    }

    /// Succeeds if the partition has a prefix of the source's records, and no open transaction.
    fn check_promoted(&mut self, partition: Partition, may_lack_records: bool) -> Verdict {
        let mut copy = self.read(Side::Destination, partition)?;
        let mut end = self.history(partition).copy.end.max(copy.start);
        if copy.stable_end < copy.end || copy.end < end {
            return Err(format!(
                "it is stable up to {} of {}, and had {end}",
                copy.stable_end, copy.end
            ));
        }
        let source = match self.history(partition).stop {
            Some(_) => Contents::default(),
            None => self.observe(Side::Source, partition)?,
        };
        for (offset, entry) in &copy.records {
            let may_be_own = entry.kind == Kind::Marker { is_commit: false };
            if !may_be_own || source.records.get(offset) == Some(entry) {
                end = end.max(offset + 1);
            }
        }
        if copy
            .records
            .values()
            .any(|it| it.kind == Kind::OtherControl)
        {
            return Err("the promotion has written a reset record".to_owned());
        }
        let own = copy.records.split_off(&end);
        copy.end = own.keys().next().copied().unwrap_or(copy.end);
        if !own.is_empty() {
            self.count(Event::AbortedByPromotion);
        }
        let verdict = self.history(partition).observe_copy(&copy);
        self.require(partition, verdict);
        if may_lack_records {
            return Ok(());
        }
        if source.stable_end == source.end && !own.is_empty() {
            return Err(format!(
                "the promotion has added {own:?} without an open transaction"
            ));
        }
        let of = id_of(&self.destination.shared, partition)?;
        let epoch = self.destination.shared.metadata().partitions[&of]
            .latest
            .leader_epoch;
        if epoch <= source.last_epoch {
            return Err(format!(
                "leader epoch {epoch} is not above {}",
                source.last_epoch
            ));
        }
        check_complete(&source, &copy)
    }

    /// Requires a transaction to work, and each of the source's producer IDs to start afresh.
    fn write_promoted(&mut self) -> Verdict {
        if self.below(2) == 0 {
            // The producer state is then rebuilt from the log.
            self.inject(Side::Destination);
            self.heal()?;
        }
        let (mut written, mut later) = (Vec::new(), Vec::new());
        for partition in self.partitions() {
            if partition.0 == TRANSACTIONAL {
                self.commit_transaction(partition)?;
                continue;
            }
            self.write_first_batch(partition, -1)?;
            let records = self.history(partition).copy.records.values();
            for id in BTreeSet::from_iter(records.map(|it| it.producer_id).filter(|it| *it >= 0)) {
                if self.below(2) == 0 {
                    written.push((partition, id, self.write_first_batch(partition, id)?));
                } else {
                    later.push((partition, id));
                }
            }
        }
        // The next leader has passed the reset as a follower, or in recovery.
        self.inject(Side::Destination);
        self.heal()?;
        let leader = self.eventually("find a leader", |it| {
            leader_of(&it.destination.shared, (PLAIN, 0))
        })?;
        self.destination.end_and_wait(leader, Ending::PowerLoss);
        self.run_for(FAILOVER_WAIT);
        self.destination.start(leader);
        self.heal()?;
        for (partition, id, offset) in written {
            if self.write_first_batch(partition, id)? != offset {
                return Err(format!(
                    "{partition:?} has stored a retry of offset {offset} again"
                ));
            }
            self.count(Event::RetryRecognized);
        }
        later
            .into_iter()
            .try_for_each(|(partition, id)| self.write_first_batch(partition, id).map(drop))
    }

    /// Writes sequence 0 of a producer, or a batch without one if `id` is -1.
    fn write_first_batch(&mut self, partition: Partition, id: ProducerId) -> Verdict<Offset> {
        let producer = (id >= 0).then_some(Producer {
            id,
            epoch: 0,
            base_sequence: 0,
        });
        let batch = Batch {
            producer,
            ..Batch::of_one(0, Some(8))
        };
        let goal = format!("write {partition:?} as producer {id}");
        let offset = self.eventually(&goal, |it| it.send(Side::Destination, partition, &batch))?;
        if offset < self.history(partition).copy.end {
            return Err(format!(
                "cannot {goal}: it counts as a retry of offset {offset}"
            ));
        }
        self.tally
            .add(Event::ProducerIdReused.name(), producer.is_some().into());
        Ok(offset)
    }

    fn commit_transaction(&mut self, partition: Partition) -> Verdict {
        let end = self.eventually("commit a transaction", |pair| {
            pair.call(Side::Destination, |mut link| async move {
                let mut session = Session::begin(&mut link, Some("promoted")).await?;
                let end = session.write(&mut link, partition).await?;
                session.end(&mut link, true).await.map(|()| end)
            })
        })?;
        self.eventually("read the transaction", |pair| {
            let contents = pair.read(Side::Destination, partition)?;
            let is_visible = contents.stable_end > end && !contents.aborted.contains(&(end - 1));
            is_visible
                .then_some(())
                .ok_or_else(|| format!("{partition:?} hides offset {}", end - 1))
        })
    }
}
