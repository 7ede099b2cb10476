//! Checks during the faults, and the conditions that a healed mirror must meet.

use std::collections::BTreeMap;

use ringlog_client::client::GroupOffset;
use ringlog_io::sim::{FaultPlan, PACKET_DELAY_MAX};
use ringlog_protocol::mirror::MirrorView;
use ringlog_protocol::types::{KafkaErrorCode, Offset, TopicPartition};

use super::contents::Contents;
use super::event::Event;
use super::history::{check_complete, check_isolation};
use super::pair::{Pair, Partition, Side, VICTIM, Verdict, id_of};
use super::writer::Batch;

const GROUP: &str = "readers";

impl Pair {
    pub(super) fn require(&self, partition: Partition, verdict: Verdict) {
        self.destination
            .shared
            .check(verdict.map_err(|text| format!("{partition:?}: {text}")));
    }

    pub(super) fn read(&mut self, side: Side, partition: Partition) -> Verdict<Contents> {
        let contents = self.call(side, |link| Contents::read(link, partition));
        let contents = contents.map_err(|text| format!("{side:?}, {partition:?}: {text}"))?;
        self.require(
            partition,
            check_isolation(&contents).map_err(|it| format!("{side:?}: {it}")),
        );
        Ok(contents)
    }

    /// Reads a partition, and checks it against its history.
    pub(super) fn observe(&mut self, side: Side, partition: Partition) -> Verdict<Contents> {
        let contents = self.read(side, partition)?;
        let verdict = match side {
            Side::Source => self.history(partition).observe(&contents),
            Side::Destination => self.history(partition).observe_copy(&contents),
        };
        self.require(partition, verdict);
        Ok(contents)
    }

    pub(super) fn describe(&mut self) -> Verdict<MirrorView> {
        let views = self.admin(Side::Destination, |it| async move {
            it.describe_mirrors().await
        })?;
        Ok(views
            .and_then(|all| all.into_iter().find(|it| it.name == self.mirror))
            .ok_or("there is no mirror")?)
    }

    /// Checks what must hold at any time before the promotion. Fails if a fault prevents that.
    pub(super) fn spot_check(&mut self, partition: Partition) -> Verdict {
        self.check_stored_stops();
        self.observe(Side::Destination, partition)?;
        match self.send(Side::Destination, partition, &Batch::of_one(0, None)) {
            Ok(offset) => self.require(partition, Err(format!("a client wrote offset {offset}"))),
            Err(error) if error == KafkaErrorCode::POLICY_VIOLATION.to_string() => {
                self.count(Event::WriteRejected);
            }
            Err(error) => return Err(error),
        }
        self.group_offsets(Side::Destination).map(drop)
    }

    /// Requires that the metadata has no stop without its surprise.
    pub(super) fn check_stored_stops(&self) {
        let shared = &self.destination.shared;
        for (&partition, history) in &self.histories {
            let Ok(of) = id_of(shared, partition) else {
                continue;
            };
            for image in shared.metadata().images() {
                let topic = image.mirrored_topic(of.topic_id);
                let stop = topic.and_then(|it| it.stops.get(&of.partition)).copied();
                if stop.is_some() && stop != history.stop {
                    self.require(
                        partition,
                        Err(format!("it has the stop {stop:?}, not {:?}", history.stop)),
                    );
                }
            }
        }
    }

    /// Commits offsets in the source, at most `excess` beyond the acknowledged ends.
    pub(super) fn commit_offsets(&mut self, excess: Offset) -> Verdict {
        let ends = self.writers.ends.borrow().clone().into_iter();
        let offsets = BTreeMap::from_iter(ends.map(|((topic, index), end)| {
            let offset = (end + excess - self.below(3) as Offset).max(0);
            (TopicPartition::new(topic, index), GroupOffset::new(offset))
        }));
        self.admin(Side::Source, move |it| async move {
            it.alter_group_offsets(GROUP, &offsets)
                .await?
                .into_values()
                .try_for_each(|it| it)
        })
    }

    /// Returns the group's offsets, and requires those of the destination to be within its logs.
    fn group_offsets(&mut self, side: Side) -> Verdict<BTreeMap<Partition, Offset>> {
        let found = self.admin(side, |it| async move { it.group_offsets(GROUP).await })?;
        let offset_of =
            |it: Partition| Some((it, found.get(&TopicPartition::new(it.0, it.1))?.offset));
        let offsets = BTreeMap::from_iter(self.partitions().into_iter().filter_map(offset_of));
        for (&partition, &offset) in offsets.iter().filter(|_| side == Side::Destination) {
            // The disks are read, because a leader may serve an older high watermark.
            let (cluster, of) = (
                &self.destination,
                id_of(&self.destination.shared, partition)?,
            );
            let end_on = |&id| {
                cluster
                    .replica(id, &cluster.shared.metadata().partitions[&of], 1)
                    .end_offset()
            };
            if offset > self.histories[&partition].copy.end
                && cluster.nodes.keys().map(end_on).all(|end| offset > end)
            {
                self.require(
                    partition,
                    Err(format!("group offset {offset} is past the end")),
                );
            }
            self.count(Event::OffsetBounded);
        }
        Ok(offsets)
    }

    pub(super) fn compare_offsets(&mut self) -> Verdict {
        let mut theirs = self.group_offsets(Side::Source)?;
        theirs.retain(|partition, offset| *offset <= self.histories[partition].copy.end);
        let ours = self.group_offsets(Side::Destination)?;
        if theirs
            .iter()
            .any(|(partition, offset)| ours.get(partition) != Some(offset))
        {
            return Err(format!(
                "the group has {ours:?} here, and {theirs:?} in the source"
            ));
        }
        Ok(())
    }

    /// Ends all faults and writes, and waits until both clusters are in sync.
    pub(super) fn heal(&mut self) -> Verdict {
        self.source.sim.set_faults(FaultPlan::none());
        self.suspend_shard_moves(true);
        self.source.heal();
        self.destination.heal();
        self.destination
            .shared
            .store
            .iter()
            .for_each(|it| it.heal());
        self.writers.is_enabled.set(false);
        // A request that its producer gives up must not reach the source later.
        let delayed_count = self.source.sim.fault_counts().delayed_packets;
        if std::mem::replace(&mut self.delayed_count, delayed_count) < delayed_count {
            self.run_for(PACKET_DELAY_MAX);
        }
        self.eventually("recover", |pair| {
            pair.writers
                .is_idle
                .get()
                .then_some(())
                .ok_or("a producer is busy")?;
            pair.source.check_in_sync()?;
            pair.destination.check_in_sync()
        })
    }

    /// Requires each partition to catch up, or else to have its expected stop and its records.
    pub(super) fn settle(&mut self) -> Verdict {
        self.heal()?;
        self.eventually("catch up", Pair::check_states)?;
        for partition in self.partitions() {
            self.eventually(&format!("match {partition:?}"), |it| it.compare(partition))?;
        }
        Ok(())
    }

    fn check_states(&mut self) -> Verdict {
        self.check_stored_stops();
        let view = self.describe()?;
        if view.phase == "paused" && self.may_be_paused {
            self.resume(false)?;
        }
        for (partition, history) in &self.histories {
            let found = view
                .partitions
                .iter()
                .find(|it| (&*it.topic, it.partition) == *partition);
            let is_expected = found.is_some_and(|it| match history.stop {
                Some(stop) => {
                    it.state == "stopped"
                        && it.reason == Some(stop.to_string())
                        && it.remedy.is_some()
                }
                None => it.state == "copying" && it.lag_records == Some(0),
            });
            if !is_expected {
                let (stop, problems) = (history.stop, &view.problems);
                return Err(format!(
                    "{partition:?} must have the stop {stop:?}, but is {found:?}; {problems:?}"
                ));
            }
        }
        Ok(())
    }

    pub(super) fn compare(&mut self, partition: Partition) -> Verdict {
        let copy = self.observe(Side::Destination, partition)?;
        let history = &self.histories[&partition];
        if copy.end < history.copy.end {
            return Err(format!(
                "the end went back from {} to {}",
                history.copy.end, copy.end
            ));
        }
        if history.stop.is_some() {
            return Ok(());
        }
        let source = self.observe(Side::Source, partition)?;
        check_complete(&source, &copy)?;
        if copy.start < source.start || copy.stable_end != source.stable_end {
            let [ours, theirs] = [&copy, &source].map(|it| it.start..it.stable_end);
            return Err(format!(
                "the stable offsets are {ours:?}, but {theirs:?} in the source"
            ));
        }
        let first = copy.records.values().next();
        for (event, has_occurred) in [
            (Event::Compared, true),
            (
                Event::StartInsideBatch,
                first.is_some_and(|it| it.base_offset < copy.start),
            ),
            (
                Event::Gap,
                (copy.records.len() as Offset) < copy.end - copy.start,
            ),
            (Event::Aborted, !copy.aborted.is_empty()),
            (Event::Open, copy.stable_end < copy.end),
        ] {
            self.tally.add(event.name(), has_occurred.into());
        }
        Ok(())
    }

    /// Succeeds if the destination's replicas are in sync and identical.
    pub(super) fn compare_replicas(&mut self) -> Verdict {
        self.destination.check_in_sync()?;
        let metadata = self.destination.shared.metadata();
        // The victim's cleanup policy depends on the surprise.
        for (of, history) in metadata.live().filter(|(_, it)| it.topic.name != VICTIM) {
            let read = self.histories.get(&(history.topic.name, of.partition));
            let log_start = read.map_or(0, |it| it.copy.start);
            let verdict = self.destination.compare_replicas(history, log_start);
            verdict.map_err(|text| format!("{}: {text}", history.name))?;
        }
        Ok(())
    }
}
