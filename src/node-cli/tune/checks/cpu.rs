//! CPU frequency, idle states and the clock source.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

use ringlog_broker::server::cpu_list_text;

use crate::tune::command::Profile;
use crate::tune::finding::{Advice, Change, Finding};
use crate::tune::host::{CPU_DIRECTORY, Host};
use crate::tune::tree::{Tree, unexpected};

const GOVERNOR: &str = "performance";

/// Allows C1 on current servers, and excludes the states that power a core down.
const RESUME_LATENCY_MAX_US: u64 = 10;

const CLOCK_SOURCE: &str = "/sys/devices/system/clocksource/clocksource0/current_clocksource";

/// The clock sources that user space cannot read without a system call.
const SLOW_CLOCK_SOURCES: [&str; 4] = ["hpet", "acpi_pm", "jiffies", "refined-jiffies"];

/// One CPU's value of a setting.
struct Reading {
    cpu: usize,
    /// With links resolved, because CPUs can share a frequency policy.
    path: PathBuf,
    value: String,
}

pub(super) fn check(host: &Host) -> Vec<Finding> {
    vec![governor(host), idle_states(host), clock_source(host.tree)]
}

fn subject(host: &Host) -> String {
    let cpus = host.cpus.as_ref().map(|it| cpu_list_text(&it.of_shards));
    cpus.map_or("CPUs".to_owned(), |list| format!("CPUs {list}"))
}

/// Reads `file` of each CPU that has the directory `feature`.
fn read_each(host: &Host, feature: &str, file: &str) -> io::Result<Vec<Reading>> {
    let cpus = host.cpus.as_ref();
    let cpus = cpus.map_err(|error| io::Error::other(error.to_string()))?;
    let mut readings = Vec::new();
    for &cpu in &cpus.of_shards {
        let directory = PathBuf::from(format!("{CPU_DIRECTORY}/cpu{cpu}"));
        if host.tree.exists(directory.join(feature)) {
            let value = host.tree.value(directory.join(file))?;
            let path = host.tree.resolve(directory.join(file))?;
            readings.push(Reading { cpu, path, value });
        }
    }
    Ok(readings)
}

/// Returns the common value, or each value with its CPUs.
fn summary(readings: &[Reading], text: impl Fn(&str) -> String) -> String {
    let mut cpus: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for reading in readings {
        cpus.entry(&reading.value).or_default().push(reading.cpu);
    }
    let parts = cpus.iter().map(|(value, list)| match cpus.len() {
        1 => text(value),
        _ => format!("{} on {}", text(value), cpu_list_text(list)),
    });
    parts.collect::<Vec<_>>().join("; ")
}

fn changes(readings: Vec<Reading>, to: &str) -> Vec<Change> {
    let mut changes: Vec<Change> = Vec::new();
    for Reading { path, value, .. } in readings {
        if changes.iter().all(|change| change.path != path) {
            let (from, to) = (value, to.to_owned());
            changes.push(Change { path, from, to });
        }
    }
    changes
}

fn governor(host: &Host) -> Finding {
    let advice = Advice {
        check: "cpu.governor",
        subject: subject(host),
        recommended: GOVERNOR.to_owned(),
        reason: "Other governors raise the frequency only after the load has arrived.",
    };
    let mut readings = match read_each(host, "cpufreq", "cpufreq/scaling_governor") {
        Ok(readings) if readings.is_empty() => {
            return advice.not_applicable("the kernel does not control the CPU frequency");
        }
        Ok(readings) => readings,
        Err(error) => return advice.unknown(error),
    };
    let current = summary(&readings, str::to_owned);
    readings.retain(|it| it.value != GOVERNOR);
    let lacks_governor = |reading: &Reading| {
        let path = reading.path.with_file_name("scaling_available_governors");
        let available = host.tree.read(path);
        available.is_ok_and(|text| text.split_whitespace().all(|it| it != GOVERNOR))
    };
    if readings.iter().any(lacks_governor) {
        return advice.judge(
            false,
            format!("{current}; the kernel offers no `{GOVERNOR}`"),
        );
    }
    advice.fix(changes(readings, GOVERNOR), current)
}

fn idle_states(host: &Host) -> Finding {
    let advice = Advice {
        check: "cpu.idle",
        subject: subject(host),
        recommended: format!("a resume latency of at most {RESUME_LATENCY_MAX_US} us"),
        reason: "A request that wakes a core from a deep idle state waits for its exit latency. \
                 Staying in shallow states costs power and turbo headroom.",
    };
    if host.profile != Profile::Latency {
        return advice.not_applicable("only the latency profile limits idle states");
    }
    let mut readings = match read_each(host, "cpuidle", "power/pm_qos_resume_latency_us") {
        Ok(readings) if readings.is_empty() => {
            return advice.not_applicable("the kernel does not control the idle states");
        }
        Ok(readings) => readings,
        Err(error) => return advice.unknown(error),
    };
    // In this file, "0" means no limit and "n/a" means a limit of zero.
    let limit_us = |value: &str| match value {
        "0" => Some(u64::MAX),
        "n/a" => Some(0),
        _ => value.parse().ok(),
    };
    if let Some(odd) = readings.iter().find(|it| limit_us(&it.value).is_none()) {
        return advice.unknown(unexpected(&odd.path));
    }
    let current = summary(&readings, |value| match limit_us(value) {
        None | Some(u64::MAX) => "no limit".to_owned(),
        Some(limit) => format!("{limit} us"),
    });
    readings.retain(|it| limit_us(&it.value) > Some(RESUME_LATENCY_MAX_US));
    advice.fix(
        changes(readings, &RESUME_LATENCY_MAX_US.to_string()),
        current,
    )
}

fn clock_source(tree: &Tree) -> Finding {
    let advice = Advice {
        check: "cpu.clocksource",
        subject: "the system clock".to_owned(),
        recommended: "tsc, arch_sys_counter or the hypervisor's clock".to_owned(),
        reason: "The broker reads the clock many times per request. A fallback such as hpet needs \
                 a system call each time; the kernel's log says why it was selected.",
    };
    match tree.value(CLOCK_SOURCE) {
        Ok(source) => advice.judge(!SLOW_CLOCK_SOURCES.contains(&&*source), source),
        Err(error) => advice.unknown(error),
    }
}
