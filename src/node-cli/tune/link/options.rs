//! Parsers of the arguments' values.

use std::ops::RangeInclusive;
use std::time::Duration;

use crate::time_options::parse_seconds;

/// In bytes per second.
const RATES: RangeInclusive<f64> = 1e3..=1e12;

/// The bytes in each unit of a rate. `Mb` is absent, because it is often a misspelt `MB`.
const UNITS: [(&str, f64); 6] = [
    ("kB", 1e3),
    ("MB", 1e6),
    ("GB", 1e9),
    ("kbit", 1e3 / 8.0),
    ("Mbit", 1e6 / 8.0),
    ("Gbit", 1e9 / 8.0),
];

/// Checks that an address names both a host and a port.
pub(super) fn parse_address(text: &str) -> Result<String, &'static str> {
    match text.rsplit_once(':') {
        Some((host, port)) if !host.is_empty() && port.parse::<u16>().is_ok() => Ok(text.into()),
        _ => Err("expected a host and a port, such as 10.0.0.1:9400 or [fd00::1]:9400"),
    }
}

/// Parses a rate with a unit into bytes per second.
pub(super) fn parse_rate(text: &str) -> Result<u64, &'static str> {
    let text = text.strip_suffix("/s").unwrap_or(text);
    let rate = UNITS.iter().find_map(|(unit, size)| {
        let count: f64 = text.strip_suffix(unit)?.trim_end().parse().ok()?;
        Some(count * size)
    });
    let rate = rate.filter(|it| RATES.contains(it));
    let rate = rate.map(|it| it.round() as u64);
    rate.ok_or("expected 1kB/s to 1000GB/s, in kB, MB, GB, kbit, Mbit or Gbit")
}

/// Returns a parser of durations within a range of seconds.
pub(super) fn seconds_within(
    range: RangeInclusive<f64>,
) -> impl Fn(&str) -> Result<Duration, String> + Clone {
    move |text| {
        let seconds = parse_seconds(text)?;
        if !range.contains(&seconds) {
            return Err(format!(
                "expected {} to {} seconds",
                range.start(),
                range.end()
            ));
        }
        Ok(Duration::from_secs_f64(seconds))
    }
}
