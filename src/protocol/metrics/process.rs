//! The resources of the broker's process, for tools that cannot inspect its host.

use std::time::Duration;

use super::names::{PROCESS_CPU_TIME, PROCESS_CPUS, PROCESS_MEMORY_LIMIT};
use super::prometheus::{Text, full_name};

/// The process's resource limits, as read at startup. A simulation has no values.
#[derive(Clone, Copy, Debug, Default)]
pub struct ProcessLimits {
    pub cpu_count: Option<u64>,
    pub memory_bytes: Option<u64>,
}

/// Returns the metrics of the process, without those that are unknown.
pub fn process_text(limits: ProcessLimits, cpu_time: Option<Duration>) -> String {
    let mut text = Text::default();
    for (metric, value) in [
        (PROCESS_CPUS, limits.cpu_count),
        (PROCESS_MEMORY_LIMIT, limits.memory_bytes),
    ] {
        if let Some(value) = value {
            text.head(&metric, "gauge");
            text.sample(&full_name(&metric, false), &[], value);
        }
    }
    if let Some(time) = cpu_time {
        text.head(&PROCESS_CPU_TIME, "counter");
        text.sample(&full_name(&PROCESS_CPU_TIME, true), &[], time.as_secs_f64());
    }
    text.out
}
