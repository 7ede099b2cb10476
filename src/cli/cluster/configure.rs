//! `ringlog cluster configure`: writes the properties files of a new cluster from a list of hosts.
//!
//! The command contacts no host and resolves no name. It writes only into a directory that it
//! creates, so it can neither replace a file nor mix the files of two clusters.

use std::fs::{self, DirBuilder};
use std::io::{ErrorKind, Write};
use std::net::IpAddr;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use clap::{Args, value_parser};
use ringlog_config::{BrokerConfig, HostPort};
use ringlog_node_cli::format::random_cluster_id;
use ringlog_node_cli::terminal::escapes::escape_control;
use ringlog_node_cli::terminal::output::Output;
use ringlog_node_cli::time_options::convert_durations;

use super::local_files::{LAYOUT_KEYS, with_setting};

const HOST_COUNT_MAX: usize = 256;

/// Leaves space for `.properties` in a file name of 255 bytes.
const HOST_SIZE_MAX: usize = 244;

const SECURITY_NOTICE: &str = "\
The listeners are unauthenticated and unencrypted: anyone who can reach them controls the cluster.
Keep them on a private network, or follow \"Secure an open cluster\" in docs/security.md.
The metrics port shows client and topic names, and must stay private in either case.";

const NAME_NOTICE: &str = "\
Each name must resolve to a reachable address on its own host too. Check that /etc/hosts does not
map it to 127.0.1.1 there.";

#[derive(Args, Debug)]
pub(super) struct ConfigureArgs {
    /// IP address or name on which each node listens, separated by spaces or commas. The nodes get
    /// the IDs 1, 2, ... in this order
    #[arg(value_name = "HOST", required = true, value_delimiter = ',')]
    hosts: Vec<String>,
    /// Directory to create, with one HOST.properties for each host
    #[arg(long, value_name = "DIR", default_value = "ringlog-configs")]
    dir: PathBuf,
    /// Port for clients and replication
    #[arg(long, value_name = "PORT", default_value_t = 9092)]
    #[arg(value_parser = value_parser!(u16).range(1..))]
    port: u16,
    /// Port for the controller quorum
    #[arg(long, value_name = "PORT", default_value_t = 9093)]
    #[arg(value_parser = value_parser!(u16).range(1..))]
    controller_port: u16,
    /// Port for metrics and profiles
    #[arg(long, value_name = "PORT", default_value_t = 9640)]
    #[arg(value_parser = value_parser!(u16).range(1..))]
    metrics_port: u16,
    /// Set one key in every file, such as log.dirs, which is otherwise /var/lib/ringlog
    /// (repeatable)
    #[arg(short = 'o', value_name = "KEY=VALUE")]
    overrides: Vec<String>,
}

pub(super) fn run(args: &ConfigureArgs) -> Result<()> {
    ensure!(
        args.port != args.controller_port
            && ![args.port, args.controller_port].contains(&args.metrics_port),
        "--port, --controller-port and --metrics-port must differ, but are {}, {} and {}",
        args.port,
        args.controller_port,
        args.metrics_port
    );
    let plan = Plan {
        args,
        hosts: parse_hosts(&args.hosts)?,
        overrides: convert_durations(&args.overrides)?,
        cluster_id: random_cluster_id()?,
    };
    let texts = (0..plan.hosts.len()).map(|index| plan.properties(index));
    plan.write(&texts.collect::<Result<Vec<_>>>()?)?;
    plan.print()
}

/// The cluster to configure. A node's ID is its index in `hosts` plus one.
struct Plan<'a> {
    args: &'a ConfigureArgs,
    hosts: Vec<String>,
    overrides: Vec<String>,
    cluster_id: String,
}

impl Plan<'_> {
    /// Returns how many of the first nodes vote. Four voters tolerate no more failures than three.
    fn voter_count(&self) -> usize {
        match self.hosts.len() {
            4 => 3,
            count => count.min(5),
        }
    }

    fn roles(&self, index: usize) -> &'static str {
        if index < self.voter_count() {
            "broker,controller"
        } else {
            "broker"
        }
    }

    fn address(&self, index: usize, port: u16) -> String {
        let host = self.hosts[index].clone();
        HostPort { host, port }.to_string()
    }

    fn path(&self, index: usize) -> PathBuf {
        let name = format!("{}.properties", self.hosts[index]);
        self.args.dir.join(name)
    }

    /// Returns a node's file without the overrides.
    fn defaults(&self, index: usize) -> String {
        let controller = |index: usize| self.address(index, self.args.controller_port);
        let voters = (0..self.voter_count()).map(|it| format!("{}@{}", it + 1, controller(it)));
        let mut listeners = format!("PLAINTEXT://{}", self.address(index, self.args.port));
        if index < self.voter_count() {
            listeners += &format!(",CONTROLLER://{}", controller(index));
        }
        format!(
            "# Written by `ringlog cluster configure`.\n\
             # {notice}\n\n\
             cluster.id={cluster_id}\n\
             node.id={node_id}\n\
             process.roles={roles}\n\
             controller.quorum.voters={voters}\n\
             controller.listener.names=CONTROLLER\n\
             listeners={listeners}\n\
             metrics.listener={metrics}\n\
             metrics.profiling.remote.enable=true\n\
             log.dirs=/var/lib/ringlog\n",
            notice = SECURITY_NOTICE.replace('\n', "\n# "),
            cluster_id = self.cluster_id,
            node_id = index + 1,
            roles = self.roles(index),
            voters = voters.collect::<Vec<_>>().join(","),
            metrics = self.address(index, self.args.metrics_port),
        )
    }

    /// Returns a node's file, or an error if the broker would reject it.
    fn properties(&self, index: usize) -> Result<String> {
        let defaults = self.defaults(index);
        let mut text = defaults.clone();
        for (key, value) in self.overrides.iter().filter_map(|it| it.split_once('=')) {
            let key = key.trim();
            ensure!(key != "log.dir", "-o cannot set log.dir; set log.dirs");
            let is_layout = LAYOUT_KEYS.contains(&key) || key == "metrics.listener";
            ensure!(
                !is_layout || key == "log.dirs",
                "-o cannot set {key}, which defines the cluster's layout; change the hosts or \
                 the port options, or edit the files afterwards"
            );
            text = with_setting(&text, key, value.trim());
        }
        // An unknown key is an error as an override, but only a warning in a file.
        let name = self.path(index).display().to_string();
        let config = BrokerConfig::load(Some((name.as_str(), defaults.as_str())), &self.overrides)?;
        if index == 0 {
            for warning in config.settings.warnings() {
                logging::warn!("{warning}");
            }
        }
        Ok(text)
    }

    fn write(&self, texts: &[String]) -> Result<()> {
        let directory = self.args.dir.display();
        // The directory is private, because an override may be a password.
        match DirBuilder::new().mode(0o700).create(&self.args.dir) {
            Ok(()) => {}
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                bail!("{directory} already exists and was not changed; name a new --dir")
            }
            Err(error) => bail!("cannot create {directory}: {error}; choose another --dir"),
        }
        for (index, text) in texts.iter().enumerate() {
            let path = self.path(index);
            fs::write(&path, text).with_context(|| {
                let path = path.display();
                format!("{directory} is incomplete and should be removed: cannot write {path}")
            })?;
        }
        Ok(())
    }

    fn print(&self) -> Result<()> {
        let mut out = Output::new();
        writeln!(
            out,
            "Wrote the configuration of cluster {}:",
            self.cluster_id
        )?;
        for index in 0..self.hosts.len() {
            let path = escape_control(&self.path(index).to_string_lossy());
            writeln!(out, "  {path}: node {}, {}", index + 1, self.roles(index))?;
        }
        let servers = (0..self.voter_count()).map(|index| self.address(index, self.args.port));
        let servers = servers.collect::<Vec<_>>().join(",");
        writeln!(
            out,
            "Copy each file to its host, and run `ringlog format -c FILE` there before the first \
             start.\nBootstrap servers: {servers}\n\n{SECURITY_NOTICE}"
        )?;
        if self.hosts.iter().any(|it| it.parse::<IpAddr>().is_err()) {
            writeln!(out, "\n{NAME_NOTICE}")?;
        }
        Ok(out.flush()?)
    }
}

fn parse_hosts(arguments: &[String]) -> Result<Vec<String>> {
    let words = Vec::from_iter(arguments.iter().flat_map(|it| it.split_whitespace()));
    ensure!(
        (1..=HOST_COUNT_MAX).contains(&words.len()),
        "list 1 to {HOST_COUNT_MAX} hosts, not {}",
        words.len()
    );
    // A name such as `hosts.txt` is also a valid host name.
    if let [word] = words[..] {
        ensure!(
            !Path::new(word).is_file(),
            "{word:?} is a file; list the hosts themselves, for example with $(cat FILE)"
        );
    }
    let mut hosts: Vec<String> = Vec::new();
    for word in words {
        let host = parse_host(word)?;
        ensure!(
            !hosts.iter().any(|it| it.eq_ignore_ascii_case(&host)),
            "{host} is listed twice; for several nodes on one host, use `ringlog cluster local`"
        );
        hosts.push(host);
    }
    if let Some(host) = hosts.iter().find(|it| is_loopback(it)) {
        ensure!(
            hosts.iter().all(|it| is_loopback(it)),
            "the other hosts cannot reach {host}; list that host's network address"
        );
    }
    Ok(hosts)
}

/// Returns a host name, or an IP address in its canonical form and without brackets.
fn parse_host(text: &str) -> Result<String> {
    let bare = text.strip_prefix('[').and_then(|it| it.strip_suffix(']'));
    if let Ok(address) = bare.unwrap_or(text).parse::<IpAddr>() {
        let address = address.to_canonical();
        ensure!(
            !address.is_unspecified() && !address.is_multicast(),
            "{text} is not the address of one host; list the address that the other hosts use"
        );
        return Ok(address.to_string());
    }
    let is_label = |label: &str| {
        label.starts_with(|c: char| c.is_ascii_alphanumeric())
            && (label.chars()).all(|c| c.is_ascii_alphanumeric() || c == '-' || c == '_')
    };
    // The resolver reads names such as `0`, `0x0` and `10.1` as addresses, some as the wildcard.
    let is_number = |label: &str| {
        label.to_ascii_lowercase().starts_with("0x") || label.chars().all(|c| c.is_ascii_digit())
    };
    let name = text.strip_suffix('.').unwrap_or(text);
    ensure!(
        text.len() <= HOST_SIZE_MAX
            && name.split('.').all(is_label)
            && !name.split('.').all(is_number),
        "{text:?} is not an IP address or a host name; list hosts like 10.0.0.1 or \
         broker1.example.com, without a user or a port"
    );
    Ok(text.to_owned())
}

fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost")
        || host.parse::<IpAddr>().is_ok_and(|it| it.is_loopback())
}
