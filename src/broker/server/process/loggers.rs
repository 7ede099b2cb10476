//! The log levels of the running process, as Kafka's broker loggers (KIP-412).
//!
//! A logger is a module path with dots, because `kafka-configs` accepts no colons in a name. A
//! change adds a directive to the filter that the process started with.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use tracing::Level;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::filter::Targets;

pub(in crate::server) const ROOT_LOGGER: &str = "root";

/// Each name but the first is a directory of modules.
pub(in crate::server) const LOGGER_NAMES: &[&str] = &[
    ROOT_LOGGER,
    "ringlog",
    "ringlog.coordinator",
    "ringlog.coordinator.groups",
    "ringlog.coordinator.transactions",
    "ringlog.http",
    "ringlog.io",
    "ringlog.log",
    "ringlog.log.cleaner",
    "ringlog.log.journal",
    "ringlog.log.recovery",
    "ringlog.log.retention",
    "ringlog.quorum",
    "ringlog.security",
    "ringlog.server",
    "ringlog.server.handlers",
    "ringlog.shard",
    "ringlog.shard.cluster",
    "ringlog.shard.coordinators",
    "ringlog.shard.fetch",
    "ringlog.shard.metadata",
    "ringlog.shard.replicas",
    "ringlog.shard.replication",
    "ringlog.shard.share",
    "ringlog.shard.transactions",
];

/// Kafka's names of the levels. Nothing is logged at FATAL.
pub(in crate::server) const LEVELS: [(&str, LevelFilter); 6] = [
    ("FATAL", LevelFilter::OFF),
    ("ERROR", LevelFilter::ERROR),
    ("WARN", LevelFilter::WARN),
    ("INFO", LevelFilter::INFO),
    ("DEBUG", LevelFilter::DEBUG),
    ("TRACE", LevelFilter::TRACE),
];

/// It keeps its initial level, so that no request can silence the audit log.
const AUDIT_TARGET: &str = "ringlog::server::audit";

static LOGGERS: OnceLock<Mutex<Loggers>> = OnceLock::new();

/// A logger and its new level. `None` undoes earlier changes.
pub(in crate::server) type LevelChange = (&'static str, Option<LevelFilter>);

/// The log filter of the process.
pub struct Loggers {
    initial: String,
    changed: BTreeMap<&'static str, LevelFilter>,
    reload: Box<dyn Fn(EnvFilter) + Send>,
}

impl Loggers {
    /// Lets clients change the filter `initial` through `reload`. Only the first call counts.
    pub fn install(initial: String, reload: impl Fn(EnvFilter) + Send + 'static) {
        LOGGERS.get_or_init(|| {
            Mutex::new(Loggers {
                initial,
                changed: BTreeMap::new(),
                reload: Box::new(reload),
            })
        });
    }

    /// Returns `None` in a program that embeds the broker, and so has its own log output.
    pub(in crate::server) fn lock() -> Option<MutexGuard<'static, Loggers>> {
        let locked = LOGGERS.get()?.lock();
        Some(locked.unwrap_or_else(PoisonError::into_inner))
    }

    /// Returns each logger with the name of the level in effect.
    pub(in crate::server) fn levels(&self) -> Vec<(&'static str, &'static str)> {
        let filter = targets(&self.directives());
        let levels = LOGGER_NAMES.iter().map(|&name| {
            let level = level_of(&filter, &target_of(name));
            (name, level.map_or("FATAL", |it| it.as_str()))
        });
        levels.collect()
    }

    pub(in crate::server) fn change(&mut self, changes: &[LevelChange]) {
        for &(name, level) in changes {
            match level {
                Some(level) => self.changed.insert(name, level),
                None => self.changed.remove(name),
            };
        }
        (self.reload)(EnvFilter::new(self.directives()));
    }

    /// Builds the filter. A later directive replaces an earlier one with the same target.
    fn directives(&self) -> String {
        let audit = LevelFilter::from(level_of(&targets(&self.initial), AUDIT_TARGET));
        let mut directives = vec![self.initial.clone(), format!("{AUDIT_TARGET}={audit}")];
        directives.extend(self.changed.iter().map(|(&name, level)| match name {
            ROOT_LOGGER => level.to_string(),
            name => format!("{}={level}", target_of(name)),
        }));
        directives.join(",")
    }
}

/// Ends with a separator, because filters match prefixes: `log` must not cover `log_state`.
fn target_of(logger: &str) -> String {
    format!("{}::", logger.replace('.', "::"))
}

/// Parses the directives that do not depend on spans or fields.
fn targets(directives: &str) -> Targets {
    let is_plain = |it: &&str| !it.is_empty() && !it.contains(['[', ']']);
    let plain = directives.split(',').filter(is_plain);
    let plain: Vec<&str> = std::iter::once("off").chain(plain).collect();
    plain.join(",").parse().unwrap_or_default()
}

fn level_of(filter: &Targets, target: &str) -> Option<Level> {
    let mut levels = LEVELS.iter().filter_map(|(_, level)| level.into_level());
    levels.rfind(|level| filter.would_enable(target, level))
}
