//! Reads the sources of counts. One that fails costs its counts and a warning, not the run.

use std::path::Path;

use anyhow::{Context, Result, anyhow, ensure};
use ringlog_node_cli::escape_control;

use super::kernel::Tracepoint;
use super::report::{CountReport, Totals};
use super::{broker, device};
use crate::environment::listeners;
use crate::environment::target::Target;

const TRACEPOINTS: [(&str, &str); 2] = [
    ("system_calls", "raw_syscalls/sys_enter"),
    ("worker_handovers", "io_uring/io_uring_queue_async_work"),
];

struct Source<'a> {
    name: &'static str,
    read: Box<dyn Fn() -> Result<Totals> + 'a>,
    before: Result<Totals>,
}

#[derive(Default)]
pub(crate) struct CountMeter<'a> {
    /// The broker's metrics are read first and last, so that the others omit that work.
    sources: Vec<Source<'a>>,
    warnings: Vec<String>,
}

impl<'a> CountMeter<'a> {
    /// `directory` is on the broker's disk.
    pub(crate) fn new(target: &'a Target, directory: Option<&Path>) -> CountMeter<'a> {
        let (mut meter, name) = (CountMeter::default(), "requests and shard messages");
        match target.embedded_broker() {
            Some(embedded) => meter.add(name, Ok(embedded), |it| {
                Ok(broker::of_snapshot(
                    &it.snapshot().context("the broker has stopped")?,
                ))
            }),
            None => meter.add(name, metrics_urls(target), |it| broker::of_listeners(it)),
        }
        let find = || device::find(directory.context("specify --broker-dir")?);
        meter.add("device_writes", find(), |it| device::writes(it));
        meter.add("file_system_commits", find(), |it| device::commits(it));
        for (name, event) in TRACEPOINTS {
            let opened = Tracepoint::open(event, &target.cpu().threads());
            meter.add(name, opened, move |it| Ok([(name, it.read()?)].into()));
        }
        meter
    }

    fn add<T: 'a>(
        &mut self,
        name: &'static str,
        opened: Result<T>,
        read: impl Fn(&T) -> Result<Totals> + 'a,
    ) {
        match opened {
            Ok(opened) => self.sources.push(Source {
                name,
                read: Box::new(move || read(&opened)),
                before: Err(anyhow!("the run ended during its warm-up")),
            }),
            Err(error) => self.warnings.push(warning(name, &error)),
        }
    }

    /// Starts the measured interval.
    pub(crate) fn begin(&mut self) {
        for source in &mut self.sources {
            source.before = (source.read)();
        }
    }

    /// Ends the interval, in which `value_bytes` were produced, and adds to `warnings`.
    pub(crate) fn finish(self, value_bytes: u64, warnings: &mut Vec<String>) -> CountReport {
        warnings.extend(self.warnings);
        // Closing a tracepoint is slow, so every source is read before any is dropped.
        let readings = Vec::from_iter(self.sources.iter().rev().map(|it| (it.read)()));
        let mut totals = Totals::new();
        for (source, after) in self.sources.into_iter().rev().zip(readings) {
            match source.before.and_then(|before| difference(&before, after?)) {
                Ok(own) => totals.extend(own),
                Err(error) => warnings.push(warning(source.name, &error)),
            }
        }
        CountReport::new(&totals, value_bytes)
    }
}

fn difference(before: &Totals, mut after: Totals) -> Result<Totals> {
    for (name, value) in &mut after {
        let added = value.checked_sub(before.get(name).copied().unwrap_or(0));
        *value = added.context("a counter was reset during the run")?;
    }
    Ok(after)
}

/// Returns the listeners of all nodes, also with `--no-profile`.
fn metrics_urls(target: &Target) -> Result<Vec<String>> {
    let mut listeners = target.listeners();
    if listeners.is_empty() {
        listeners = listeners::discover(target.properties());
    }
    ensure!(
        !listeners.is_empty(),
        "the broker has no Ringlog metrics listener"
    );
    listeners
        .into_iter()
        .map(|it| it.map_err(anyhow::Error::msg))
        .collect()
}

fn warning(name: &str, error: &anyhow::Error) -> String {
    escape_control(&format!(
        "cannot count {}: {error:#}",
        name.replace('_', " ")
    ))
}
