//! A consumer of the Java client or librdkafka that reads while the producer runs.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result};
use tempfile::TempDir;

use super::command::{Client, ClientArgs};
use super::kcat::find_kcat;
use crate::base::interrupt::Interrupt;
use crate::commands::compare::kafka::Kafka;
use crate::commands::compare::process::{Process, wait_for};

const CATCH_UP_TIME_MAX: Duration = Duration::from_secs(120);
/// The consumer prints this once for each record.
const MARK: &str = "Offset:";
const JAVA_CLASS: &str = "org.apache.kafka.tools.consumer.ConsoleConsumer";
const JAVA_OPTIONS: &str = "--from-beginning --formatter-property print.offset=true \
                            --formatter-property print.value=false";

/// Dropping it kills the consumer.
pub(super) struct Tail {
    process: Process,
    produced_count: u64,
    _output: TempDir,
}

impl Tail {
    pub(super) fn start(args: &ClientArgs, topic: &str, interrupt: &Interrupt) -> Result<Tail> {
        let servers = args.bootstrap_server.as_str();
        let command = match args.client {
            Client::Java => {
                let tools = Kafka::tools(args.kafka_jars.as_deref(), interrupt)?;
                let mut command = tools.client_command(JAVA_CLASS);
                command.args(["--bootstrap-server", servers, "--topic", topic]);
                command.args(JAVA_OPTIONS.split(' '));
                command
            }
            Client::Librdkafka => {
                let mut command = Command::new(find_kcat()?);
                command.args(["-b", servers, "-t", topic, "-f", MARK]);
                command.args("-C -q -u -o beginning".split(' '));
                command
            }
        };
        let output = tempfile::tempdir()?;
        Ok(Tail {
            process: Process::spawn(command, output.path())?,
            produced_count: 0,
            _output: output,
        })
    }

    /// Waits until the consumer has read `record_count` more records than at the last call.
    pub(super) fn catch_up(&mut self, record_count: u64, interrupt: &Interrupt) -> Result<()> {
        self.produced_count += record_count;
        let waited = wait_for(CATCH_UP_TIME_MAX, interrupt, || {
            self.process.check_running()?;
            let count = self.process.stdout().matches(MARK).count() as u64;
            Ok((count >= self.produced_count).then_some(()))
        });
        waited.context("the consumer did not read every record")
    }
}
