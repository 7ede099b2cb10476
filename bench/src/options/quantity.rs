//! Counts and sizes on the command line, such as `10k`, `1.5M` and `64KiB`.

use std::ops::RangeInclusive;

const SYNTAX: &str = "expected a whole number such as 2500, 2.5k, 10M or 64Ki";

/// Parses a number with an optional suffix in either case: `k`, `M`, `G` and `T` are powers of
/// 1000, and `Ki` to `Ti` are powers of 1024. A final `B` is ignored.
pub(crate) fn parse<T: TryFrom<u64>>(text: &str) -> Result<T, String> {
    within(text, 0..=u64::MAX)
}

/// Like [`parse`], but rejects 0.
pub(crate) fn positive<T: TryFrom<u64>>(text: &str) -> Result<T, String> {
    within(text, 1..=u64::MAX)
}

/// Like [`parse`], but rejects a number outside `range`.
pub(crate) fn within<T: TryFrom<u64>>(text: &str, range: RangeInclusive<u64>) -> Result<T, String> {
    let number = exact(text).ok_or(SYNTAX)?;
    if number < u128::from(*range.start()) {
        return Err(format!("must be at least {}", range.start()));
    }
    match u64::try_from(number).ok() {
        Some(number) if number > *range.end() => Err(format!("must be at most {}", range.end())),
        number => (number.and_then(|it| T::try_from(it).ok())).ok_or("is too large".to_owned()),
    }
}

/// Uses no floating point, so that `1.1k` is exactly 1100.
fn exact(text: &str) -> Option<u128> {
    let text = text.to_ascii_lowercase();
    let digits = text.trim_end_matches(|it: char| it.is_ascii_alphabetic());
    let suffix = &text[digits.len()..];
    let factor: u128 = match suffix.strip_suffix('b').unwrap_or(suffix) {
        "" => 1,
        "k" => 1_000,
        "m" => 1_000_000,
        "g" => 1_000_000_000,
        "t" => 1_000_000_000_000,
        "ki" => 1 << 10,
        "mi" => 1 << 20,
        "gi" => 1 << 30,
        "ti" => 1 << 40,
        _ => return None,
    };
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    // In many countries, 10.000 means ten thousand.
    if whole.is_empty() || (factor == 1 && digits.contains('.')) {
        return None;
    }
    let mantissa: u128 = [whole, fraction].concat().parse().ok()?;
    let divisor = 10_u128.checked_pow(u32::try_from(fraction.len()).ok()?)?;
    let scaled = mantissa.checked_mul(factor)?;
    scaled.is_multiple_of(divisor).then_some(scaled / divisor)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suffixes_are_decimal_or_binary() {
        for (text, number) in [
            ("0", 0),
            ("+7", 7),
            ("10k", 10_000),
            ("1.1K", 1100),
            ("1m", 1_000_000),
            ("2GB", 2_000_000_000),
            ("100b", 100),
            ("64KiB", 65_536),
            ("1.5Gi", 3 << 29),
            ("18446744073709551615", u64::MAX),
        ] {
            assert_eq!(parse(text), Ok(number), "{text}");
        }
    }

    #[test]
    fn ambiguous_and_inexact_numbers_are_rejected() {
        let bad = "|k|.5k|-1|1.5|10.000|1,000|1e3|1.0001k|1.2.3k|1kk|1i|1 k|\u{e9}k";
        for text in bad.split('|') {
            assert_eq!(parse::<u64>(text), Err(SYNTAX.to_owned()), "{text}");
        }
        assert_eq!(parse::<u32>("5G").unwrap_err(), "is too large");
        assert_eq!(parse::<u64>("99999999T").unwrap_err(), "is too large");
        assert_eq!(positive::<u64>("0k").unwrap_err(), "must be at least 1");
        assert_eq!(within::<u8>("1k", 1..=9).unwrap_err(), "must be at most 9");
    }
}
