//! The parts of a report that describe a replayed shape.

use ringlog_node_cli::escape_control;
use ringlog_node_cli::html::{Page, Table};
use ringlog_node_cli::units::{duration, number, plural};

use super::ProduceReport;
use super::sections::Facts;
use crate::shape::window::Amount;

/// A larger difference between the replay and the recording gets a warning.
const DEVIATION_MAX: f64 = 0.1;
/// With fewer batches, a difference says little.
const BATCH_COUNT_MIN: u64 = 100;

/// The text lists this many topics without `--details`, and this many can get a warning.
const LISTED_TOPIC_COUNT_MAX: usize = 5;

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

impl ShapeFigures {
    pub(crate) fn recorded(offered: Amount, length_s: f64) -> ShapeFigures {
        ShapeFigures {
            records_per_s: offered.records / length_s,
            records_per_batch: offered.records / offered.batches,
            stored_bytes_per_record: offered.stored_bytes / offered.records,
        }
    }

    /// Takes the numbers of records, of batches, and of their bytes.
    pub(crate) fn replayed(totals: [u64; 3], elapsed_s: f64) -> ShapeFigures {
        let [records, batches, bytes] = totals.map(|it| it as f64);
        ShapeFigures {
            records_per_s: records / elapsed_s.max(1e-9),
            records_per_batch: records / batches.max(1.0),
            stored_bytes_per_record: bytes / records.max(1.0),
        }
    }

    /// Returns the unit of each figure, with its replayed and its recorded value.
    fn beside(self, recorded: ShapeFigures) -> [(&'static str, f64, f64); 3] {
        let (a, b) = (self, recorded);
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

    /// Describes each replayed figure that differs from the recorded one.
    fn deviations(self, recorded: ShapeFigures) -> impl Iterator<Item = String> {
        let pairs = self.beside(recorded).into_iter();
        let deviating = pairs.filter(|(_, a, b)| (a / b - 1.0).abs() > DEVIATION_MAX);
        deviating.map(|(unit, replayed, recorded)| {
            let [replayed, recorded] = [replayed, recorded].map(number);
            format!("had {replayed} {unit}, but the shape has {recorded}")
        })
    }
}

/// One topic of a replay.
#[derive(Clone, Debug, Default, PartialEq, serde::Serialize)]
pub(crate) struct TopicReport {
    /// Among the topics of the file.
    pub(crate) index: usize,
    /// If the file has names.
    pub(crate) name: Option<String>,
    pub(crate) batches: u64,
    pub(crate) recorded: ShapeFigures,
    pub(crate) replayed: ShapeFigures,
    /// From when a record was due to its acknowledgement, accurate to 2 %.
    pub(crate) record_p50_us: Option<f64>,
    pub(crate) record_p99_us: Option<f64>,
}

impl TopicReport {
    fn label(&self) -> String {
        let name = self.name.as_deref().map(escape_control);
        name.unwrap_or_else(|| format!("topic {}", self.index + 1))
    }

    fn latencies(&self) -> [String; 2] {
        [self.record_p50_us, self.record_p99_us].map(|it| it.map_or("-".to_owned(), duration))
    }

    fn text(&self) -> String {
        let rates = [self.replayed, self.recorded].map(|it| number(it.records_per_s));
        let ([replayed, recorded], [p50, p99]) = (rates, self.latencies());
        let label = self.label();
        format!("{label}: {replayed} records/s (shape: {recorded}), p50 {p50}, p99 {p99}")
    }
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
    /// Those with load in the replayed part.
    pub(crate) topics: Vec<TopicReport>,
}

impl ShapeSettings {
    pub(super) fn partitions_text(&self) -> String {
        let (count, total) = (self.partitions.len(), self.partitions.iter().sum::<usize>());
        format!("{total} partitions in {count} topic{}", plural(count == 1))
    }
}

impl ShapeReport {
    /// Returns the topics by descending p99, or none if the totals describe the only one.
    fn slowest_topics(&self) -> Vec<&TopicReport> {
        let mut topics = Vec::from_iter(self.topics.iter().filter(|_| self.topics.len() > 1));
        let p99 = |it: &TopicReport| it.record_p99_us.unwrap_or(0.0);
        topics.sort_by(|a, b| p99(b).total_cmp(&p99(a)));
        topics
    }

    /// Returns a line for each topic, or for the slowest.
    pub(super) fn topic_texts(&self, is_detailed: bool) -> Vec<String> {
        let mut texts = Vec::from_iter(self.slowest_topics().into_iter().map(TopicReport::text));
        if !is_detailed && texts.len() > LISTED_TOPIC_COUNT_MAX {
            let count = texts.split_off(LISTED_TOPIC_COUNT_MAX).len();
            texts.push(format!("{count} more with a lower p99; see --details"));
        }
        texts
    }

    pub(super) fn add_topics_to(&self, page: &mut Page) {
        let topics = self.slowest_topics();
        if topics.is_empty() {
            return;
        }
        let mut table = Table::new(["Topic", "Records/s", "In the shape", "p50", "p99"]);
        for topic in topics {
            let rates = [topic.replayed, topic.recorded].map(|it| number(it.records_per_s));
            let cells = [topic.label()].into_iter().chain(rates);
            table.row(cells.chain(topic.latencies()));
        }
        page.heading("Topics");
        page.table(table);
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
        let pairs = report.replayed.beside(report.recorded);
        let pairs = pairs.map(|(unit, replayed, recorded)| {
            format!("{} {unit} (shape: {})", number(replayed), number(recorded))
        });
        let mut facts = vec![
            ("Shape", format!("{part}, at scale {}", number(scale))),
            ("Replayed", pairs.join(", ")),
        ];
        facts.extend(report.assumed.iter().map(|it| ("Assumed", it.clone())));
        facts
    }

    /// Returns a warning for each figure in which a whole replay differs from its shape. If there
    /// is none, the totals may hide topics that differ.
    pub(crate) fn shape_deviations(&self) -> Vec<String> {
        let is_judged = self.batch_us.count >= BATCH_COUNT_MIN && self.ended_by.is_none();
        let Some(report) = self.shape.as_ref().filter(|_| is_judged) else {
            return Vec::new();
        };
        let whole = report.replayed.deviations(report.recorded);
        let whole = Vec::from_iter(whole.map(|it| format!("the replay {it}")));
        if !whole.is_empty() {
            return whole;
        }
        let topics = report.slowest_topics().into_iter();
        let judged = topics.filter(|it| it.batches >= BATCH_COUNT_MIN);
        let texts = judged.filter_map(|topic| {
            let text = topic.replayed.deviations(topic.recorded).next()?;
            Some(format!("the replay of {} {text}", topic.label()))
        });
        texts.take(LISTED_TOPIC_COUNT_MAX).collect()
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

        let topic = |index, replayed| TopicReport {
            index,
            batches: BATCH_COUNT_MIN,
            recorded,
            replayed,
            ..TopicReport::default()
        };
        let shape = report.shape.as_mut().unwrap();
        shape.replayed = recorded;
        shape.topics = vec![topic(0, recorded), topic(1, replayed)];
        let expected = "the replay of topic 2 had 12 records per batch, but the shape has 10";
        assert_eq!(report.shape_deviations(), [expected]);
        let text = report.to_string();
        assert!(
            text.contains("topic 2: 950 records/s (shape: 1,000)"),
            "{text}"
        );
    }
}
