//! Connections to a mirror's source.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use kafka_protocol::protocol::Request;
use ringlog_client::client::{
    BrokerAddress, Client, ClientError, ClientOptions, ClientProperties, ClientRole,
    ClientSecurity, Connection,
};
use ringlog_protocol::messages::MetadataRequest;
use ringlog_protocol::types::{KafkaErrorCode, MirrorStop, NodeId};
use ringlog_protocol::{Api, MirrorSpec};
use ringlog_state::metadata::MirrorImage;

use crate::shard::kernel::core::Core;

const FILE_SIZE_MAX: usize = 1 << 20;

/// The groups of one OffsetFetch request, or the requests in flight if each takes only one.
pub(super) const GROUPS_PER_ROUND_TRIP: usize = 200;

/// The first version of Fetch that reports a diverging epoch, and the last that names topics.
pub(super) const FETCH_BY_NAME: i16 = 12;

/// The limit for each of the supervisor's requests and connection attempts.
const CALL_TIME_MAX: Duration = Duration::from_secs(10);

/// No message quotes the properties file, which the requester may have no right to read.
#[derive(Debug, thiserror::Error)]
pub(super) enum SourceError {
    #[error("broker {node_id} cannot use {path}: {fault}")]
    Properties {
        node_id: NodeId,
        path: String,
        fault: FileFault,
    },
    #[error("cannot read the source: {0}")]
    Client(#[from] ClientError),
    #[error("the source did not respond in time")]
    TimedOut,
    #[error("the source has no cluster ID; it must be Kafka 2.8 or later, or Ringlog")]
    NoClusterId,
    #[error(
        "the source supports Fetch only up to version {0}, and a mirror needs version 12 (Kafka \
         2.8); upgrade the source, or use MirrorMaker 2"
    )]
    OldFetch(i16),
    #[error("{}; {}", MirrorStop::OtherCluster, MirrorStop::OtherCluster.remedy(false))]
    OtherCluster,
    #[error("the source's topics or leaders are changing")]
    Changing,
    #[error("the source responded to {0} with {1}")]
    Rejected(String, KafkaErrorCode),
    #[error("the source's groups have too many offsets; select fewer groups with a pattern")]
    TooManyOffsets,
    #[error("the source's topics have too many transactional producers")]
    TooManyProducers,
    #[error("the source is still committing transactional ID `{0:.249}`")]
    Committing(String),
}

#[derive(Debug, thiserror::Error)]
pub(super) enum FileFault {
    #[error("{0}; every broker must be able to read this file")]
    Unreadable(ErrorKind),
    #[error(
        "a property or key store is invalid; for details, run `ringlog topic list \
         --command-config FILE` on that broker"
    )]
    Invalid,
    #[error("its bootstrap.servers does not list every address of the mirror's source")]
    OtherServers,
    #[error("it must set bootstrap.servers, so that its credentials go to no other address")]
    NoServers,
}

impl SourceError {
    pub(super) fn check(code: i16, request: impl FnOnce() -> String) -> Result<(), SourceError> {
        KafkaErrorCode::error_of(code)
            .map_or(Ok(()), |it| Err(SourceError::Rejected(request(), it)))
    }
}

/// Returns a client that creates no topics. The caller checks the cluster ID.
pub(super) async fn source_client(
    core: &Core,
    mirror: &MirrorImage,
) -> Result<Client, SourceError> {
    connect(core, &mirror.name, &mirror.spec).await
}

/// Reads the properties at each call, so that credentials can be rotated. The brokers that mirror
/// `name` has recorded are tried after the bootstrap servers.
async fn connect(core: &Core, name: &str, spec: &MirrorSpec) -> Result<Client, SourceError> {
    let mut defaults = ClientOptions::new(&spec.bootstrap_servers);
    defaults.client_id = "ringlog-mirror".to_owned();
    let image = core.image();
    let stored = image.mirror(name);
    let is_stored = stored.is_some_and(|it| it.spec.has_same_access(spec));
    let (mut options, security) = match &spec.source_config {
        None => (defaults, ClientSecurity::default()),
        Some(path) => {
            let loaded = match core
                .reactor()
                .disk()
                .read_file(Path::new(path), FILE_SIZE_MAX)
                .await
            {
                Ok(contents) => {
                    core.reactor()
                        .beside(move || load(&contents, defaults, is_stored))
                        .await
                }
                Err(error) => Err(FileFault::Unreadable(error.kind())),
            };
            loaded.map_err(|fault| SourceError::Properties {
                node_id: core.config().node_id,
                path: path.clone(),
                fault,
            })?
        }
    };
    if is_stored {
        for address in image.mirror_source_brokers(name) {
            if !options.bootstrap_servers.contains(address) {
                options.bootstrap_servers.push(address.clone());
            }
        }
    }
    options.allow_auto_create_topics = false;
    options.in_flight_max = GROUPS_PER_ROUND_TRIP;
    Ok(Client::with_security(core.reactor(), options, security).await?)
}

/// Blocks while it reads key stores and config providers' files. `is_stored` means that a mirror
/// already uses this file with these servers, so the file need not name them.
fn load(
    contents: &[u8],
    mut defaults: ClientOptions,
    is_stored: bool,
) -> Result<(ClientOptions, ClientSecurity), FileFault> {
    let servers = defaults.bootstrap_servers.clone();
    if !is_stored {
        defaults.bootstrap_servers.clear();
    }
    let mut properties = ClientProperties::default();
    let (mut options, security) = properties
        .add_file("", contents)
        .and_then(|()| properties.check())
        .and_then(|_| properties.connection_options(ClientRole::Consumer, defaults))
        .map_err(|_| FileFault::Invalid)?;
    // The file's owner decides where its credentials may be sent.
    if options.bootstrap_servers.is_empty() {
        return Err(FileFault::NoServers);
    }
    let parse = |server: &String| BrokerAddress::parse(server).ok();
    let allowed: Vec<_> = options.bootstrap_servers.iter().map(parse).collect();
    if !servers.iter().all(|it| allowed.contains(&parse(it))) {
        return Err(FileFault::OtherServers);
    }
    options.bootstrap_servers = servers;
    Ok((options, security))
}

/// The supervisor's connections, each of which is known to lead to the cluster `cluster_id`.
pub(super) struct Source {
    pub(super) client: Client,
    pub(super) cluster_id: String,
    connections: RefCell<BTreeMap<NodeId, Connection>>,
}

impl Source {
    /// Connects to whichever cluster is at the address.
    pub(super) async fn discover(
        core: &Core,
        name: &str,
        spec: &MirrorSpec,
    ) -> Result<Source, SourceError> {
        let connected = core
            .reactor()
            .timeout(CALL_TIME_MAX, connect(core, name, spec))
            .await;
        let client = connected.ok_or(SourceError::TimedOut)??;
        Ok(Source {
            cluster_id: client
                .view()
                .cluster_id
                .clone()
                .ok_or(SourceError::NoClusterId)?,
            client,
            connections: RefCell::default(),
        })
    }

    pub(super) async fn of(core: &Core, mirror: &MirrorImage) -> Result<Source, SourceError> {
        let source = Source::discover(core, &mirror.name, &mirror.spec).await?;
        source.check_cluster(Some(&mirror.source_cluster_id))?;
        Ok(source)
    }

    fn check_cluster(&self, cluster_id: Option<&str>) -> Result<(), SourceError> {
        if cluster_id == Some(self.cluster_id.as_str()) {
            return Ok(());
        }
        Err(SourceError::OtherCluster)
    }

    /// Returns whether every broker has a working connection.
    pub(super) fn is_intact(&self) -> bool {
        let connections = self.connections.borrow();
        let is_open = |id: &NodeId| connections.get(id).is_some_and(|it| it.ended().is_none());
        self.client.view().brokers.keys().all(is_open)
    }

    /// Asks the source for its live brokers.
    pub(super) async fn brokers(&self) -> Result<Vec<NodeId>, SourceError> {
        let view = self
            .client
            .reactor()
            .timeout(CALL_TIME_MAX, self.client.refresh())
            .await;
        let view = view.ok_or(SourceError::TimedOut)??;
        self.check_cluster(view.cluster_id.as_deref())?;
        self.connections
            .borrow_mut()
            .retain(|id, _| view.brokers.contains_key(id));
        Ok(view.brokers.keys().copied().collect())
    }

    pub(super) async fn connection(&self, node: NodeId) -> Result<Connection, SourceError> {
        let known = self.connections.borrow().get(&node).cloned();
        if let Some(connection) = known.filter(|it| it.ended().is_none()) {
            return Ok(connection);
        }
        let opened = self
            .client
            .reactor()
            .timeout(CALL_TIME_MAX, self.client.open(node))
            .await;
        let connection = opened.ok_or(SourceError::TimedOut)??;
        let request = MetadataRequest::default()
            .with_topics(Some(Vec::new()))
            .with_allow_auto_topic_creation(false);
        let response = call(&connection, i16::MAX, &request).await?;
        self.check_cluster(response.cluster_id.as_deref())?;
        self.connections
            .borrow_mut()
            .insert(node, connection.clone());
        Ok(connection)
    }
}

/// Sends a request once, in the highest common version up to `version_max`.
pub(super) async fn call<R: Request>(
    connection: &Connection,
    version_max: i16,
    request: &R,
) -> Result<R::Response, ClientError> {
    let version = connection.version_of::<R>(version_max)?;
    connection
        .call_within(version, request, CALL_TIME_MAX)
        .await
}

/// Returns the highest common version of Fetch up to `version_max`, if a mirror can use it.
pub(super) fn fetch_version(connection: &Connection, version_max: i16) -> Result<i16, SourceError> {
    match connection.version(Api::Fetch, version_max)? {
        version @ ..FETCH_BY_NAME => Err(SourceError::OldFetch(version)),
        version => Ok(version),
    }
}
