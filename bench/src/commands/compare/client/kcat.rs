//! kcat as the reader of a backlog.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::meter::Meter;
use crate::base::interrupt::Interrupt;
use crate::commands::compare::process::{Process, find_program};

const READ_TIME_MAX: Duration = Duration::from_secs(600);
/// librdkafka pauses for a second when its queue is full, which would hide the broker's speed.
const KCAT_OPTIONS: &str = "-C -q -o beginning -X queued.max.messages.kbytes=2097151 \
                            -X queued.min.messages=10000000";

pub(crate) fn find_kcat() -> Result<PathBuf> {
    find_program(Path::new("kcat"), None)
        .context("there is no `kcat` on PATH; install it, for example with `apt install kcat`")
}

/// The records of a topic.
pub(crate) struct Backlog {
    pub(crate) address: String,
    pub(crate) topic: String,
    pub(crate) record_count: u64,
    pub(crate) record_size: u64,
}

impl Backlog {
    /// Reads all records with each of several concurrent readers. Returns their total rate and the
    /// CPU time of the broker's processes.
    pub(crate) fn read(
        &self,
        reader_count: u64,
        process_ids: &[u32],
        interrupt: &Interrupt,
    ) -> Result<Value> {
        let (kcat, output) = (find_kcat()?, tempfile::tempdir()?);
        let meter = Meter::start(process_ids);
        let spawn = |_| {
            let mut command = Command::new(&kcat);
            command.args(["-b", &self.address, "-t", &self.topic, "-f", ""]);
            command.args(KCAT_OPTIONS.split(' '));
            command.args(["-c", &self.record_count.to_string()]);
            Process::spawn(command, output.path())
        };
        for mut reader in (0..reader_count).map(spawn).collect::<Result<Vec<_>>>()? {
            (reader.finish(READ_TIME_MAX, interrupt)).context("kcat failed")?;
        }
        let interval = meter.read(reader_count * self.record_count, self.record_size);
        Ok(json!(interval))
    }
}
