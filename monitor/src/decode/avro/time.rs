//! Avro's dates, times and timestamps as ISO 8601 text.

use chrono::{DateTime, NaiveDate, NaiveDateTime, NaiveTime, SecondsFormat, Utc};

const SECOND_NS: i128 = 1_000_000_000;
const DAY_NS: i128 = 86_400 * SECOND_NS;

#[derive(Clone, Copy, PartialEq)]
enum Style {
    Date,
    Time,
    Utc,
    Local,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) struct TimeType {
    style: Style,
    unit_ns: i128,
    pub(super) is_long: bool,
}

impl TimeType {
    pub(super) fn find(underlying: &str, logical: &str) -> Option<TimeType> {
        let (style, unit_ns) = match (underlying, logical) {
            ("int", "date") => (Style::Date, DAY_NS),
            ("int", "time-millis") => (Style::Time, 1_000_000),
            ("long", "time-micros") => (Style::Time, 1000),
            ("long", "timestamp-millis") => (Style::Utc, 1_000_000),
            ("long", "timestamp-micros") => (Style::Utc, 1000),
            ("long", "timestamp-nanos") => (Style::Utc, 1),
            ("long", "local-timestamp-millis") => (Style::Local, 1_000_000),
            ("long", "local-timestamp-micros") => (Style::Local, 1000),
            ("long", "local-timestamp-nanos") => (Style::Local, 1),
            _ => return None,
        };
        Some(TimeType {
            style,
            unit_ns,
            is_long: underlying == "long",
        })
    }
}

/// Returns `None` for an integer outside the range of its logical type.
pub(super) fn format(TimeType { style, unit_ns, .. }: TimeType, number: i64) -> Option<String> {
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

pub(super) fn parse(TimeType { style, unit_ns, .. }: TimeType, text: &str) -> Option<i64> {
    let time: NaiveDateTime = match style {
        Style::Date => text.parse::<NaiveDate>().ok()?.and_time(NaiveTime::MIN),
        Style::Time => NaiveDate::default().and_time(text.parse().ok()?),
        Style::Utc => text.parse::<DateTime<Utc>>().ok()?.naive_utc(),
        Style::Local => text.parse().ok()?,
    };
    let time = time.and_utc();
    let ns = i128::from(time.timestamp()) * SECOND_NS + i128::from(time.timestamp_subsec_nanos());
    ns.div_euclid(unit_ns).try_into().ok()
}
