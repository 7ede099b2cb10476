//! The throughput of a run.

/// How records were moved. MB is 10^6 bytes of record values.
#[derive(Clone, Debug, Default, PartialEq, serde::Serialize)]
pub(crate) struct RateReport {
    pub(crate) elapsed_s: f64,
    pub(crate) records: u64,
    pub(crate) records_per_s: f64,
    pub(crate) mb_per_s: f64,
    /// Least, median and largest of whole seconds.
    pub(crate) mb_per_s_of_seconds: Option<[f64; 3]>,
}

impl RateReport {
    pub(crate) fn new(records: u64, bytes: u64, elapsed_s: f64, windows: &[f64]) -> RateReport {
        let mut windows = windows.to_vec();
        windows.sort_by(f64::total_cmp);
        let middle = windows.get(windows.len() / 2).copied();
        let ends = windows.first().zip(windows.last());
        let per_second = |amount: f64| amount / elapsed_s.max(1e-9);
        RateReport {
            elapsed_s,
            records,
            records_per_s: per_second(records as f64),
            mb_per_s: per_second(bytes as f64 / 1e6),
            mb_per_s_of_seconds: middle
                .zip(ends)
                .map(|(median, (least, largest))| [*least, median, *largest]),
        }
    }
}
