//! `ringlog start`: the broker.

mod directories;
pub mod security;
mod service;

use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, anyhow, bail};
use clap::Args;
use nix::libc::c_int;
use ringlog_broker::server::{Broker, BrokerInfo, StartError};
use ringlog_broker::shard::{ShardError, StartupProgress};
use ringlog_config::security::machine;
use ringlog_config::{BrokerConfig, Inputs, decode_properties};
use ringlog_io::StopSignal;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM, SIGXFSZ};

use self::service::ServiceReports;
use super::image;
use super::ownership::OwnerGuard;
use super::terminal::log_output;
use super::terminal::signals::FirstSignal;
use super::time_options::convert_durations;
use super::tune::warn_of_fixed_buffers;

/// Printed when a second signal interrupts the shutdown. No acknowledged record is lost.
const FAREWELL: &str = "ringlog: a second signal has ended the broker immediately; the logs will \
                        be recovered at the next startup\n";

/// The sources of the configuration, shared by `start` and `format`.
#[derive(Args, Clone, Debug)]
pub struct ConfigArgs {
    /// Read settings from a Kafka server.properties file
    #[arg(short, long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Read settings from KAFKA_* and KAFKA_CFG_* environment variables, overriding the file
    #[arg(long)]
    env: bool,
    /// Set one key, overriding the file and the environment (repeatable)
    #[arg(short = 'o', value_name = "KEY=VALUE")]
    overrides: Vec<String>,
}

impl ConfigArgs {
    pub fn new(config: Option<PathBuf>, env: bool, overrides: Vec<String>) -> ConfigArgs {
        ConfigArgs {
            config,
            env,
            overrides,
        }
    }

    /// Adds a `key=value` setting that overrides all others.
    pub fn add_override(&mut self, setting: &str) {
        self.overrides.push(setting.to_owned());
    }

    pub fn file(&self) -> Option<&Path> {
        self.config.as_deref()
    }

    pub fn load_silently(&self) -> Result<BrokerConfig> {
        Ok(self.load_with_warning()?.0)
    }

    fn load_with_warning(&self) -> Result<(BrokerConfig, Option<String>)> {
        let file = self.file().map(read_properties).transpose()?;
        let config = self.load_with(file.clone())?;
        let Some(warning) = image::reason_to_keep_volume(self.file(), &config)? else {
            return Ok((config, None));
        };
        let mut kept = self.clone();
        kept.add_override(&format!("log.dirs={}", image::VOLUME));
        Ok((kept.load_with(file)?, Some(warning)))
    }

    /// Loads the configuration with this name and text in place of the file, without logging.
    pub(crate) fn load_with(&self, file: Option<(String, String)>) -> Result<BrokerConfig> {
        let overrides = convert_durations(&self.overrides)?;
        Ok(machine::with_host(self.env, |host| {
            BrokerConfig::from_inputs(Inputs {
                file: file.as_ref().map(|(name, text)| (&**name, &**text)),
                host: Some(host),
                overrides: &overrides,
            })
        })?)
    }

    /// Loads the configuration and logs its warnings.
    pub fn load(&self) -> Result<BrokerConfig> {
        let (config, of_image) = self.load_with_warning()?;
        for warning in config.settings.warnings().iter().chain(&of_image) {
            logging::warn!("{warning}");
        }
        Ok(config)
    }
}

/// Loads a configuration as `ringlog start -c` does, without logging.
pub(crate) fn load_file(path: &Path, overrides: &[String]) -> Result<BrokerConfig> {
    let args = ConfigArgs {
        config: Some(path.to_owned()),
        env: false,
        overrides: overrides.to_vec(),
    };
    args.load_silently()
}

/// Returns the name and text of a properties file.
fn read_properties(path: &Path) -> Result<(String, String)> {
    let name = path.display().to_string();
    let bytes = read_file(path).map_err(|cause| {
        anyhow!("cannot read {name}: {cause}; pass a readable server.properties file to --config")
    })?;
    let text = decode_properties(&bytes).map_err(|cause| anyhow!("{name}: {cause}"))?;
    Ok((name, text))
}

pub(crate) fn read_file(path: &Path) -> Result<Vec<u8>, String> {
    machine::read_file(path).map_err(|error| error.to_string())
}

/// Runs the broker until SIGTERM, SIGINT or SIGHUP, or until it fails.
pub fn run(args: &ConfigArgs) -> Result<()> {
    run_and_announce(args, &|| ())
}

/// Works like [`run`], and calls `announce` once the broker serves.
pub fn run_and_announce(args: &ConfigArgs, announce: &dyn Fn()) -> Result<()> {
    let config = args.load()?;
    directories::check_persistent(&config)?;
    directories::log_sandbox_errors(&config);
    directories::log_upgrade_notices(&config);
    warn_of_fixed_buffers(&config);
    let owner = OwnerGuard::new(&config.log_dirs);
    owner.warn_of_crash();
    let stop = StopSignal::new();
    FirstSignal::register(&stop_signals(), &stop, FAREWELL)?;
    // Exceeding the file size limit would otherwise kill the process. With a handler, the write
    // fails as on a full disk.
    signal_hook::flag::register(SIGXFSZ, Arc::default())?;
    log_output::start_thread().context("cannot start the thread for log output")?;
    let progress = StartupProgress::default();
    let service = ServiceReports::start(&progress, &stop)?;
    let broker = match Broker::start_observed(config.clone(), stop, progress) {
        Err(StartError::Shard(error @ ShardError::Interrupted)) => {
            logging::info!("{error}");
            return Ok(());
        }
        started => started?,
    };
    service.ready(broker.info());
    let memory = broker.memory_budget();
    if memory.total > memory.limit {
        logging::warn!("{memory}. That exceeds the limit; lower `shards` or the budgets");
    }
    // In a terminal, the banner follows the lines of the startup.
    log_output::flush();
    banner(&broker, &config);
    announce();
    if let Err(error) = broker.wait() {
        bail!("the broker ended: {error}");
    }
    logging::info!("stopped cleanly");
    Ok(())
}

/// Returns the signals that stop the broker. As with a JVM, closing the terminal acts like Ctrl-C
/// unless SIGHUP is ignored (`nohup`).
pub fn stop_signals() -> Vec<c_int> {
    let mut signals = vec![SIGTERM, SIGINT];
    if !is_ignored(SIGHUP) {
        signals.push(SIGHUP);
    }
    signals
}

/// Whether the process was started with this signal ignored: proc(5), `SigIgn`.
fn is_ignored(signal: c_int) -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let ignored = ignored.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
    ignored.is_some_and(|mask| mask >> (signal - 1) & 1 == 1)
}

/// Prints the startup banner. Write errors are ignored, because a supervisor may have closed the
/// pipe.
fn banner(broker: &Broker, config: &BrokerConfig) {
    let BrokerInfo {
        address,
        listeners,
        cluster_id,
        shard_count,
        partition_count,
        metrics_address,
        log_dirs,
        disk,
        ..
    } = broker.info();
    let mut lines = vec![
        format!("Ringlog {} listens on {address}", env!("CARGO_PKG_VERSION")),
        format!("  cluster {cluster_id}, {shard_count} shards, {partition_count} partitions"),
    ];
    lines.extend(log_dirs.iter().map(|state| {
        let path = state.path.display();
        match &state.offline {
            None => format!("  log directory {path}"),
            Some(reason) => format!("  log directory {path} IS OFFLINE: {reason}"),
        }
    }));
    let store = config.store_settings();
    lines.extend(store.map(|it| format!("  tiered storage in {}", it.location)));
    if listeners.len() > 1 {
        let more = listeners
            .iter()
            .map(|(name, at)| format!("  {name} on {at}"));
        lines.splice(1..1, more);
    }
    lines.extend(metrics_address.map(|address| {
        format!("  metrics at http://{address}/metrics, status at http://{address}/status")
    }));
    lines.push(format!("  {}", broker.memory_budget()));
    lines.push(format!("  I/O driver {}", broker.io_driver()));
    lines.push(format!("  {}", config.io_budgets()));
    lines.extend(disk.iter().map(|line| format!("  {line}")));
    let security = security::describe(config, listeners);
    lines.extend(security.iter().map(|line| format!("  {line}")));
    let mut out = std::io::stdout().lock();
    let _ = writeln!(out, "{}", lines.join("\n")).and_then(|()| out.flush());
}
