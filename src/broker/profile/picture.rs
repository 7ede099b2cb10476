//! Lays a slow request out beside its events, for the reports, the monitor and trace viewers.

use std::collections::BTreeMap;

use ringlog_protocol::metrics::{EventKind, Stage};

use super::colours::CAUSE_COLOURS;
use super::explanation::format_us;
use super::report::{Event, SlowRequest};

/// A request and its events on one time axis.
#[derive(Clone, PartialEq, Debug)]
pub struct Picture {
    /// How long before the request's arrival the axis begins.
    pub lead_us: u64,
    /// The length of the axis; at least 1.
    pub us: u64,
    /// The first is the request's.
    pub lanes: Vec<Lane>,
}

/// Bars that do not overlap.
#[derive(Clone, PartialEq, Debug)]
pub struct Lane {
    pub label: String,
    /// The count and size of its events, or the request's time.
    pub summary: String,
    pub bars: Vec<Bar>,
}

#[derive(Clone, PartialEq, Debug)]
pub struct Bar {
    pub text: String,
    /// The stage or the cause whose colour it has.
    pub stage: String,
    /// From the start of the axis.
    pub start_us: u64,
    pub us: u64,
}

/// A mark on the axis.
#[derive(Clone, PartialEq, Debug)]
#[non_exhaustive]
pub struct Tick {
    /// From the start of the axis.
    pub at_us: u64,
    /// The time from the request's arrival.
    pub label: String,
}

impl SlowRequest {
    #[doc(hidden)]
    pub fn picture(&self) -> Picture {
        let stages = self.waits.iter().chain(&self.stages);
        Picture::new(stages.map(|it| (it.stage.as_str(), it.us)), &self.events)
    }
}

impl Picture {
    /// Takes a request's waits and stages with their microseconds.
    pub fn new<'a>(stages: impl Iterator<Item = (&'a str, u64)>, events: &[Event]) -> Picture {
        let earliest_us = events.iter().map(|it| it.at_us).min().unwrap_or(0).min(0);
        let mut lanes = vec![request_lane(stages, earliest_us.unsigned_abs())];
        let mut by_label = BTreeMap::<(u8, String), Vec<&Event>>::new();
        for event in events {
            by_label.entry(label(event)).or_default().push(event);
        }
        lanes.extend(by_label.into_iter().map(|((_, label), events)| {
            let bars = events.iter().map(|event| Bar {
                text: format!("{label}: {}, {}", summary(&[event]), format_us(event.us)),
                stage: colour(event).to_owned(),
                start_us: event.at_us.abs_diff(earliest_us),
                us: event.us,
            });
            Lane {
                summary: summary(&events),
                bars: bars.collect(),
                label,
            }
        }));
        let bars = lanes.iter().flat_map(|it| &it.bars);
        Picture {
            lead_us: earliest_us.unsigned_abs(),
            us: bars.fold(1, |end, it| it.start_us.saturating_add(it.us).max(end)),
            lanes,
        }
    }

    /// Returns marks at round times from the request's arrival, for at most `step_count_max` steps.
    pub fn ticks(&self, step_count_max: u64) -> Vec<Tick> {
        let steps = (0..19).flat_map(|power| [1, 2, 5].map(|it| it * 10_u64.pow(power)));
        let mut steps = steps.filter(|it| self.us.div_ceil(*it) <= step_count_max);
        let step_us = steps.next().unwrap_or(u64::MAX);
        let (unit_us, unit) = match step_us {
            1_000_000.. => (1_000_000, "s"),
            1000.. => (1000, "ms"),
            _ => (1, "us"),
        };
        let first = Some(self.lead_us % step_us);
        let times = std::iter::successors(first, |it| it.checked_add(step_us));
        let tick = |at_us: u64| {
            let sign = if at_us < self.lead_us { "−" } else { "" };
            let label = match at_us.abs_diff(self.lead_us) / unit_us {
                0 => "0".to_owned(),
                count => format!("{sign}{count} {unit}"),
            };
            Tick { at_us, label }
        };
        times.take_while(|it| *it <= self.us).map(tick).collect()
    }
}

fn request_lane<'a>(stages: impl Iterator<Item = (&'a str, u64)>, lead_us: u64) -> Lane {
    // A broker lists the stages in the order in which they were introduced.
    let position = |name: &str| Stage::PATH.iter().position(|it| it.name() == name);
    let mut stages = Vec::from_iter(stages);
    stages.sort_by_key(|it| position(it.0));
    let (mut start_us, mut bars) = (lead_us, Vec::new());
    for (stage, us) in stages {
        bars.push(Bar {
            text: format!("{stage}: {}", format_us(us)),
            stage: stage.to_owned(),
            start_us,
            us,
        });
        start_us = start_us.saturating_add(us);
    }
    Lane {
        label: "request".to_owned(),
        summary: format_us(start_us - lead_us),
        bars,
    }
}

/// Returns the label of an event's lane, after a rank that puts the disk first.
fn label(event: &Event) -> (u8, String) {
    let work = event.work.as_deref().unwrap_or("other").replace('_', " ");
    let shard = event
        .shard
        .map_or(String::new(), |it| format!("shard {it} "));
    match EventKind::from_name(&event.kind) {
        Some(EventKind::Read) => (0, format!("disk reads: {work}")),
        Some(EventKind::Write) => (0, format!("disk writes: {work}")),
        Some(EventKind::Flush) => (0, format!("flushes: {work}")),
        Some(EventKind::Task) => (1, work),
        Some(EventKind::Running) => (2, format!("{shard}in {work}")),
        Some(EventKind::OffCpu) => (2, format!("{shard}without a CPU")),
        Some(EventKind::Absent) | None => (2, format!("{shard}{}", event.kind)),
    }
}

fn colour(event: &Event) -> &'static str {
    let names = event.work.iter().chain([&event.kind]);
    let mut causes = names.filter_map(|name| CAUSE_COLOURS.iter().find(|it| it.0 == name));
    if let Some((cause, _)) = causes.next() {
        return cause;
    }
    match EventKind::from_name(&event.kind) {
        Some(EventKind::Read) => Stage::ReadDisk.name(),
        Some(EventKind::Write) => Stage::Write.name(),
        Some(EventKind::Flush) => Stage::Flush.name(),
        Some(EventKind::Task) | None => Stage::Session.name(),
        Some(_) => Stage::Enqueue.name(),
    }
}

fn summary(events: &[&Event]) -> String {
    let count: u64 = events.iter().map(|it| u64::from(it.count)).sum();
    match events.iter().map(|it| it.bytes as f64).sum::<f64>() / 1024.0 {
        0.0 => format!("{count}×"),
        kib @ ..1024.0 => format!("{count}×, {kib:.0} KiB"),
        kib => format!("{count}×, {:.1} MiB", kib / 1024.0),
    }
}
