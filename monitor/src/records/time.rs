//! Converts between timestamps and text.

use chrono::{DateTime, FixedOffset, NaiveDate, NaiveTime};
use ringlog_protocol::types::Timestamp;

/// The first characters of the zones that [`parse_time`] accepts.
pub(crate) const ZONE_STARTS: [char; 8] = ['+', '-', 'Z', 'z', 'U', 'u', 'G', 'g'];

/// Formats a record's timestamp in UTC, in the form that SQLite's date functions use.
pub(crate) fn time_text(timestamp: Timestamp) -> Option<String> {
    /// 10000-01-01, from which the text would no longer sort by time.
    const END: Timestamp = 253_402_300_800_000;
    let time = DateTime::from_timestamp_millis(timestamp).filter(|_| (0..END).contains(&timestamp));
    Some(time?.format("%Y-%m-%d %H:%M:%S%.3f").to_string())
}

/// Parses milliseconds since 1970, or an ISO 8601 date with an optional time and zone. Without a
/// zone the time is UTC.
pub(crate) fn parse_time(text: &str) -> Option<Timestamp> {
    let text = text.trim();
    let time = text.parse().ok().or_else(|| parse_date_time(text));
    time.filter(|time| *time >= 0)
}

fn parse_date_time(text: &str) -> Option<Timestamp> {
    let (date, rest) = text.split_once([' ', 'T', 't']).unwrap_or((text, "00:00"));
    let (time, zone) = rest.split_at(rest.find(ZONE_STARTS).unwrap_or(rest.len()));
    let parse = |format| NaiveTime::parse_from_str(time.trim(), format).ok();
    let time = parse("%H:%M:%S%.f").or_else(|| parse("%H:%M"))?;
    let local = date.parse::<NaiveDate>().ok()?.and_time(time);
    let time = local.and_local_timezone(parse_zone(zone)?).single()?;
    Some(time.timestamp_millis())
}

/// Accepts `Z`, `UTC` and `GMT`, and offsets such as `+08:00`, `+0800`, `+08` and `UTC+8`.
fn parse_zone(text: &str) -> Option<FixedOffset> {
    let text = text.to_ascii_uppercase();
    let offset = ["UTC", "GMT"]
        .iter()
        .find_map(|name| text.strip_prefix(name));
    let offset = offset.unwrap_or(&text);
    if offset.is_empty() || text == "Z" {
        return FixedOffset::east_opt(0);
    }
    let digits = offset.strip_prefix(['+', '-'])?;
    let (hours, minutes) = match digits.split_once(':') {
        Some(parts) => parts,
        None if digits.len() == 4 => digits.split_at_checked(2)?,
        None => (digits, "0"),
    };
    let minutes = minutes.parse::<u8>().ok().filter(|it| *it < 60)?;
    let seconds = i32::from(hours.parse::<u8>().ok()?) * 3600 + i32::from(minutes) * 60;
    FixedOffset::east_opt(if offset.starts_with('-') {
        -seconds
    } else {
        seconds
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_parse_in_each_form() {
        let forms = [
            "86400000",
            "1970-01-02",
            "1970-01-02T00:00",
            "1970-01-02 00:00:00.000",
            "1970-01-02 00:00:00.000Z",
            "1970-01-02 00:00:00 UTC",
            "1970-01-02T08:00:00+08:00",
            "1970-01-02 08:00:00.000 +08:00",
            "1970-01-02 08:00 utc+8",
            "1970-01-01 20:30 -0330",
        ];
        for text in forms {
            assert_eq!(parse_time(text), Some(86_400_000), "{text}");
        }
        let zones = ["CST", "+25", "+08:60", "+", "Z+1", "08:00", "+1é1"];
        for zone in zones {
            assert_eq!(
                parse_time(&format!("1970-01-09 00:00 {zone}")),
                None,
                "{zone}"
            );
        }
        assert_eq!((parse_time("-1"), parse_time("noon")), (None, None));
        assert_eq!(time_text(1).as_deref(), Some("1970-01-01 00:00:00.001"));
        assert_eq!((time_text(-1), time_text(i64::MAX)), (None, None));
    }
}
