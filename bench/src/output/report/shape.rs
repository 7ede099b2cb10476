//! The parts of a report that describe a replayed shape.

use super::ProduceReport;
use super::sections::Facts;
use crate::base::units::{number, plural};

/// A larger difference between the replay and the recording gets a warning.
const DEVIATION_MAX: f64 = 0.1;
/// With fewer batches, a difference says little.
const BATCH_COUNT_MIN: u64 = 100;

/// What makes two replays the same load.
#[derive(Clone, Debug, Default, PartialEq, serde::Serialize)]
pub(crate) struct ShapeSettings {
    /// Of the shape without its names.
    pub(crate) checksum: String,
    pub(crate) scale: f64,
    /// The part of the recording that was replayed.
    pub(crate) start_s: f64,
    pub(crate) length_s: f64,
    /// Of each topic.
    pub(crate) partitions: Vec<usize>,
    /// `None`: estimated from the shape.
    pub(crate) linger_ms: Option<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, serde::Serialize)]
pub(crate) struct ShapeFigures {
    pub(crate) records_per_s: f64,
    pub(crate) records_per_batch: f64,
    pub(crate) stored_bytes_per_record: f64,
}

/// The `shape` object of a report.
#[derive(Clone, Debug, Default, PartialEq, serde::Serialize)]
pub(crate) struct ShapeReport {
    pub(crate) file: String,
    pub(crate) recording_s: f64,
    /// Of the replayed part, at the scale.
    pub(crate) recorded: ShapeFigures,
    pub(crate) replayed: ShapeFigures,
    /// 1 if the producers had all their records acknowledged by the end.
    pub(crate) achieved_share: f64,
    pub(crate) assumed: Vec<String>,
}

impl ShapeSettings {
    pub(super) fn partitions_text(&self) -> String {
        let (count, total) = (self.partitions.len(), self.partitions.iter().sum::<usize>());
        format!("{total} partitions in {count} topic{}", plural(count == 1))
    }
}

impl ShapeReport {
    /// Returns the unit of each figure, with its replayed and its recorded value.
    fn pairs(&self) -> [(&'static str, f64, f64); 3] {
        let (a, b) = (self.replayed, self.recorded);
        let sizes = [a, b].map(|it| it.stored_bytes_per_record);
        [
            ("records/s", a.records_per_s, b.records_per_s),
            (
                "records per batch",
                a.records_per_batch,
                b.records_per_batch,
            ),
            ("stored bytes per record", sizes[0], sizes[1]),
        ]
    }
}

impl ProduceReport {
    /// Names the part of the file that was replayed.
    pub(crate) fn shape_part(&self) -> Option<String> {
        let (report, settings) = self.shape.as_ref().zip(self.settings.shape.as_ref())?;
        let (file, length_s, whole_s) = (&report.file, settings.length_s, report.recording_s);
        Some(if length_s < whole_s {
            format!("the busiest {length_s} s of {file}")
        } else if length_s > whole_s {
            format!("the {whole_s} s of {file}, repeated for {length_s} s")
        } else {
            format!("the {whole_s} s of {file}")
        })
    }

    /// Returns no facts without `--shape`.
    pub(super) fn shape_facts(&self) -> Facts {
        let Some((report, settings)) = self.shape.as_ref().zip(self.settings.shape.as_ref()) else {
            return Facts::new();
        };
        let (part, scale) = (self.shape_part().unwrap_or_default(), settings.scale);
        let pairs = report.pairs().map(|(unit, replayed, recorded)| {
            format!("{} {unit} (shape: {})", number(replayed), number(recorded))
        });
        let mut facts = vec![
            ("Shape", format!("{part}, at scale {}", number(scale))),
            ("Replayed", pairs.join(", ")),
        ];
        facts.extend(report.assumed.iter().map(|it| ("Assumed", it.clone())));
        facts
    }

    /// Returns a warning for each figure in which a whole replay differs from its shape.
    pub(crate) fn shape_deviations(&self) -> Vec<String> {
        let is_judged = self.batch_us.count >= BATCH_COUNT_MIN && self.ended_by.is_none();
        let pairs = self.shape.iter().filter(|_| is_judged);
        let pairs = pairs.flat_map(ShapeReport::pairs);
        let deviating = pairs.filter(|(_, a, b)| (a / b - 1.0).abs() > DEVIATION_MAX);
        let text = |(unit, replayed, recorded)| {
            let [replayed, recorded] = [replayed, recorded].map(number);
            format!("the replay had {replayed} {unit}, but the shape has {recorded}")
        };
        deviating.map(text).collect()
    }

    /// Returns the share of the offered load that the producers achieved, if it was fixed.
    pub(crate) fn achieved_share(&self) -> Option<f64> {
        let of_rate = self.rate.records_per_s / self.settings.rate? as f64;
        Some(self.shape.as_ref().map_or(of_rate, |it| it.achieved_share))
    }

    /// Returns the option that sets the offered load.
    pub(crate) fn rate_option(&self) -> &'static str {
        self.shape.as_ref().map_or("--rate", |_| "--scale")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::outputs::Report;
    use crate::output::validity;

    #[test]
    fn a_replay_that_differs_from_its_shape_says_so() {
        let recorded = ShapeFigures {
            records_per_s: 1000.0,
            records_per_batch: 10.0,
            stored_bytes_per_record: 100.0,
        };
        let replayed = ShapeFigures {
            records_per_s: 950.0,
            records_per_batch: 12.0,
            ..recorded
        };
        let mut report = ProduceReport {
            shape: Some(ShapeReport {
                file: "<b>\u{1b}.json".to_owned(),
                recorded,
                replayed,
                achieved_share: 0.95,
                ..ShapeReport::default()
            }),
            ..ProduceReport::default()
        };
        report.settings.shape = Some(ShapeSettings::default());
        report.settings.rate = Some(1000);
        report.batch_us.count = BATCH_COUNT_MIN;
        let expected = "the replay had 12 records per batch, but the shape has 10";
        assert_eq!(report.shape_deviations(), [expected]);
        assert!(validity::of_produce(&report)[0].contains("only 95 % of --scale"));
        assert!(!report.to_string().contains('\u{1b}'));
        let page = report.page().unwrap().to_html().unwrap();
        assert!(page.contains(".json") && !page.contains("<b>\u{1b}"));
    }
}
