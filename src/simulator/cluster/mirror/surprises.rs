//! Changes of the source that must stop a partition, and their remedies.

use ringlog_client::client::{
    AclBinding, AclFilter, AclOperation, AclPatternType, AclPermission, AclResource,
    AclResourceType, ConfigEdit, ConfigTarget,
};
use ringlog_protocol::batch::NO_TIMESTAMP;
use ringlog_protocol::types::{MirrorStop, Offset};

use super::event::Event;
use super::history::History;
use super::pair::{PLAIN, Pair, Partition, SOURCE_ID, Side, VICTIM, Verdict};
use super::run::COMPACTION;
use super::writer::Batch;

/// Consecutive seeds take these in turn.
pub(super) const SURPRISES: [(Event, MirrorStop); 7] = [
    (Event::Truncated, MirrorStop::Truncated),
    (Event::Deleted, MirrorStop::Deleted),
    (Event::Recreated, MirrorStop::Recreated),
    (Event::OtherCluster, MirrorStop::OtherCluster),
    (Event::RecordsExpired, MirrorStop::RecordsExpired),
    (Event::TombstonesExpired, MirrorStop::TombstonesExpired),
    (Event::OldFormat, MirrorStop::OldFormat),
];

const OTHER_ID: &str = "c2ltdWxhdGVkLW90aGVyIQ";
const DELETE_RETENTION: &str = "delete.retention.ms";

const AFFECTED: Partition = (VICTIM, 0);
/// It goes on unless the surprise affects the whole topic.
const SIBLING: Partition = (VICTIM, 1);

impl Pair {
    pub(super) fn create_victim(&mut self, stop: MirrorStop) -> Verdict {
        let mut configs = Vec::new();
        if stop == MirrorStop::TombstonesExpired {
            configs.extend(COMPACTION);
            configs.push((DELETE_RETENTION, "500"));
        }
        self.create_topic(VICTIM, 2, &configs)?;
        self.append(AFFECTED, 1 + self.below(5)).map(drop)
    }

    /// Writes records with new keys to the source, and returns the offset after them.
    pub(super) fn append(&mut self, partition: Partition, count: u64) -> Verdict<Offset> {
        let send = |pair: &mut Pair| {
            pair.send(
                Side::Source,
                partition,
                &Batch::of_one(pair.below(u64::MAX), Some(3_000)),
            )
        };
        (0..count).try_fold(0, |_, _| Ok(self.eventually("write", send)? + 1))
    }

    /// Causes `stop`. The mirror must have caught up.
    pub(super) fn surprise(&mut self, stop: MirrorStop) -> Verdict {
        match stop {
            MirrorStop::OtherCluster => return self.replace_cluster(),
            MirrorStop::Truncated => self.truncate()?,
            MirrorStop::Deleted | MirrorStop::Recreated => {
                self.history(SIBLING).stop = Some(stop);
                self.delete_topic(Side::Source, VICTIM)?;
                if stop == MirrorStop::Recreated {
                    self.create_victim(stop)?;
                }
            }
            MirrorStop::RecordsExpired => {
                self.pause_all()?;
                let end = self.append(AFFECTED, 3)? - self.below(3) as Offset;
                self.eventually("delete records", |it| it.delete_records(AFFECTED, end))?;
            }
            MirrorStop::TombstonesExpired => self.expire_tombstone()?,
            MirrorStop::OldFormat => {
                let batch = Batch {
                    timestamp: Some(NO_TIMESTAMP),
                    ..Batch::of_one(0, Some(8))
                };
                self.eventually("write", |it| it.send(Side::Source, AFFECTED, &batch))?;
                self.append(AFFECTED, self.below(3))?;
            }
            MirrorStop::Unconfirmed => unreachable!("only a restore causes it"),
        }
        self.history(AFFECTED).stop = Some(stop);
        if stop != MirrorStop::Deleted {
            self.append(SIBLING, 2)?;
        }
        if self.eventually("describe", Pair::describe)?.phase == "paused" {
            self.eventually("resume", |it| it.resume(false))?;
        }
        Ok(())
    }

    /// Denies access to one topic for a while. Another must go on, and then both.
    pub(super) fn deny_access(&mut self) -> Verdict {
        self.count(Event::Denied);
        let topic = AclResource::new(AclResourceType::Topic, VICTIM, AclPatternType::Literal);
        let operation = self
            .source
            .shared
            .pick(&[AclOperation::Read, AclOperation::All]);
        let acl = AclBinding::new(topic, "User:*", operation, AclPermission::Deny);
        self.eventually("deny access", |pair| {
            let acls = [acl.clone()];
            pair.admin(Side::Source, move |it| async move {
                it.create_acls(&acls).await?.remove(0)
            })
        })?;
        self.eventually("notice the denial", |pair| {
            let mut all = pair.describe()?.partitions.into_iter();
            let other = all.find(|it| (it.topic == VICTIM) != (it.state == "retrying"));
            other.map_or(Ok(()), |it| Err(format!("{it:?}")))
        })?;
        self.append((PLAIN, 0), 1)?;
        self.eventually("copy another topic", |it| it.compare((PLAIN, 0)))?;
        self.eventually("allow access", |pair| {
            pair.admin(Side::Source, |it| async move {
                it.delete_acls(&[AclFilter::default()]).await
            })
        })?;
        self.append(SIBLING, 1)?;
        self.settle()
    }

    pub(super) fn pause_all(&mut self) -> Verdict {
        self.eventually("pause", |pair| {
            pair.pause()?;
            let active = pair
                .describe()?
                .partitions
                .into_iter()
                .find(|it| it.state != "paused");
            active.map_or(Ok(()), |it| Err(format!("{it:?}")))
        })
    }

    /// Takes the source back to before some copied records, and may write others in their place.
    fn truncate(&mut self) -> Verdict {
        let backup = self.source.back_up();
        self.append(AFFECTED, 3)?;
        self.settle()?;
        if self.below(2) == 0 {
            self.pause_all()?;
        }
        self.source.restore(backup);
        self.heal()?;
        self.append(AFFECTED, self.below(9)).map(drop)
    }

    /// Runs another cluster at the source's addresses, and then the source again.
    fn replace_cluster(&mut self) -> Verdict {
        let backup = self.source.back_up();
        self.source.shared.plan.cluster_id.set(OTHER_ID);
        self.source
            .restore(backup.keys().map(|&id| (id, Vec::new())).collect());
        self.create_victim(MirrorStop::OtherCluster)?;
        self.histories
            .values_mut()
            .for_each(|it| it.stop = Some(MirrorStop::OtherCluster));
        self.inject(Side::Destination);
        self.settle()?;
        self.source.shared.plan.cluster_id.set(SOURCE_ID);
        self.source.restore(backup);
        self.histories.values_mut().for_each(|it| it.stop = None);
        self.heal()
    }

    /// Deletes a copied key during a pause, and writes until the source has removed the tombstone.
    fn expire_tombstone(&mut self) -> Verdict {
        self.pause_all()?;
        let keys = Vec::from_iter(self.history(AFFECTED).copy.latest().into_keys());
        let key = self.source.shared.pick(&keys);
        self.eventually("write", |it| {
            it.send(Side::Source, AFFECTED, &Batch::of_one(key, None))
        })?;
        self.eventually("expire a tombstone", |pair| {
            pair.append(AFFECTED, 2)?;
            let kept = pair.read(Side::Source, AFFECTED)?.latest().remove(&key);
            kept.map_or(Ok(()), |offset| Err(format!("offset {offset} remains")))
        })
    }

    /// Removes the cause of a stop, and copies the topic again.
    pub(super) fn apply_remedy(&mut self, stop: MirrorStop) -> Verdict {
        if stop == MirrorStop::TombstonesExpired {
            self.accept_gaps()?;
            self.eventually("keep tombstones", |pair| {
                let edits = [(DELETE_RETENTION.to_owned(), ConfigEdit::Delete)];
                let topic = ConfigTarget::Topic(VICTIM.to_owned());
                pair.admin(Side::Source, move |it| async move {
                    it.alter_configs(&topic, &edits, false).await
                })
            })?;
        }
        if stop == MirrorStop::OldFormat {
            let end = self.append(AFFECTED, 1)? - 1;
            self.eventually("delete records", |it| it.delete_records(AFFECTED, end))?;
        }
        self.delete_topic(Side::Destination, VICTIM)?;
        self.histories.retain(|it, _| it.0 != VICTIM);
        if stop == MirrorStop::Deleted {
            return Ok(());
        }
        for partition in [AFFECTED, SIBLING] {
            let mut history = History::new(stop == MirrorStop::TombstonesExpired);
            history.deletable_end = self
                .eventually("read", |it| it.read(Side::Source, partition))?
                .start;
            self.histories.insert(partition, history);
        }
        self.count(Event::CopiedAgain);
        Ok(())
    }

    fn accept_gaps(&mut self) -> Verdict {
        self.count(Event::GapsAccepted);
        let end = self.append(AFFECTED, 1)?;
        self.eventually("resume", |it| it.resume(true))?;
        self.history(AFFECTED).stop = None;
        self.eventually("copy past the gap", |pair| {
            let copied = pair.observe(Side::Destination, AFFECTED)?.end;
            (copied >= end)
                .then_some(())
                .ok_or_else(|| format!("the copy ends at {copied}"))
        })
    }
}
