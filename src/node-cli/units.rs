//! Numbers and durations as text.

/// Formats `1234567` as `1,234,567`.
pub fn thousands(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::with_capacity(digits.len() + digits.len() / 3);
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Formats a non-negative number with at least three significant digits: `0.0123`, `45.6`, `7,890`.
pub fn number(value: f64) -> String {
    if value >= 99.95 || value <= 0.0 {
        return thousands(value.round() as u64);
    }
    let decimals = (2.0 - value.log10().floor()).min(6.0) as usize;
    let text = format!("{value:.decimals$}");
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

/// Formats a number for an axis: `250`, `12.5k`, `3M`.
pub fn compact(value: f64) -> String {
    match value {
        1e6.. => format!("{}M", number(value / 1e6)),
        1e4.. => format!("{}k", number(value / 1e3)),
        _ => number(value),
    }
}

pub fn plural(is_one: bool) -> &'static str {
    if is_one { "" } else { "s" }
}

/// Formats bytes in powers of 1024: `64 KiB`, `1.5 GiB`.
pub fn binary_size(bytes: u64) -> String {
    let power = (bytes.max(1).ilog2() / 10).min(4);
    let unit = ["bytes", "KiB", "MiB", "GiB", "TiB"][power as usize];
    format!(
        "{} {unit}",
        number(bytes as f64 / (1_u64 << (10 * power)) as f64)
    )
}

/// Formats microseconds in the unit that suits them: `850 us`, `12.3 ms`, `1.5 s`.
pub fn duration(us: f64) -> String {
    match us {
        999_500.0.. => format!("{} s", number(us / 1e6)),
        999.5.. => format!("{} ms", number(us / 1e3)),
        _ => format!("{} us", number(us)),
    }
}
