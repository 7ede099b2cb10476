//! Time series, with roll-ups and retention.
//!
//! Single samples are summarised into 5-minute rows, and those into hourly rows. A tier is complete
//! up to the end of its newest row, so a read takes the rest from the finer tiers.

use std::collections::BTreeMap;
use std::ops::Range;

use super::row::{Row, Statement, Value, sql};
use super::{Store, StoreError};

/// The step of each tier in seconds, and for how long it is kept at most. Step 0 holds single
/// samples.
pub(crate) const TIERS: [(i64, i64); 3] = [(0, 3 * 3600), (300, 3 * 86_400), (3600, i64::MAX)];

/// Rows per INSERT. Few distinct sizes keep the cache of prepared statements small.
const BATCH_SIZES: [usize; 3] = [256, 16, 1];

/// A row is rolled up this long after its end, when no sample for it can still be on its way.
const ROLL_UP_DELAY_S: i64 = 60;

/// Bounds the work of one call after a long pause.
const STEPS_PER_CALL_MAX: usize = 100;

const INSERT: &str = "INSERT INTO monitor_samples (step_s, series, time_s, total, peak, samples)";

/// A read lists a multiple of this many series, which keeps the number of distinct statements low.
const SERIES_LIST_STEP: usize = 16;

/// The samples of one series within one step of a chart.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Summary {
    pub(crate) total: f64,
    pub(crate) peak: f64,
    pub(crate) samples: f64,
}

impl Summary {
    /// Adds `total`, `peak` and `samples`, which are the row's columns from `first` on.
    fn add(&mut self, row: &Row, first: usize) -> Result<(), StoreError> {
        self.total += row.real(first)?;
        self.peak = self.peak.max(row.real(first + 1)?);
        self.samples += row.real(first + 2)?;
        Ok(())
    }
}

/// Splits rows into the batches of one statement each.
fn batches<T>(mut rest: &[T]) -> impl Iterator<Item = &[T]> {
    std::iter::from_fn(move || {
        let size = BATCH_SIZES.into_iter().find(|&size| size <= rest.len())?;
        rest.split_off(..size)
    })
}

/// Returns a statement that reads the rows of all `series` in one tier, in `from..until`.
pub(super) fn select_series(series: &[i64], step: i64, from: i64, until: i64) -> Statement {
    let count = series.len().next_multiple_of(SERIES_LIST_STEP);
    let text = format!(
        "SELECT series, time_s, total, peak, samples FROM monitor_samples \
         WHERE step_s = ? AND time_s >= ? AND time_s < ? AND series IN ({})",
        vec!["?"; count].join(", ")
    );
    let mut statement = sql!(text, step, from, until);
    let padded = series.iter().cycle().take(count);
    statement.values.extend(padded.map(|&id| id.into()));
    statement
}

impl Store {
    /// A series that still gets samples must be named again within this time.
    pub(crate) const NAMING_PERIOD_S: i64 = 86_400;

    /// Adds one value to each series. Fails with `Duplicate` if one has a value in that second.
    pub(crate) async fn add_samples(
        &self,
        time_s: i64,
        samples: &[(i64, f64)],
    ) -> Result<(), StoreError> {
        let mut statements = Vec::new();
        for batch in batches(samples) {
            let rows = vec!["(0, ?, ?, ?, ?, 1)"; batch.len()].join(", ");
            let values = batch.iter().flat_map(|&(series, value)| {
                [series.into(), time_s.into(), value.into(), value.into()]
            });
            statements.push(Statement {
                text: format!("{INSERT} VALUES {rows}"),
                values: values.collect(),
            });
        }
        self.execute_all(statements).await
    }

    /// Records the subjects of some series of one metric, for [`Store::subjects`].
    pub(crate) async fn name_series(
        &self,
        cluster: &str,
        metric: &str,
        seen_s: i64,
        subjects: &[(i64, String)],
    ) -> Result<(), StoreError> {
        let mut statements = Vec::new();
        for batch in batches(subjects) {
            let ids = vec!["?"; batch.len()].join(", ");
            let text = format!(
                "DELETE FROM monitor_series WHERE cluster = ? AND metric = ? AND series IN ({ids})"
            );
            let mut delete = sql!(text, cluster, metric);
            let mut insert = sql!(format!(
                "INSERT INTO monitor_series (cluster, metric, series, subject, seen_s) VALUES {}",
                vec!["(?, ?, ?, ?, ?)"; batch.len()].join(", ")
            ));
            for (id, subject) in batch {
                delete.values.push((*id).into());
                let row: [Value; 4] = [cluster.into(), metric.into(), (*id).into(), subject.into()];
                insert.values.extend(row.into_iter().chain([seen_s.into()]));
            }
            statements.extend([delete, insert]);
        }
        self.execute_all(statements).await
    }

    /// Returns the subjects of a metric that have samples in a period, each with a summary of them.
    pub(crate) async fn subjects(
        &self,
        cluster: &str,
        metric: &str,
        tier: usize,
        period: Range<i64>,
    ) -> Result<Vec<(String, Summary)>, StoreError> {
        const OWN: &str = "FROM monitor_series WHERE cluster = ? AND metric = ?";
        let mut by_id: BTreeMap<i64, Summary> = BTreeMap::new();
        for (step, part) in self.parts(tier, period).await? {
            let text = format!(
                "SELECT series, SUM(total), MAX(peak), SUM(samples) FROM monitor_samples \
                 WHERE step_s = ? AND time_s >= ? AND time_s < ? \
                 AND series IN (SELECT series {OWN}) GROUP BY series"
            );
            let select = sql!(text, step, part.start, part.end, cluster, metric);
            for row in self.query(select).await? {
                by_id.entry(row.integer(0)?).or_default().add(&row, 1)?;
            }
        }
        let names = sql!(format!("SELECT series, subject {OWN}"), cluster, metric);
        let mut subjects = Vec::new();
        for row in self.query(names).await? {
            if let Some(summary) = by_id.get(&row.integer(0)?) {
                subjects.push((row.text(1)?, *summary));
            }
        }
        Ok(subjects)
    }

    /// Divides a period among `tier` and the finer tiers. Returns the step and the part of each.
    async fn parts(
        &self,
        tier: usize,
        period: Range<i64>,
    ) -> Result<Vec<(i64, Range<i64>)>, StoreError> {
        let mut from = period.start;
        let mut parts = Vec::new();
        for &(step, _) in TIERS[..=tier].iter().rev() {
            let until = match step {
                0 => period.end,
                _ => self.end_of_tier(step).await?.clamp(from, period.end),
            };
            if from < until {
                parts.push((step, from..until));
            }
            from = until;
        }
        Ok(parts)
    }

    /// Returns `count` summaries of `step_s` seconds each for every series. `tier` indexes
    /// [`TIERS`]; its step must divide `step_s` and `start_s`. One statement reads each tier, so
    /// the result has either all or none of the samples of a snapshot.
    pub(crate) async fn summaries(
        &self,
        series: &[i64],
        tier: usize,
        start_s: i64,
        step_s: i64,
        count: usize,
    ) -> Result<Vec<Vec<Summary>>, StoreError> {
        let empty = |&id| (id, vec![Summary::default(); count]);
        let mut by_id: BTreeMap<i64, Vec<Summary>> = series.iter().map(empty).collect();
        if series.is_empty() {
            return Ok(Vec::new());
        }
        let period = start_s..start_s + step_s * count as i64;
        for (step, part) in self.parts(tier, period).await? {
            let select = select_series(series, step, part.start, part.end);
            for row in self.query(select).await? {
                let summaries = by_id.get_mut(&row.integer(0)?);
                let summaries = summaries.expect("the statement selects only these series");
                summaries[((row.integer(1)? - start_s) / step_s) as usize].add(&row, 2)?;
            }
        }
        Ok(series.iter().map(|id| by_id[id].clone()).collect())
    }

    /// Summarises every finished step, then deletes the rows that are summarised and old enough.
    pub(crate) async fn roll_up(&self, now_s: i64, retention_s: i64) -> Result<(), StoreError> {
        let mut complete_until = now_s - ROLL_UP_DELAY_S;
        for pair in TIERS.windows(2) {
            let [(source, kept_s), (step, _)] = [pair[0], pair[1]];
            complete_until = self.roll_up_tier(source, step, complete_until).await?;
            let before = (now_s - kept_s.min(retention_s)).min(complete_until);
            self.expire_samples(source, before).await?;
        }
        let unused = "DELETE FROM monitor_series WHERE seen_s < ?";
        (self.execute(sql!(unused, now_s - retention_s - Store::NAMING_PERIOD_S))).await?;
        self.expire_samples(TIERS[2].0, now_s - retention_s).await
    }

    /// Returns the time before which no row of `source` is left to summarise.
    async fn roll_up_tier(&self, source: i64, step: i64, until: i64) -> Result<i64, StoreError> {
        let mut done = self.end_of_tier(step).await?;
        for _ in 0..STEPS_PER_CALL_MAX {
            let next = self.first_time(source, done).await?.unwrap_or(until);
            let start = next.min(until) / step * step;
            if start + step > until {
                return Ok(start);
            }
            done = start + step;
            let text = format!(
                "{INSERT} SELECT ?, series, ?, SUM(total), MAX(peak), SUM(samples) \
                 FROM monitor_samples WHERE step_s = ? AND time_s >= ? AND time_s < ? \
                 GROUP BY series + 0, series"
            );
            // `series + 0` keeps SQLite from scanning the whole tier in the order of the series.
            self.execute(sql!(text, step, start, source, start, done))
                .await?;
        }
        Ok(done)
    }

    /// Deletes in slices, so that no statement holds its locks for long.
    async fn expire_samples(&self, step: i64, before: i64) -> Result<(), StoreError> {
        for _ in 0..STEPS_PER_CALL_MAX {
            let Some(first) = self.first_time(step, 0).await?.filter(|&it| it < before) else {
                break;
            };
            let end = before.min(first + step.max(30) * 10);
            let text = "DELETE FROM monitor_samples WHERE step_s = ? AND time_s < ?";
            self.execute(sql!(text, step, end)).await?;
        }
        Ok(())
    }

    async fn first_time(&self, step: i64, from: i64) -> Result<Option<i64>, StoreError> {
        let text = "SELECT time_s FROM monitor_samples WHERE step_s = ? AND time_s >= ? \
                    ORDER BY time_s LIMIT 1";
        let rows = self.query(sql!(text, step, from)).await?;
        rows.first().map(|row| row.integer(0)).transpose()
    }

    async fn end_of_tier(&self, step: i64) -> Result<i64, StoreError> {
        let text = "SELECT time_s FROM monitor_samples WHERE step_s = ? \
                    ORDER BY time_s DESC LIMIT 1";
        let rows = self.query(sql!(text, step)).await?;
        rows.first().map_or(Ok(0), |row| Ok(row.integer(0)? + step))
    }
}
