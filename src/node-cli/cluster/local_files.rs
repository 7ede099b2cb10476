//! The directory of a local cluster.
//!
//! Each node has `node-ID/` with `server.properties`, `server.log` and `data/`. The file `node-ids`
//! is written last, so a directory without it is set up again.

use std::collections::BTreeSet;
use std::fs;
use std::io::{ErrorKind, Write};
use std::net::{Ipv4Addr, TcpListener};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use ringlog_config::{Settings, properties};
use ringlog_io::check_mounted;
use ringlog_protocol::types::NodeId;

use super::local_security::{CLIENT_PROPERTIES_FILE, CREDENTIALS_FILE, Security};
use crate::format::random_cluster_id;
use crate::start::load_file;

pub const NODE_COUNT_MAX: i64 = 16;
const NODE_COUNT_DEFAULT: u8 = 3;
const FIRST_PORT_DEFAULT: u16 = 9092;
const CONTROLLER_PORT_OFFSET: u16 = 100;
const INTERNAL_PORT_OFFSET: u16 = 200;
const NODE_IDS_FILE: &str = "node-ids";

/// File modes, before the umask.
pub(crate) const PUBLIC: u32 = 0o666;
pub(crate) const PRIVATE: u32 = 0o600;

/// Free ports are taken from below Linux's ephemeral range, so that an outgoing connection cannot
/// take the port of a node that is down.
const FREE_PORTS: std::ops::Range<u16> = 20_000..32_000;

/// The keys that define the cluster's layout, which an override would break.
pub const LAYOUT_KEYS: &[&str] = &[
    "advertised.listeners",
    "broker.id",
    "cluster.id",
    "controller.listener.names",
    "controller.quorum.voters",
    "listeners",
    "log.dir",
    "log.dirs",
    "node.id",
    "process.roles",
];

/// Describes a local cluster. The layout applies to a new directory, and must match an existing
/// one as far as it is given.
#[derive(Clone, Debug, Default)]
pub struct LocalOptions {
    pub directory: PathBuf,
    pub node_count: Option<u8>,
    pub node_ids: Vec<NodeId>,
    /// 0 selects free ports.
    pub first_port: Option<u16>,
    /// `key=value` settings for every node.
    pub overrides: Vec<String>,
    /// Sets up TLS, SCRAM and the authorizer.
    pub is_secure: bool,
}

/// The files of one node, and its client address.
pub struct NodeFiles {
    pub node_id: NodeId,
    pub properties: PathBuf,
    pub log: PathBuf,
    pub address: String,
    /// Whether the client listener requires authentication.
    pub is_secure: bool,
}

impl LocalOptions {
    /// Sets up the directory if it is new, and returns each node's properties file. The caller may
    /// edit them before it starts the cluster.
    pub fn prepare(&self) -> Result<Vec<PathBuf>> {
        let (_, nodes) = self.open()?;
        Ok(nodes.into_iter().map(|node| node.properties).collect())
    }

    /// Sets up the directory if it is new. Returns the cluster ID and the nodes.
    pub fn open(&self) -> Result<(String, Vec<NodeFiles>)> {
        self.check()?;
        let list = self.directory.join(NODE_IDS_FILE);
        let ids = match fs::read_to_string(&list) {
            Ok(text) => (text.split_whitespace().map(str::parse))
                .collect::<Result<Vec<NodeId>, _>>()
                .with_context(|| format!("{} is not a list of node IDs", list.display()))?,
            Err(error) if error.kind() == ErrorKind::NotFound => self.create()?,
            Err(error) => bail!("cannot read {}: {error}", list.display()),
        };
        let mut cluster_id = None;
        let mut nodes = Vec::new();
        let mut first_port = None;
        for &node_id in &ids {
            let properties = self.node_directory(node_id).join("server.properties");
            let config = load_file(&properties, &[])?;
            let Some(listener) = config.advertised_listeners.first() else {
                bail!("{} has no listener for clients", properties.display());
            };
            first_port = first_port.or(Some(listener.port));
            nodes.push(NodeFiles {
                node_id,
                log: properties.with_file_name("server.log"),
                properties,
                address: format!("{}:{}", listener.host, listener.port),
                is_secure: config.security_protocol(&listener.name).has_sasl(),
            });
            cluster_id = cluster_id.or(config.cluster_id);
        }
        let directory = self.directory.display();
        let (Some(cluster_id), Some(first_port)) = (cluster_id, first_port) else {
            bail!("no node in {directory} has a cluster.id; restore it, or use another --dir");
        };
        if self
            .node_count
            .is_some_and(|it| usize::from(it) != ids.len())
            || (!self.node_ids.is_empty() && self.node_ids != ids)
            || self
                .first_port
                .is_some_and(|it| it != 0 && it != first_port)
        {
            bail!(
                "{directory} holds a cluster with the nodes {ids:?} and first port {first_port}; \
                 omit --nodes, --ids and --port to run it, or use another --dir"
            );
        }
        if self.is_secure && !nodes.iter().all(|node| node.is_secure) {
            bail!(
                "{directory} holds a cluster without authentication, which --secure cannot \
                 convert; use another --dir"
            );
        }
        Ok((cluster_id, nodes))
    }

    /// Returns the file with the initial SCRAM credentials, if the cluster has one.
    pub(crate) fn credentials_file(&self, nodes: &[NodeFiles]) -> Option<PathBuf> {
        self.security_file(CREDENTIALS_FILE, nodes)
    }

    /// Returns the generated client properties file, if the cluster has one.
    pub(crate) fn client_file(&self, nodes: &[NodeFiles]) -> Option<PathBuf> {
        self.security_file(CLIENT_PROPERTIES_FILE, nodes)
    }

    fn security_file(&self, name: &str, nodes: &[NodeFiles]) -> Option<PathBuf> {
        let path = self.directory.join(name);
        (nodes.iter().any(|node| node.is_secure) && path.exists()).then_some(path)
    }

    fn check(&self) -> Result<()> {
        let ids = &self.node_ids;
        if ids.iter().collect::<BTreeSet<_>>().len() < ids.len() {
            bail!("--ids lists a node twice; give each node its own ID");
        }
        if ids.len() as i64 > NODE_COUNT_MAX {
            bail!("--ids lists more than {NODE_COUNT_MAX} nodes; list fewer");
        }
        if let Some(count) = self.node_count
            && !ids.is_empty()
            && usize::from(count) != ids.len()
        {
            bail!(
                "--nodes is {count}, but --ids lists {}; omit one",
                ids.len()
            );
        }
        if let Some((key, _)) = self.settings().find(|(key, _)| LAYOUT_KEYS.contains(key)) {
            bail!(
                "-o cannot set {key}, which defines the cluster's layout; use --ids, --port or \
                 --dir, or edit the nodes' properties files"
            );
        }
        Settings::load(None, &self.overrides)?;
        Ok(())
    }

    fn settings(&self) -> impl Iterator<Item = (&str, &str)> {
        let pairs = self.overrides.iter().filter_map(|it| it.split_once('='));
        pairs.map(|(key, value)| (key.trim(), value.trim()))
    }

    fn node_directory(&self, node_id: NodeId) -> PathBuf {
        self.directory.join(format!("node-{node_id}"))
    }

    fn create(&self) -> Result<Vec<NodeId>> {
        if let Err(absent) = check_mounted(&self.directory) {
            let directory = self.directory.display();
            bail!("{directory} has no cluster, and {absent}; mount it, or change --dir");
        }
        let count = self.node_count.unwrap_or(NODE_COUNT_DEFAULT);
        let ids = if self.node_ids.is_empty() {
            (1..=NodeId::from(count)).collect()
        } else {
            self.node_ids.clone()
        };
        let nodes: Vec<_> = (ids.iter().copied().zip(self.ports(ids.len() as u16)?)).collect();
        let cluster_id = random_cluster_id()?;
        let texts = nodes
            .iter()
            .map(|&node| self.node_settings(&cluster_id, node, &nodes));
        let texts = texts.collect::<Result<Vec<_>>>()?;
        for &id in &ids {
            let directory = self.node_directory(id);
            fs::create_dir_all(&directory)
                .with_context(|| format!("cannot create {}", directory.display()))?;
        }
        let servers = nodes.iter().map(|(_, port)| format!("127.0.0.1:{port}"));
        let servers = servers.collect::<Vec<_>>().join(",");
        let security = (self.is_secure).then(|| Security::create(&self.directory, &ids, &servers));
        let security = security.transpose()?;
        for (&id, mut text) in ids.iter().zip(texts) {
            let directory = self.node_directory(id);
            if let Some(security) = &security {
                text += &security.add_node(id, &directory)?;
            }
            // `-o` may add a password later.
            let mode = if self.is_secure { PRIVATE } else { PUBLIC };
            replace(&directory.join("server.properties"), &text, mode)?;
        }
        let list: String = ids.iter().map(|id| format!("{id}\n")).collect();
        replace(&self.directory.join(NODE_IDS_FILE), &list, PUBLIC)?;
        Ok(ids)
    }

    /// Returns a node's settings except for security. Nodes are given by ID and client port.
    fn node_settings(
        &self,
        cluster_id: &str,
        (id, port): (NodeId, u16),
        nodes: &[(NodeId, u16)],
    ) -> Result<String> {
        let data = std::path::absolute(self.node_directory(id).join("data"))?;
        if data.exists() {
            let data = data.display();
            bail!("{data} exists, but {NODE_IDS_FILE} is missing; use another --dir");
        }
        let Some(data) = data.to_str().filter(|path| !path.contains(',')) else {
            bail!("log.dirs cannot hold a path with a comma or invalid UTF-8; change --dir");
        };
        let voters = (nodes.iter())
            .map(|(id, port)| format!("{id}@127.0.0.1:{}", port + CONTROLLER_PORT_OFFSET));
        let voters = voters.collect::<Vec<_>>().join(",");
        let listeners = (self.listeners().iter())
            .map(|(name, offset)| format!("{name}://127.0.0.1:{}", port + offset));
        let listeners = listeners.collect::<Vec<_>>().join(",");
        let mut text = format!(
            "# Written by `ringlog cluster local`, which keeps your changes.\n\
             cluster.id={cluster_id}\nnode.id={id}\nprocess.roles=broker,controller\n\
             listeners={listeners}\n\
             controller.listener.names=CONTROLLER\ncontroller.quorum.voters={voters}\n\
             log.dirs={}\n",
            escaped(data)
        );
        if self.first_port == Some(0) {
            text.push_str("metrics.listener=127.0.0.1:0\n");
        }
        Ok(text)
    }

    /// Returns each listener's name, and its port's offset from the node's client port.
    fn listeners(&self) -> &'static [(&'static str, u16)] {
        if self.is_secure {
            &[
                ("CLIENT", 0),
                ("CONTROLLER", CONTROLLER_PORT_OFFSET),
                ("INTERNAL", INTERNAL_PORT_OFFSET),
            ]
        } else {
            &[("PLAINTEXT", 0), ("CONTROLLER", CONTROLLER_PORT_OFFSET)]
        }
    }

    /// Returns each node's client port.
    fn ports(&self, count: u16) -> Result<Vec<u16>> {
        let from = |first: u16| first..first + count;
        let offsets = self.listeners().iter().map(|&(_, offset)| offset);
        let unusable = |first: u16| {
            let mut ports = offsets.clone().flat_map(|offset| from(first + offset));
            ports.find_map(|it| Some((it, TcpListener::bind((Ipv4Addr::LOCALHOST, it)).err()?)))
        };
        let first = self.first_port.unwrap_or(FIRST_PORT_DEFAULT);
        if first == 0 {
            let mut candidates = (0..100).map(|_| fastrand::u16(FREE_PORTS));
            let first = candidates.find(|&first| unusable(first).is_none());
            return Ok(from(first.context("found no free ports on loopback")?).collect());
        }
        if offsets
            .clone()
            .any(|offset| first.checked_add(offset + count).is_none())
        {
            bail!("--port {first} leaves no room for the other listeners; choose a lower port");
        }
        match unusable(first) {
            Some((port, error)) => {
                bail!("cannot use port {port}: {error}; choose another --port, or 0 for free ports")
            }
            None => Ok(from(first).collect()),
        }
    }

    /// Writes the overrides into the nodes' files, so that a manual restart has them too. If a
    /// resulting configuration is invalid, no file is changed.
    pub(crate) fn store_overrides(&self, nodes: &[NodeFiles]) -> Result<()> {
        let mut changed = Vec::new();
        for node in nodes.iter().filter(|_| !self.overrides.is_empty()) {
            let path = &node.properties;
            load_file(path, &self.overrides)?;
            let mut text = fs::read_to_string(path)
                .with_context(|| format!("cannot read {}", path.display()))?;
            for (key, value) in self.settings() {
                text = with_setting(&text, key, value);
            }
            changed.push((path, text, fs::metadata(path)?.mode()));
        }
        (changed.iter()).try_for_each(|(path, text, mode)| replace(path, text, *mode))
    }
}

/// Replaces the lines that set `key`. A value that continues on the next line is kept, and the new
/// line at the end overrides it.
pub fn with_setting(text: &str, key: &str, value: &str) -> String {
    let sets_key = |line: &str| {
        let parsed = properties::parse(line).unwrap_or_default();
        !line.ends_with('\\') && parsed.iter().any(|it| it.key == key)
    };
    let mut lines: Vec<&str> = text.lines().filter(|line| !sets_key(line)).collect();
    let added = format!("{}={}\n", escaped(key), escaped(value));
    lines.push(&added);
    lines.join("\n")
}

pub(crate) fn escaped(value: &str) -> String {
    (value.replace('\\', r"\\").replace('\n', r"\n")).replace('\r', r"\r")
}

/// Replaces a file atomically. The new file has `mode` before it has any contents.
pub(crate) fn replace(path: &Path, text: &str, mode: u32) -> Result<()> {
    let temporary = path.with_added_extension("tmp");
    // An interrupted run may have left one. If it cannot be removed, creating it fails below.
    let _ = fs::remove_file(&temporary);
    let mut options = fs::File::options();
    (options
        .write(true)
        .create_new(true)
        .mode(mode)
        .open(&temporary))
    .and_then(|mut file| {
        file.write_all(text.as_bytes())
            .and_then(|()| file.sync_all())
    })
    .and_then(|()| fs::rename(&temporary, path))
    .with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_override_replaces_its_key_and_stays_one_value() {
        let text = with_setting("# a=1\na = 1\nab=2\n", "a", "x\\y\nb=3");
        let parsed = properties::parse(&text).unwrap();
        let pairs: Vec<_> = parsed.iter().map(|it| (&*it.key, &*it.value)).collect();
        assert_eq!(pairs, [("ab", "2"), ("a", "x\\y\nb=3")]);
        assert!(text.starts_with("# a=1\n"), "{text}");
    }
}
