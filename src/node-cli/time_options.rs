//! Values of command-line options that are durations or points in time.

use std::time::Duration;

use ringlog_protocol::types::{Timestamp, parse_date_time, parse_duration};

/// Parses a number of milliseconds, or a duration with units, into milliseconds.
pub fn parse_milliseconds(text: &str) -> Result<u64, String> {
    if let Ok(milliseconds) = text.parse() {
        return Ok(milliseconds);
    }
    let duration = parse_duration(text);
    let duration = duration.ok_or("expected milliseconds, or a duration such as 30s or PT2M")?;
    let milliseconds = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    match duration.subsec_nanos() % 1_000_000 {
        0 => Ok(milliseconds),
        _ => Err("expected a whole number of milliseconds".to_owned()),
    }
}

/// Parses a number of seconds, or a duration with units, into seconds.
pub fn parse_seconds(text: &str) -> Result<f64, String> {
    let seconds = text.parse().ok();
    let seconds = seconds.or_else(|| parse_duration(text).map(|it| it.as_secs_f64()));
    seconds.ok_or_else(|| "expected seconds, or a duration such as 90s, 5m or PT5M".to_owned())
}

/// Converts a duration such as `7d` to the unit that ends the name of `key`, because brokers take
/// only numbers. Returns any other value unchanged.
pub fn setting_value(key: &str, value: &str) -> anyhow::Result<String> {
    let (unit, name) = match key.trim().rsplit('.').next() {
        Some("us") => (Duration::from_micros(1), "microseconds"),
        Some("ms") => (Duration::from_millis(1), "milliseconds"),
        Some("seconds" | "secs") => (Duration::from_secs(1), "seconds"),
        Some("minutes") => (Duration::from_mins(1), "minutes"),
        Some("hours") => (Duration::from_hours(1), "hours"),
        _ => return Ok(value.to_owned()),
    };
    let Some(duration) = parse_duration(value) else {
        return Ok(value.to_owned());
    };
    // Fractions such as 365.1d are parsed in floating point, and can be off by nanoseconds.
    let count = duration.div_duration_f64(unit);
    anyhow::ensure!(
        (count - count.round()).abs() <= count * 1e-14,
        "{key}={value}: expected a whole number of {name}"
    );
    Ok(format!("{count:.0}"))
}

/// Applies [`setting_value`] to each `KEY=VALUE`.
pub fn convert_durations(settings: &[String]) -> anyhow::Result<Vec<String>> {
    let converted = settings
        .iter()
        .map(|setting| match setting.split_once('=') {
            Some((key, value)) => setting_value(key, value).map(|value| format!("{key}={value}")),
            None => Ok(setting.clone()),
        });
    converted.collect()
}

/// A point in time as the user typed it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PointInTime {
    /// Milliseconds since the epoch.
    Number(Timestamp),
    Date(Timestamp),
    Ago(Duration),
}

impl PointInTime {
    /// Parses milliseconds since the epoch, an ISO 8601 date, or a duration before now.
    pub fn parse(text: &str) -> Option<PointInTime> {
        if let Ok(number) = text.parse() {
            return (number >= 0).then_some(PointInTime::Number(number));
        }
        let age = || parse_duration(text.strip_prefix('-').unwrap_or(text));
        let date = parse_date_time(text).map(PointInTime::Date);
        date.or_else(|| age().map(PointInTime::Ago))
    }

    /// Returns the timestamp. It is never negative, because those have other meanings on the wire.
    pub fn timestamp(self, now: Timestamp) -> Timestamp {
        let timestamp = match self {
            PointInTime::Number(timestamp) | PointInTime::Date(timestamp) => timestamp,
            PointInTime::Ago(age) => {
                now.saturating_sub_unsigned(age.as_millis().min(1 << 62) as u64)
            }
        };
        timestamp.max(0)
    }

    /// Returns a warning if the number was probably not meant as milliseconds since the epoch.
    pub fn warning(self) -> Option<String> {
        let PointInTime::Number(number) = self else {
            return None;
        };
        let (kind, meant) = match (as_date(number), number) {
            (Some(date), _) => ("a date", date),
            // Each range covers the years 1973 to 5138 in its unit.
            (_, 100_000_000..100_000_000_000) => ("seconds", (number * 1000).to_string()),
            (_, 100_000_000_000_000..100_000_000_000_000_000) => {
                ("microseconds", (number / 1000).to_string())
            }
            (_, 100_000_000_000_000_000..) => ("nanoseconds", (number / 1_000_000).to_string()),
            _ => return None,
        };
        Some(format!(
            "s@{number} is read as milliseconds since 1970 but looks like {kind}; did you mean \
             s@{meant}?"
        ))
    }
}

/// Rewrites `YYYYMMDD`, `YYYYMMDDhhmm` or `YYYYMMDDhhmmss` in ISO 8601 form, if it is a valid date
/// in this or the previous century.
fn as_date(number: Timestamp) -> Option<String> {
    let digits = number.to_string();
    let date = format!(
        "{}-{}-{}",
        digits.get(..4)?,
        digits.get(4..6)?,
        digits.get(6..8)?
    );
    let text = match digits.len() {
        8 => date,
        12 => format!("{date}T{}:{}", &digits[8..10], &digits[10..]),
        14 => format!(
            "{date}T{}:{}:{}",
            &digits[8..10],
            &digits[10..12],
            &digits[12..]
        ),
        _ => return None,
    };
    let is_plausible = digits.starts_with("19") || digits.starts_with("20");
    (is_plausible && parse_date_time(&text).is_some()).then_some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bare_number_has_the_unit_of_its_option() {
        assert_eq!(parse_milliseconds("5"), Ok(5));
        assert_eq!(parse_milliseconds("2m"), Ok(120_000));
        assert_eq!(parse_milliseconds("0.3s"), Ok(300));
        assert_eq!(parse_seconds("0.5"), Ok(0.5));
        assert_eq!(parse_seconds("PT2M"), Ok(120.0));
        for text in ["", "-1", "1.5", "500us", "soon"] {
            assert!(parse_milliseconds(text).is_err(), "{text}");
        }
    }

    #[test]
    fn points_in_time_are_numbers_dates_or_ages() {
        for (text, timestamp) in [
            ("42", 42),
            ("1970-01-02", 86_400_000),
            ("1969-12-31", 0),
            ("1m", 40_000),
            ("-PT1M", 40_000),
            ("1h", 0),
        ] {
            let parsed = PointInTime::parse(text).expect(text);
            assert_eq!(parsed.timestamp(100_000), timestamp, "{text}");
        }
    }

    #[test]
    fn numbers_in_another_unit_get_a_warning() {
        let warning = |text| PointInTime::parse(text).expect(text).warning();
        for (text, advice) in [
            ("20271225", "a date; did you mean s@2027-12-25?"),
            ("202712251030", "a date; did you mean s@2027-12-25T10:30?"),
            (
                "20271225103059",
                "a date; did you mean s@2027-12-25T10:30:59?",
            ),
            ("1700000000", "seconds; did you mean s@1700000000000?"),
            (
                "1700000000000000",
                "microseconds; did you mean s@1700000000000?",
            ),
            (
                "1700000000000000000",
                "nanoseconds; did you mean s@1700000000000?",
            ),
        ] {
            let warning = warning(text).expect(text);
            assert!(warning.ends_with(advice), "{warning}");
        }
        for text in ["0", "1000", "1700000000000", "1970-01-20"] {
            assert_eq!(warning(text), None, "{text}");
        }
    }
}
