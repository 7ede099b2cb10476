//! A group's lag over all its partitions.

use std::time::Duration;

use ringlog_client::client::{PartitionLag, Total};

pub(crate) struct TotalLag {
    pub(crate) records: Total<u64>,
    /// Of the oldest unconsumed record.
    pub(crate) age: Total<Duration>,
}

impl TotalLag {
    /// The total of partitions that could not be measured.
    pub(crate) const UNKNOWN: TotalLag = TotalLag {
        records: Total::UNKNOWN,
        age: Total::UNKNOWN,
    };

    pub(crate) fn of<'a>(lags: impl Iterator<Item = &'a PartitionLag> + Clone) -> TotalLag {
        let lags = lags.filter(|it| !is_unused(it));
        let counts = lags.clone().map(PartitionLag::record_count);
        let counts = counts.map(|it| it.map(i64::unsigned_abs));
        TotalLag {
            records: Total::of(counts, u64::saturating_add),
            age: Total::of(lags.map(|it| it.age), Duration::max),
        }
    }
}

/// Returns whether a partition has no lag because it is deleted, or has no commit and no record.
fn is_unused(lag: &PartitionLag) -> bool {
    lag.record_count().is_none() && lag.error.is_none() && lag.end_offset.unwrap_or(0) == 0
}

/// Formats a total unless it is unknown, and marks it if it is only a lower bound.
pub(crate) fn total_text<T>(total: Total<T>, format: impl Fn(T) -> String) -> Option<String> {
    let mark = if total.is_partial { "at least " } else { "" };
    total.value.map(|it| format!("{mark}{}", format(it)))
}

#[cfg(test)]
mod tests {
    use ringlog_client::client::ClientError;
    use ringlog_protocol::types::Offset;

    use super::*;

    fn lag(committed: Option<Offset>, end: Option<Offset>, age_s: Option<u64>) -> PartitionLag {
        let mut lag = PartitionLag::default();
        lag.committed_offset = committed;
        lag.end_offset = end;
        lag.age = age_s.map(Duration::from_secs);
        lag
    }

    fn text(lags: &[&PartitionLag]) -> String {
        let total = TotalLag::of(lags.iter().copied());
        let records = total_text(total.records, |it| it.to_string());
        let age = total_text(total.age, |it| format!("{it:?}"));
        let texts = [records, age].map(|it| it.unwrap_or_else(|| "unknown".to_owned()));
        texts.join(", ")
    }

    #[test]
    fn a_total_without_a_partition_that_may_have_records_is_a_lower_bound() {
        let known = lag(Some(1), Some(4), Some(9));
        let deleted = lag(Some(1), None, None);
        let empty = lag(None, Some(0), None);
        let uncommitted = lag(None, Some(4), None);
        let unread = lag(Some(0), Some(4), None);
        let mut offline = deleted.clone();
        offline.error = Some(ClientError::UnknownBroker(1));
        assert_eq!(text(&[&known, &deleted, &empty]), "3, 9s");
        assert_eq!(text(&[&known, &offline]), "at least 3, at least 9s");
        assert_eq!(text(&[&known, &uncommitted]), "at least 3, at least 9s");
        assert_eq!(text(&[&known, &unread]), "7, at least 9s");
        assert_eq!(text(&[&offline]), "unknown, unknown");
    }
}
