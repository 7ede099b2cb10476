//! Rates on the command line: records per second such as `10k`, or bytes such as `200MB/s`.

use super::quantity;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Rate {
    Records(u64),
    /// Of the records' values.
    Bytes(u64),
}

impl Rate {
    /// Parses a [`quantity`] above 0 with an optional `/s`. A final `B` makes it bytes.
    pub(crate) fn parse(text: &str) -> Result<Rate, String> {
        let amount = text.strip_suffix("/s").unwrap_or(text);
        let number = quantity::positive(amount)
            .map_err(|error| format!("{error}; a rate in bytes looks like 200MB/s"))?;
        match amount.chars().next_back() {
            Some('B') => Ok(Rate::Bytes(number)),
            Some('b') => Err("`b` could mean bits; write bytes with `B`, as in 200MB/s".to_owned()),
            _ => Ok(Rate::Records(number)),
        }
    }

    /// Returns the lowest number of records per second that reaches this rate.
    pub(crate) fn records_per_s(self, record_size: usize) -> u64 {
        match self {
            Rate::Records(count) => count,
            Rate::Bytes(size) => size.div_ceil(record_size as u64),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_counts_records_unless_it_ends_in_bytes() {
        for (text, records_per_s) in [
            ("10k", 10_000),
            ("2M/s", 2_000_000),
            ("20MB/s", 19_532),
            ("20MB", 19_532),
            ("1MiB/s", 1024),
            ("1B/s", 1),
        ] {
            let rate = Rate::parse(text).unwrap();
            assert_eq!(rate.records_per_s(1024), records_per_s, "{text}");
        }
        for text in ["0MB/s", "200Mb/s", "200MB/h", "/s", "MB/s"] {
            assert!(Rate::parse(text).unwrap_err().contains("200MB/s"), "{text}");
        }
    }
}
