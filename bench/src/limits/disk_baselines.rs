//! The disk baselines of a produce run.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Result;

use crate::base::progress::Phase;
use crate::environment::workspace::free_bytes;
use crate::limits::appends::{AppendPlan, Appends};
use crate::limits::raw::{DiskProbe, RawReport};

/// Measures the disk without a broker, before and after the load.
pub(crate) struct DiskBaselines {
    directory: PathBuf,
    overwrites: DiskProbe,
    overwrite_rates: Vec<f64>,
    plan: Option<AppendPlan>,
    appends: Vec<Appends>,
}

impl DiskBaselines {
    pub(crate) fn start(
        directory: &Path,
        probe_size: u64,
        duration: Duration,
        plan: Option<AppendPlan>,
    ) -> Result<Self> {
        let _phase = Phase::start("measuring the disk");
        let mut baselines = DiskBaselines {
            directory: directory.to_owned(),
            overwrites: DiskProbe::create(directory, probe_size, duration)?,
            overwrite_rates: Vec::new(),
            plan,
            appends: Vec::new(),
        };
        baselines.measure()?;
        Ok(baselines)
    }

    fn measure(&mut self) -> Result<()> {
        // A load without a byte cap may have used the spare space.
        let free_size = free_bytes(&self.directory)?;
        if let Some(plan) = self.plan.and_then(|it| it.within(free_size)) {
            let directory = self
                .directory
                .join(format!("appends-{}", self.appends.len()));
            self.appends.push(Appends::measure(directory, plan)?);
        }
        self.overwrite_rates.push(self.overwrites.write_rate()?);
        Ok(())
    }

    fn warning(&self) -> Option<String> {
        let when = match self.appends.len() {
            0 => "",
            1 => " after the run",
            _ => return self.appends.iter().find_map(Appends::warning),
        };
        Some(format!(
            "too little free space to measure the disk limit{when}; lower --max-bytes"
        ))
    }

    pub(crate) fn finish(mut self, warnings: &mut Vec<String>) -> Result<RawReport> {
        let _phase = Phase::start("measuring the disk");
        self.measure()?;
        warnings.extend(self.warning());
        Ok(RawReport {
            append_mb_per_s: self.appends.iter().map(Appends::mb_per_s).collect(),
            flushed_overwrite_mb_per_s: self
                .appends
                .iter()
                .map(Appends::overwrite_mb_per_s)
                .collect(),
            append_files: self.plan.map(|plan| plan.file_count),
            append_128k_us: Some(self.overwrites.append_latency()?),
            disk_mb_per_s: self.overwrite_rates,
            loopback_mb_per_s: None,
        })
    }
}
