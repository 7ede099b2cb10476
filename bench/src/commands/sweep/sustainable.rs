//! Finds the rate of a workload file with `producerRate: 0`.

use anyhow::{Context, Result, ensure};
use ringlog_client::client::ClientProperties;
use ringlog_node_cli::units::thousands;

use super::search::{GROWTH, Limits, Search};
use crate::base::console;
use crate::base::interrupt::Interrupt;
use crate::commands::consume;
use crate::commands::produce;
use crate::options::ProduceArgs;
use crate::options::rate::Rate;
use crate::options::read_back::ReadBack;
use crate::output::report::ACHIEVED_SHARE_MIN;

const TRIAL_SECONDS_MAX: f64 = 10.0;
const LIMITS: Limits = Limits {
    min_rate: 100,
    max_rate: u64::MAX,
    step_count_max: 10,
    growth: GROWTH,
};

/// Returns the highest rate that the producers and all groups keep up with in short trials.
pub(crate) fn sustainable_rate(
    args: &ProduceArgs,
    read_back: ReadBack,
    properties: &ClientProperties,
    interrupt: &Interrupt,
) -> Result<u64> {
    let mut trial = args.trial(TRIAL_SECONDS_MAX);
    let mut achieved_at = |rate: Option<u64>| {
        trial.rate = rate.map(Rate::Records);
        let run = produce::measure(&trial, read_back, properties, interrupt)?;
        ensure!(!interrupt.is_set(), "interrupted");
        if let Some(verified) = &run.verified {
            consume::verdict(verified).with_context(|| verified.faults.to_string())?;
        }
        let consumed = run
            .end_to_end
            .map_or(f64::INFINITY, |it| it.consumed.records_per_s);
        let achieved = (consumed / args.group_count() as f64).min(run.rate.records_per_s);
        let offered = rate.map_or("full speed".to_owned(), thousands);
        console::note(format!(
            "trial at {offered}: {} records/s",
            thousands(achieved as u64)
        ));
        Ok(achieved)
    };
    let (mut search, mut highest) = (Search::new(achieved_at(None)? as u64, LIMITS), None);
    while let Ok(rate) = search.next_rate() {
        let has_passed = achieved_at(Some(rate))? >= ACHIEVED_SHARE_MIN * rate as f64;
        search.record(rate, has_passed);
        highest = highest.max(has_passed.then_some(rate));
    }
    highest.context("`producerRate: 0`: no trial sustained its rate; specify --rate")
}
