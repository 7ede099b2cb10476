//! `--find-producers`: doubles the producers in short trials until the rate stops rising.

use anyhow::{Context, Result, ensure};
use ringlog_client::client::ClientProperties;

use super::{ReadBack, measure};
use crate::base::console;
use crate::base::interrupt::Interrupt;
use crate::commands::consume;
use crate::options::{CLIENT_COUNT_MAX, ProduceArgs, THREAD_COUNT_MAX};
use crate::output::report::ProduceReport;
use crate::output::report::trial::Trial;
use crate::output::validity;

const TRIAL_SECONDS_MAX: f64 = 5.0;
/// A smaller gain is within the noise of a trial, and twice the producers double the latency.
const GAIN_MIN: f64 = 1.05;

/// What follows a trial, and with how many producers.
#[derive(Debug, PartialEq, Eq)]
enum Step {
    Try(usize),
    Measure(usize),
}

fn next_step(previous: Option<&Trial>, last: &Trial, count_max: usize) -> Step {
    match previous {
        Some(it) if last.starved_broker || last.mb_per_s <= GAIN_MIN * it.mb_per_s => {
            Step::Measure(it.producers)
        }
        _ if last.producers >= count_max => Step::Measure(last.producers),
        _ => Step::Try(count_max.min(2 * last.producers)),
    }
}

/// Runs the trials, and then the requested load with the number of producers that they found.
pub(super) fn measure_best(
    args: &ProduceArgs,
    read_back: ReadBack,
    properties: &ClientProperties,
    interrupt: &Interrupt,
) -> Result<ProduceReport> {
    let count_max = CLIENT_COUNT_MAX.min(THREAD_COUNT_MAX * args.load.driver.agents.len().max(1));
    let mut short = args.trial(TRIAL_SECONDS_MAX);
    short.steady = None;
    short.load.warmup_seconds = Some(short.load.warmup_seconds().min(args.load.warmup_seconds()));
    let readers = if read_back.is_concurrent() {
        read_back
    } else {
        ReadBack::Never
    };
    let mut trials = Vec::new();
    let count = loop {
        let position = trials.len() + 1;
        let run = measure(&short, readers, properties, interrupt)
            .with_context(|| format!("trial {position} of --find-producers failed"))?;
        ensure!(!interrupt.is_set(), "interrupted");
        if let Some(verified) = &run.verified {
            consume::verdict(verified).with_context(|| verified.faults.to_string())?;
        }
        for node in &run.nodes {
            ensure!(
                !node.is_lost,
                "node {} was lost during trial {position}, so the trials are not comparable; check \
                 its log, and repeat the run",
                node.node_id
            );
        }
        let trial = Trial {
            producers: run.settings.producers,
            mb_per_s: run.rate.mb_per_s,
            starved_broker: validity::starved_broker(&run).is_some(),
        };
        console::note(format!("trial {position}: {trial}"));
        let step = next_step(trials.last(), &trial, count_max);
        trials.push(trial);
        match step {
            Step::Try(count) => short.producers = Some(count),
            Step::Measure(count) => break count,
        }
    };
    let args = ProduceArgs {
        producers: Some(count),
        ..args.clone()
    };
    let mut report = measure(&args, read_back, properties, interrupt)?;
    if count >= count_max {
        report.warnings.push(format!(
            "--find-producers ended at its limit of {count_max} producers; more may be faster"
        ));
    }
    report.producer_trials = trials;
    Ok(report)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn producers_double_while_the_rate_rises() {
        let trial = |producers, mb_per_s| Trial {
            producers,
            mb_per_s,
            starved_broker: false,
        };
        let starving = Trial {
            starved_broker: true,
            ..trial(4, 200.0)
        };
        for (previous, last, expected) in [
            (None, trial(3, 100.0), Step::Try(6)),
            (None, trial(20, 100.0), Step::Measure(20)),
            (Some(trial(2, 100.0)), trial(4, 106.0), Step::Try(8)),
            (Some(trial(2, 100.0)), trial(4, 104.0), Step::Measure(2)),
            (Some(trial(2, 100.0)), trial(4, 50.0), Step::Measure(2)),
            (Some(trial(2, 100.0)), starving, Step::Measure(2)),
            (Some(trial(2, 0.0)), trial(4, 0.0), Step::Measure(2)),
            (Some(trial(4, 100.0)), trial(8, 200.0), Step::Try(10)),
            (Some(trial(8, 100.0)), trial(10, 120.0), Step::Measure(10)),
        ] {
            assert_eq!(next_step(previous.as_ref(), &last, 10), expected, "{last}");
        }
    }
}
