//! `--verify`: reads back what a run has written.

use anyhow::Result;

use super::loaded::Loaded;
use super::{ReadBack, Run};
use crate::base::interrupt::Interrupt;
use crate::commands::consume::{self, Reading};
use crate::commands::group_consume;
use crate::environment::target::Target;
use crate::measurement::rate::RateReport;
use crate::options::{ReadingArgs, Verify};
use crate::output::report::ConsumeReport;
use crate::records::checker::Written;

impl Run<'_> {
    /// Reads back what was written, if that is to be done after the load.
    pub(super) fn verify(
        &self,
        target: &Target,
        loaded: &Loaded,
        is_cold: bool,
        interrupt: &Interrupt,
    ) -> Result<Option<ConsumeReport>> {
        if !matches!(self.read_back, ReadBack::Afterwards(_)) {
            return Ok(None);
        }
        let mut reports = Vec::new();
        for (index, topic) in self.topics.iter().enumerate() {
            let counts = match &self.replay {
                Some(replay) => &loaded.written.counts[replay.producers_of(index)],
                None => &loaded.written.counts,
            };
            if counts.is_empty() {
                continue;
            }
            let reading = Reading {
                args: ReadingArgs::default(),
                topic: topic.clone(),
                is_cold,
                is_transactional: self.args.has_transactions(),
                group_id: None,
                queue: (self.read_back == ReadBack::Afterwards(Verify::Queue))
                    .then(group_consume::new_name),
                written: Some(Written {
                    run: loaded.written.run,
                    counts: counts.to_vec(),
                }),
            };
            reports.push(consume::read_back(target, &reading, interrupt)?);
        }
        Ok(reports.into_iter().reduce(merge))
    }
}

/// Adds the rate and the findings of another topic. The other figures remain those of the first.
fn merge(mut first: ConsumeReport, other: ConsumeReport) -> ConsumeReport {
    let bytes = |rate: &RateReport| (rate.mb_per_s * 1e6 * rate.elapsed_s) as u64;
    let (a, b) = (&first.rate, &other.rate);
    let (records, elapsed_s) = (a.records + b.records, a.elapsed_s + b.elapsed_s);
    first.rate = RateReport::new(records, bytes(a) + bytes(b), elapsed_s, &[]);
    first.faults.merge(other.faults);
    first.invalid.extend(other.invalid);
    first.warnings.extend(other.warnings);
    first
}
