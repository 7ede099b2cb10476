//! Apache Kafka and its tools, run from their jars.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::nodes::START_TIME_MAX;
use super::process::{Process, find_program};
use super::rounds::without_credentials;
use crate::base::console::note;
use crate::base::interrupt::Interrupt;
use crate::environment::workspace::cache_directory;

const DOWNLOAD_TIME_MAX: Duration = Duration::from_secs(1200);
const LOG4J_VERSION: &str = "2.25.4";
const BROKER_ARTIFACT: &str = "kafka_2.13";
const TOOLS_ARTIFACT: &str = "kafka-tools";
/// The Java client is the same for every broker, and its output format is known.
pub(super) const TOOLS_VERSION: &str = "4.4.0";
/// The log line of a node that is ready.
pub(super) const STARTED: &str = "Kafka Server started";

/// The variables of `kafka-server-start.sh` that apply, each with its default.
const HEAP: (&str, &str) = ("KAFKA_HEAP_OPTS", "-Xms1G -Xmx1G");
const PERFORMANCE: (&str, &str) = (
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "-server -XX:+UseG1GC -XX:MaxGCPauseMillis=20 -XX:InitiatingHeapOccupancyPercent=35 \
     -XX:+ExplicitGCInvokesConcurrent -XX:MaxInlineLevel=15",
);
/// These name ports and files, which the nodes of a comparison cannot share.
const IGNORED_VARIABLES: [&str; 5] = [
    "KAFKA_OPTS",
    "KAFKA_GC_LOG_OPTS",
    "KAFKA_JMX_OPTS",
    "KAFKA_LOG4J_OPTS",
    "JMX_PORT",
];

/// `COMPARE.md` gives the reason for each.
pub(super) const SETTINGS: [&str; 5] = [
    "log.index.size.max.bytes=131072",
    "log.segment.delete.delay.ms=250",
    "log.initial.task.delay.ms=1000",
    "group.initial.rebalance.delay.ms=0",
    "offsets.topic.replication.factor=1",
];

const LOGGING: &str = "appender.out.type=Console
appender.out.name=out
appender.out.layout.type=PatternLayout
appender.out.layout.pattern=[%d] %p %m%n
rootLogger.level=INFO
rootLogger.appenderRef.out.ref=out
";

/// A JVM and the jars of one Kafka release.
#[derive(Clone)]
pub(super) struct Kafka {
    java: PathBuf,
    jars: PathBuf,
    version: String,
}

impl Kafka {
    /// Uses the jars in `directory`, or in its `libs` as in a Kafka installation.
    pub(super) fn installed(directory: &Path) -> Result<Kafka> {
        let directory = std::path::absolute(directory)?;
        let found = [directory.join("libs"), directory.clone()]
            .into_iter()
            .find_map(|jars| Some((version_in(&jars)?, jars)));
        let (version, jars) = found.with_context(|| {
            format!(
                "{} has no {BROKER_ARTIFACT}-VERSION.jar; specify a Kafka installation, or let \
                 --kafka download one",
                directory.display()
            )
        })?;
        Ok(Kafka {
            java: find_java()?,
            jars,
            version,
        })
    }

    /// Uses the cached jars of `version`, after downloading them if necessary.
    pub(super) fn from_maven(version: &str, interrupt: &Interrupt) -> Result<Kafka> {
        find_java()?;
        Kafka::installed(&cached("kafka", BROKER_ARTIFACT, version, interrupt)?)
    }

    /// Uses the tools of `installation` if it has [`TOOLS_VERSION`], and otherwise Maven's.
    pub(super) fn tools(installation: Option<&Path>, interrupt: &Interrupt) -> Result<Kafka> {
        let java = find_java()?;
        let jar = format!("{TOOLS_ARTIFACT}-{TOOLS_VERSION}.jar");
        let directories = installation.map(|it| [it.join("libs"), it.to_owned()]);
        let mut directories = directories.into_iter().flatten();
        let jars = match directories.find(|it| it.join(&jar).is_file()) {
            Some(jars) => jars,
            None => cached(TOOLS_ARTIFACT, TOOLS_ARTIFACT, TOOLS_VERSION, interrupt)?,
        };
        let version = TOOLS_VERSION.to_owned();
        Ok(Kafka {
            java,
            jars,
            version,
        })
    }

    /// Returns a command that runs a client tool, with decimal points in its output.
    pub(super) fn client_command(&self, class: &str) -> Command {
        let mut command = Command::new(&self.java);
        command.args("-Xmx512M -XX:+PerfDisableSharedMem -Duser.language=en".split(' '));
        command.args(["-Duser.country=US", "-cp"]);
        command.arg(self.jars.join("*")).arg(class);
        command
    }

    /// Returns the versions of Kafka and Java. Uses `directory` for temporary files.
    pub(super) fn describe(&self, directory: &Path, interrupt: &Interrupt) -> Result<String> {
        let mut command = Command::new(&self.java);
        command.arg("-version");
        let mut process = Process::spawn(command, directory)?;
        let finished = process.finish(START_TIME_MAX, interrupt);
        finished.with_context(|| format!("cannot run {}", self.java.display()))?;
        let output = process.stderr();
        let quoted = output.split_once("version \"").map(|(_, rest)| rest);
        let java = quoted.and_then(|it| it.split('"').next());
        let java = java.unwrap_or("of unknown version");
        let major = java.split(['.', '-']).next().and_then(|it| it.parse().ok());
        ensure!(
            major.is_none_or(|major: u32| major >= 17),
            "Kafka needs Java 17 or later, but {} is Java {java}; set JAVA_HOME to a newer one",
            self.java.display()
        );
        let version = &self.version;
        let mut options = vec![variable(HEAP.0).unwrap_or("1 GiB heap".to_owned())];
        options.extend(variable(PERFORMANCE.0));
        let words = options.iter().flat_map(|it| it.split_whitespace());
        let options = without_credentials(&Vec::from_iter(words.map(str::to_owned))).join(" ");
        Ok(format!("Apache Kafka {version}, Java {java}, {options}"))
    }

    /// Returns a command that runs a class of the broker in `directory`.
    pub(super) fn command(&self, directory: &Path, class: &str) -> Result<Command> {
        fs::write(directory.join("log4j2.properties"), LOGGING)?;
        let mut command = Command::new(&self.java);
        command.current_dir(directory);
        for (name, default) in [HEAP, PERFORMANCE] {
            command.args(
                variable(name)
                    .as_deref()
                    .unwrap_or(default)
                    .split_whitespace(),
            );
        }
        // A killed JVM would leave its performance counters in /tmp.
        command.arg("-XX:+PerfDisableSharedMem");
        // The CPU time of a compiler thread that ends could not be attributed.
        command.arg("-XX:-UseDynamicNumberOfCompilerThreads");
        command.arg("-Dlog4j2.configurationFile=log4j2.properties");
        command.arg("-cp").arg(self.jars.join("*")).arg(class);
        Ok(command)
    }
}

fn variable(name: &str) -> Option<String> {
    let value = std::env::var_os(name)?.to_string_lossy().into_owned();
    (!value.trim().is_empty()).then_some(value)
}

/// Returns warnings about variables that do not reach Kafka, and about `settings` that it does not
/// know. Its `log` lists every known key at startup.
pub(super) fn ignored(settings: &[String], log: &str) -> Vec<String> {
    let names = IGNORED_VARIABLES.iter().filter(|it| variable(it).is_some());
    let mut warnings = Vec::from_iter(names.map(|it| format!("{it} has no effect")));
    for (key, _) in settings.iter().filter_map(|it| it.split_once('=')) {
        if !key.starts_with("listener.name.") && !log.contains(&format!("\t{key} = ")) {
            warnings.push(format!("`{key}` is not one of its settings"));
        }
    }
    warnings
}

fn find_java() -> Result<PathBuf> {
    let home = std::env::var_os("JAVA_HOME").map(|home| Path::new(&home).join("bin"));
    find_program(Path::new("java"), home).context(
        "Kafka needs Java 17 or later, and there is no `java` in JAVA_HOME or on PATH; install it, \
         for example with `apt install default-jre-headless`",
    )
}

fn version_in(jars: &Path) -> Option<String> {
    fs::read_dir(jars).ok()?.flatten().find_map(|entry| {
        let name = entry.file_name().into_string().ok()?;
        let version = name.strip_prefix(BROKER_ARTIFACT)?.strip_prefix('-')?;
        Some(version.strip_suffix(".jar")?.to_owned())
    })
}

/// Returns the cache directory `NAME-VERSION`, after downloading `artifact` to it if necessary.
fn cached(name: &str, artifact: &str, version: &str, interrupt: &Interrupt) -> Result<PathBuf> {
    let cache = cache_directory();
    // Another user could have put jars there.
    ensure!(
        cache != std::env::temp_dir(),
        "there is no private cache directory for Kafka's jars; set XDG_CACHE_HOME or HOME, or use \
         --kafka-jars"
    );
    let cache = cache.join("ringlog-bench");
    let jars = cache.join(format!("{name}-{version}"));
    if !jars.exists() {
        download(&pom(artifact, version), &cache, &jars, interrupt)
            .with_context(|| format!("cannot download Kafka {version}"))?;
    }
    Ok(jars)
}

/// Downloads into a temporary directory and renames it, so that `jars` is complete if it exists.
fn download(pom: &str, cache: &Path, jars: &Path, interrupt: &Interrupt) -> Result<()> {
    let maven = find_program(Path::new("mvn"), None).context(
        "there is no `mvn` on PATH; install Maven, for example with `apt install maven`, or use \
         --kafka-jars with a Kafka installation",
    )?;
    note(format!("downloading Kafka's jars to {}", jars.display()));
    let staging = fs::create_dir_all(cache).and_then(|()| tempfile::tempdir_in(cache));
    let staging = staging.with_context(|| format!("cannot write to {}", cache.display()))?;
    fs::write(staging.path().join("pom.xml"), pom)?;
    let mut command = Command::new(maven);
    command.current_dir(staging.path());
    command.args(["--quiet", "--batch-mode", "dependency:copy-dependencies"]);
    command.args(["-DincludeScope=runtime", "-DoutputDirectory=jars"]);
    let finished = Process::spawn(command, staging.path())?.finish(DOWNLOAD_TIME_MAX, interrupt);
    finished.context("Maven failed")?;
    match fs::rename(staging.path().join("jars"), jars) {
        // A concurrent run has finished the same download first.
        Err(_) if jars.exists() => Ok(()),
        renamed => renamed.with_context(|| format!("cannot create {}", jars.display())),
    }
}

fn pom(artifact: &str, version: &str) -> String {
    let dependency = |group: &str, artifact: &str, version: &str| {
        format!(
            "<dependency><groupId>org.apache.{group}</groupId><artifactId>{artifact}</artifactId>\
             <version>{version}</version></dependency>"
        )
    };
    let kafka = dependency("kafka", artifact, version);
    let logging = ["log4j-api", "log4j-core", "log4j-slf4j-impl"]
        .map(|artifact| dependency("logging.log4j", artifact, LOG4J_VERSION))
        .concat();
    format!(
        "<project><modelVersion>4.0.0</modelVersion><groupId>ringlog.bench</groupId>\
         <artifactId>kafka</artifactId><version>1</version><packaging>pom</packaging>\
         <dependencies>{kafka}{logging}</dependencies></project>"
    )
}
