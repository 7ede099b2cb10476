//! Turns a query's conditions on partition, offset and time into the ranges that a scan reads.
//!
//! SQLite still checks every condition on every row, so a range may be too wide but never too
//! narrow. Conditions that are not understood are left out.

use std::borrow::Cow;
use std::ops::RangeInclusive;

use rusqlite::types::ValueRef;
use rusqlite::vtab::{Filters, IndexConstraintOp as Op, IndexInfo};

use super::table::{OFFSET, PARTITION, TIME, TIME_COLLATION, TIMESTAMP};
use crate::records::{ZONE_STARTS, parse_time, time_text};

pub(super) struct Bounds {
    pub(super) partition: RangeInclusive<i64>,
    pub(super) offset: RangeInclusive<i64>,
    pub(super) timestamp: RangeInclusive<i64>,
}

/// Asks SQLite for the values of the usable conditions. The plan has two bytes for each: the
/// column's digit and one of `=`, `>`, `<`, `[` (at least) and `]` (at most).
pub(super) fn plan(info: &mut IndexInfo) {
    let (mut plan, mut used, mut cost) = (String::new(), Vec::new(), 1e9);
    for (position, constraint) in info.constraints().enumerate() {
        let operator = match constraint.operator() {
            Op::SQLITE_INDEX_CONSTRAINT_EQ => '=',
            Op::SQLITE_INDEX_CONSTRAINT_GT => '>',
            Op::SQLITE_INDEX_CONSTRAINT_GE => '[',
            Op::SQLITE_INDEX_CONSTRAINT_LT => '<',
            Op::SQLITE_INDEX_CONSTRAINT_LE => ']',
            _ => continue,
        };
        let column = constraint.column();
        let collation = if column == TIME {
            TIME_COLLATION
        } else {
            "BINARY"
        };
        if constraint.is_usable()
            && [PARTITION, OFFSET, TIMESTAMP, TIME].contains(&column)
            && info.collation(position).is_ok_and(|it| it == collation)
        {
            plan += &format!("{column}{operator}");
            used.push(position);
            cost /= if operator == '=' { 100.0 } else { 4.0 };
        }
    }
    for (argument, position) in (1..).zip(used) {
        info.constraint_usage(position).set_argv_index(argument);
    }
    info.set_idx_str(&plan);
    info.set_estimated_cost(cost);
}

impl Bounds {
    pub(super) fn new(plan: &str, values: &Filters<'_>) -> Bounds {
        let all = || i64::MIN..=i64::MAX;
        let (mut partition, mut offset, mut timestamp) = (all(), all(), all());
        for (step, value) in plan.as_bytes().as_chunks::<2>().0.iter().zip(values.iter()) {
            let (column, operator) = (i32::from(step[0] - b'0'), step[1]);
            match (column, value) {
                (PARTITION, ValueRef::Integer(value)) => narrow(&mut partition, operator, value),
                (OFFSET, ValueRef::Integer(value)) => narrow(&mut offset, operator, value),
                (TIMESTAMP, ValueRef::Integer(value)) => narrow(&mut timestamp, operator, value),
                (TIME, ValueRef::Text(text)) => {
                    // The row at that millisecond is longer than a shortened time, hence greater.
                    let operator = if operator == b'>' { b'[' } else { operator };
                    if let Some(time) = time_prefix(text) {
                        narrow(&mut timestamp, operator, time);
                    }
                }
                _ => {}
            }
        }
        Bounds {
            partition,
            offset,
            timestamp,
        }
    }
}

/// Returns the text by which the column `time` compares: a time with a zone or a `T` becomes the
/// same instant in the column's form, and any other text stays as it is.
pub(super) fn comparable_time(text: &str) -> Cow<'_, str> {
    let after_date = text.get("YYYY-MM-DD".len()..).unwrap_or_default();
    let has_other_form = after_date.starts_with(['T', 't']) || after_date.contains(ZONE_STARTS);
    let converted = has_other_form.then(|| time_text(parse_time(text)?));
    converted.flatten().map_or(text.into(), Cow::Owned)
}

/// Parses a time only if it compares in the form of the `time` column, so that both sort alike.
fn time_prefix(text: &[u8]) -> Option<i64> {
    // Digits alone would be read as milliseconds.
    let text = std::str::from_utf8(text).ok().filter(|it| it.contains('-'));
    let text = comparable_time(text?);
    let time = parse_time(&text)?;
    time_text(time)?.starts_with(&*text).then_some(time)
}

fn narrow(range: &mut RangeInclusive<i64>, operator: u8, value: i64) {
    let (low, high) = match operator {
        b'=' => (value, value),
        b'>' => (value.saturating_add(1), i64::MAX),
        b'[' => (value, i64::MAX),
        b'<' => (i64::MIN, value.saturating_sub(1)),
        _ => (i64::MIN, value),
    };
    *range = low.max(*range.start())..=high.min(*range.end());
}
