//! Retention at the source that passes a first copy, and then a copy that may skip.

use std::time::Duration;

use ringlog_client::client::{ConfigEdit, ConfigTarget};
use ringlog_protocol::mirror::MirrorSpec;
use ringlog_protocol::types::Offset;

use super::event::Event;
use super::pair::{EXPIRING, Pair, Partition, Side, Verdict};

const EXPIRED: Partition = (EXPIRING, 0);

/// Bytes per second, at which the first copy gets about one batch a second.
const SLOW_RATE: u64 = 3_000;

/// A round of retention that has begun ends within this time.
const RETENTION_WAIT: Duration = Duration::from_secs(2);

impl Pair {
    /// The partition must never stop, and must then equal the source.
    pub(super) fn expire_past_copy(&mut self, step_count: u64) -> Verdict {
        let mut spec = self.eventually("describe", Pair::describe)?.spec;
        self.expire_first_copy(&spec)?;
        self.count(Event::Expiring);
        spec.skippable_topics = Some(EXPIRING.to_owned());
        self.define_mirror(&spec)?;
        self.with_retention(|it| it.run_steps(step_count))?;
        self.settle()
    }

    fn expire_first_copy(&mut self, spec: &MirrorSpec) -> Verdict {
        self.pause_all()?;
        self.create_topic(EXPIRING, 1, &[])?;
        let end = self.append(EXPIRED, 20)?;
        let mut slow = spec.clone();
        slow.rate_limit = Some(SLOW_RATE);
        self.define_mirror(&slow)?;
        self.eventually("begin the first copy", |pair| {
            pair.resume(false)?;
            let has_begun = pair.observe(Side::Destination, EXPIRED)?.end > 0;
            Ok(has_begun.then_some(()).ok_or("it is empty")?)
        })?;
        self.pause_all()?;
        self.with_retention(|pair| {
            pair.eventually("expire the records", |pair| {
                let start = pair.read(Side::Source, EXPIRED)?.start;
                (start == end)
                    .then_some(())
                    .ok_or_else(|| format!("the log starts at {start}"))
            })
        })?;
        if self
            .eventually("read", |it| it.observe(Side::Destination, EXPIRED))?
            .end
            < end
        {
            self.count(Event::FirstCopyPassed);
        }
        self.append(EXPIRED, self.below(3))?;
        self.define_mirror(spec)?;
        self.eventually("resume", |it| it.resume(false))?;
        for _ in 0..self.below(3) {
            self.inject(Side::Destination);
            self.run_for(self.source.up_to(&[150, 500]));
        }
        self.settle()
    }

    /// Lets the source expire records during `work`. Afterwards the copy may lack only those.
    fn with_retention(&mut self, work: impl FnOnce(&mut Pair) -> Verdict) -> Verdict {
        self.history(EXPIRED).deletable_end = Offset::MAX;
        self.set_retention(ConfigEdit::Set("400".to_owned()))?;
        work(self)?;
        self.heal()?;
        self.set_retention(ConfigEdit::Delete)?;
        self.run_for(RETENTION_WAIT);
        let source = self.eventually("read", |it| it.observe(Side::Source, EXPIRED))?;
        self.source.log(format_args!(
            "retention has left {:?}",
            source.start..source.end
        ));
        self.history(EXPIRED).deletable_end = source.start.max(self.highest_source_start());
        Ok(())
    }

    /// Each replica applies retention by itself, and any of them may become the source's leader.
    fn highest_source_start(&self) -> Offset {
        let metadata = self.source.shared.metadata();
        let found = metadata.live().find(|(_, it)| it.topic.name == EXPIRING);
        let (_, history) = found.expect("the topic exists");
        let start_on = |&id| self.source.replica(id, history, usize::MAX).start_offset();
        history
            .latest
            .replicas
            .iter()
            .map(start_on)
            .fold(0, Offset::max)
    }

    fn set_retention(&mut self, edit: ConfigEdit) -> Verdict {
        self.eventually("change the retention", |pair| {
            let edits = [("retention.ms".to_owned(), edit.clone())];
            let topic = ConfigTarget::Topic(EXPIRING.to_owned());
            pair.admin(Side::Source, move |it| async move {
                it.alter_configs(&topic, &edits, false).await
            })
        })
    }
}
