//! The consumers' part of the report of `bench e2e`.

use crate::load::end_to_end::{Consumed, EndToEndReport, Tally};
use crate::measurement::rate::RateReport;
use crate::measurement::timeline;
use crate::output::report::{ConsumeReport, ProduceReport};

/// Adds the consumers' side to the producers' report.
pub(super) fn add_to(report: &mut ProduceReport, read: Consumed, topic: &str) {
    let Tally {
        latencies,
        bytes,
        elapsed,
    } = &read.tally;
    let (size, elapsed_s) = (report.settings.record_size, elapsed.as_secs_f64());
    let rate = |count: u64, seconds| RateReport::new(count, count * size as u64, seconds, &[]);
    let end_to_end_us = latencies.summary();
    let consumed = match report.shape {
        // The quiet end of a shape is part of the measurement.
        Some(_) => {
            let seconds = elapsed_s.max(report.rate.elapsed_s);
            RateReport::new(end_to_end_us.count, *bytes, seconds, &[])
        }
        None => rate(end_to_end_us.count, elapsed_s),
    };
    report.latencies.add("end_to_end", latencies, *elapsed);
    if report.agents.len() > 1 {
        let warnings = report
            .agents
            .iter()
            .filter_map(|it| it.clock_warning(&end_to_end_us));
        report.warnings.extend(warnings);
    }
    report.end_to_end = Some(EndToEndReport {
        consumers: read.member_count,
        groups: read.group_count,
        commits_each_poll: read.commits_each_poll,
        consumed,
        end_to_end_us,
        lag_records: read.lag,
        catch_up_s: (elapsed_s - report.rate.elapsed_s).max(0.0),
        consumed_timeline: timeline::of_records(latencies, *elapsed, size),
    });
    let unmeasured_s = report.settings.warmup_s + report.steady.map_or(0.0, |it| it.fill_s);
    report.verified = Some(ConsumeReport {
        broker: report.broker.clone(),
        topic: topic.to_owned(),
        is_checked: true,
        rate: rate(read.record_count, unmeasured_s + elapsed_s),
        cpu: report.cpu,
        faults: read.faults,
        consumers: read.member_count,
        group: Some(read.group),
        ..ConsumeReport::default()
    });
}
