//! Avro's dates, times and timestamps as ISO 8601 text.

use apache_avro::Schema;
use chrono::{DateTime, NaiveDate, NaiveDateTime, NaiveTime, SecondsFormat};

const SECOND_NS: i128 = 1_000_000_000;
const DAY_NS: i128 = 86_400 * SECOND_NS;

enum Style {
    Date,
    Time,
    Utc,
    Local,
}

/// Returns a logical type's style, and its unit in nanoseconds.
fn describe(schema: &Schema) -> Option<(Style, i128)> {
    Some(match schema {
        Schema::Date => (Style::Date, DAY_NS),
        Schema::TimeMillis => (Style::Time, 1_000_000),
        Schema::TimeMicros => (Style::Time, 1000),
        Schema::TimestampMillis => (Style::Utc, 1_000_000),
        Schema::TimestampMicros => (Style::Utc, 1000),
        Schema::TimestampNanos => (Style::Utc, 1),
        Schema::LocalTimestampMillis => (Style::Local, 1_000_000),
        Schema::LocalTimestampMicros => (Style::Local, 1000),
        Schema::LocalTimestampNanos => (Style::Local, 1),
        _ => return None,
    })
}

/// Returns `None` for a plain integer, or one outside the range of its logical type.
pub(super) fn format(schema: &Schema, number: i64) -> Option<String> {
    let (style, unit_ns) = describe(schema)?;
    let ns = i128::from(number) * unit_ns;
    let seconds = ns.div_euclid(SECOND_NS).try_into().ok()?;
    let time = DateTime::from_timestamp(seconds, ns.rem_euclid(SECOND_NS) as u32)?;
    // With a fixed number of digits, the text sorts in the order of time.
    let digits = match unit_ns {
        1 => SecondsFormat::Nanos,
        1000 => SecondsFormat::Micros,
        _ => SecondsFormat::Millis,
    };
    let utc = time.to_rfc3339_opts(digits, true);
    let local = utc.trim_end_matches('Z');
    let (date, time) = local.split_once('T')?;
    match style {
        Style::Date => Some(date.to_owned()),
        Style::Time => (0..DAY_NS).contains(&ns).then(|| time.to_owned()),
        Style::Local => Some(local.to_owned()),
        Style::Utc => Some(utc),
    }
}

pub(super) fn parse(schema: &Schema, text: &str) -> Option<i64> {
    let (style, unit_ns) = describe(schema)?;
    let time: NaiveDateTime = match style {
        Style::Date => text.parse::<NaiveDate>().ok()?.and_time(NaiveTime::MIN),
        Style::Time => NaiveDate::default().and_time(text.parse().ok()?),
        Style::Utc => DateTime::parse_from_rfc3339(text).ok()?.naive_utc(),
        Style::Local => text.parse().ok()?,
    };
    let time = time.and_utc();
    let ns = i128::from(time.timestamp()) * SECOND_NS + i128::from(time.timestamp_subsec_nanos());
    ns.div_euclid(unit_ns).try_into().ok()
}
