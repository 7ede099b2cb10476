//! Why a run's figures do not describe the broker under the requested load.
//!
//! A report lists the reasons first, in `invalid`. Its `warnings` repeat them.

use crate::output::bottleneck::{ELAPSED_S_MIN, SATURATED_SHARE};
use crate::output::report::{ACHIEVED_SHARE_MIN, ConsumeReport, CpuReport, ProduceReport};

const STEAL_PERCENT_MAX: f64 = 5.0;
/// Clients starve the broker if they take more than this share of saturated cores.
const CLIENT_SHARE_MAX: f64 = 0.6;
/// Other programs starve a run if they take this much of saturated CPUs, and its threads wait for
/// this much of the time in which they could run.
const OTHER_PROGRAMS_PERCENT_MIN: f64 = 20.0;
const WAITING_PERCENT_MIN: f64 = 20.0;
/// A lag that is consumed within this time was only in flight.
const CATCH_UP_S_MAX: f64 = 0.25;
/// Records of the warm-up may add this share to a run's own.
const CARRIED_SHARE_MAX: f64 = 0.1;

/// The JSON of a command that has no report type of its own.
#[derive(serde::Serialize)]
pub(crate) struct Judged<T> {
    pub(crate) invalid: Vec<String>,
    pub(crate) warnings: Vec<String>,
    #[serde(flatten)]
    pub(crate) figures: T,
}

impl<T> Judged<T> {
    pub(crate) fn new(figures: T, invalid: Vec<String>, mut warnings: Vec<String>) -> Self {
        warnings.extend_from_slice(&invalid);
        Judged {
            invalid,
            warnings,
            figures,
        }
    }
}

pub(crate) fn of_produce(report: &ProduceReport) -> Vec<String> {
    let reasons = [
        report.verified.as_ref().and_then(failed_verification),
        steal(report.cpu.steal_percent),
        other_programs(&report.cpu, report.rate.elapsed_s),
        starved_broker(report),
        report.shortfall_warning(),
        late_warmup(report),
        slow_consumers(report),
        report.backlog.and_then(|it| it.warning()),
    ];
    reasons.into_iter().flatten().collect()
}

pub(crate) fn of_consume(report: &ConsumeReport) -> Vec<String> {
    let reasons = [
        failed_verification(report),
        steal(report.cpu.steal_percent),
        other_programs(&report.cpu, report.rate.elapsed_s),
    ];
    reasons.into_iter().flatten().collect()
}

fn failed_verification(report: &ConsumeReport) -> Option<String> {
    let count = report.faults.count();
    (count > 0).then(|| format!("verification failed for {count} records"))
}

pub(crate) fn steal(percent: f64) -> Option<String> {
    (percent > STEAL_PERCENT_MAX).then(|| {
        format!(
            "the host had {:.0} % steal time; repeat the run",
            percent.ceil()
        )
    })
}

pub(crate) fn other_programs(cpu: &CpuReport, elapsed_s: f64) -> Option<String> {
    let contention = cpu.contention.filter(|_| elapsed_s >= ELAPSED_S_MIN)?;
    let percent = contention.other_programs_percent;
    let is_starved = contention.busy_percent >= 100.0 * SATURATED_SHARE
        && percent >= OTHER_PROGRAMS_PERCENT_MIN
        && contention.waiting_percent >= WAITING_PERCENT_MIN;
    is_starved.then(|| format!("other programs took {percent:.0} % of the CPUs; repeat the run"))
}

pub(crate) fn starved_broker(report: &ProduceReport) -> Option<String> {
    let cpu = &report.cpu;
    let available = report.sizing.cpu_count as f64 * (1.0 - cpu.steal_percent / 100.0);
    let share = cpu.client_cores / available;
    let is_saturated = cpu
        .broker_cores
        .is_none_or(|it| share + it / available >= SATURATED_SHARE);
    let is_measured = report.shares_cores && report.rate.elapsed_s >= ELAPSED_S_MIN;
    (is_measured && is_saturated && share > CLIENT_SHARE_MAX).then(|| {
        format!(
            "the clients took {:.0} % of the cores that the broker runs on; use fewer clients, or \
             run them on another machine",
            100.0 * share
        )
    })
}

/// A run exceeds its rate only by acknowledging records that were due during the warm-up. The
/// rate of a shape varies, so `ProduceReport::shape_deviations` checks it instead.
fn late_warmup(report: &ProduceReport) -> Option<String> {
    let fixed_rate = report.settings.rate.filter(|_| report.shape.is_none());
    let (rate, elapsed_s) = (fixed_rate? as f64, report.rate.elapsed_s);
    let carried_s = (report.rate.records as f64 - 1.0) / rate - elapsed_s;
    let usual_s = CATCH_UP_S_MAX + report.settings.linger_ms as f64 / 1e3;
    (carried_s > usual_s.max(CARRIED_SHARE_MAX * elapsed_s)).then(|| {
        let percent = 100.0 * report.rate.records_per_s / rate;
        format!("the producers ran at {percent:.0} % of --rate to catch up; raise --warmup-seconds")
    })
}

/// A run with a backlog lags on purpose, and has its own check.
pub(crate) fn slow_consumers(report: &ProduceReport) -> Option<String> {
    let read = report
        .end_to_end
        .as_ref()
        .filter(|_| report.backlog.is_none())?;
    let share = 1.0 - read.lag_records as f64 / read.consumed.records.max(1) as f64;
    (share < ACHIEVED_SHARE_MIN && read.catch_up_s > CATCH_UP_S_MAX).then(|| {
        format!(
            "the consumers read only {:.0} % of the records while the producers ran, so end-to-end \
             latency measures their lag; lower {} or raise --consumers",
            (100.0 * share).floor().max(0.0),
            report.rate_option()
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::environment::contention::Contention;
    use crate::load::end_to_end::EndToEndReport;
    use crate::measurement::rate::RateReport;
    use crate::output::bottleneck;
    use crate::output::outputs::Report;

    type Change = fn(&mut ProduceReport);

    fn judged(change: Change) -> ProduceReport {
        let rate = RateReport::new(9000, 9000, 9.0, &[]);
        let read = EndToEndReport {
            consumed: rate.clone(),
            catch_up_s: 1.0,
            ..EndToEndReport::default()
        };
        let mut report = ProduceReport {
            rate,
            end_to_end: Some(read),
            shares_cores: true,
            ..ProduceReport::default()
        };
        (report.sizing.cpu_count, report.settings.rate) = (2, Some(1000));
        (report.cpu.client_cores, report.cpu.broker_cores) = (1.0, Some(0.9));
        change(&mut report);
        report.invalid = of_produce(&report);
        report.warnings = [vec!["another".to_owned()], report.invalid.clone()].concat();
        report
    }

    fn lag(report: &mut ProduceReport, records: u64) {
        report.end_to_end.as_mut().unwrap().lag_records = records;
    }

    fn contend(report: &mut ProduceReport, [busy, others, waiting]: [f64; 3]) {
        report.cpu.contention = Some(Contention {
            busy_percent: busy,
            other_programs_percent: others,
            waiting_percent: waiting,
            cpu_count: 2,
        });
    }

    #[test]
    fn an_invalid_run_says_so_first_in_every_format() {
        let cases: [(Change, _, _); 6] = [
            (
                |it| contend(it, [99.0, 70.0, 60.0]),
                "took 70 %",
                "other programs",
            ),
            (|it| it.settings.rate = Some(800), "125 %", "offered rate"),
            (|it| it.cpu.steal_percent = 9.0, "9 % steal", "offered rate"),
            (|it| it.cpu.client_cores = 1.5, "took 75 %", "the client"),
            (|it| it.settings.rate = Some(2000), "only 50 %", "the cores"),
            (|it| lag(it, 6000), "only 33 %", "the consumers"),
        ];
        for (change, reason, limit) in cases {
            let report = judged(change);
            let text = report.to_string();
            let first = text.lines().next().unwrap();
            assert!(
                first.starts_with("INVALID") && first.contains(reason),
                "{text}"
            );
            assert_eq!(text.matches(reason).count(), 1);
            let json = serde_json::to_string(&report).unwrap();
            let start = format!(r#"{{"invalid":["{}""#, report.invalid[0]);
            assert!(json.starts_with(&start), "{json}");
            let page = report.page().unwrap().to_html().unwrap();
            let first = page
                .lines()
                .skip_while(|it| *it != "<main>")
                .nth(1)
                .unwrap();
            assert!(
                first.contains("Invalid") && first.contains(reason),
                "{first}"
            );
            assert!(bottleneck::of(&report).text.contains(limit), "{reason}");
        }
    }

    #[test]
    fn busy_clients_and_records_in_flight_are_valid() {
        let changes: [Change; 6] = [
            |it| contend(it, [60.0, 40.0, 30.0]),
            |it| contend(it, [99.0, 5.0, 60.0]),
            |it| contend(it, [99.0, 70.0, 2.0]),
            |it| lag(it, 100),
            |it| (it.cpu.client_cores, it.shares_cores) = (1.5, false),
            |it| (it.cpu.client_cores, it.cpu.broker_cores) = (1.3, Some(0.1)),
        ];
        for change in changes {
            assert_eq!(judged(change).invalid, [""; 0]);
        }
    }
}
