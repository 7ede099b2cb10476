//! Runs Ringlog's client on a reactor thread on behalf of tokio tasks.
//!
//! Jobs travel through a mailbox that the reactor polls, and results return through tokio's
//! channels. Code on the reactor must not await tokio's primitives, because that would wake a
//! reactor task from another thread.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::protocol::Request;
use ringlog_client::client::{
    Admin, BrokerAddress, Client, ClientError, ClusterView, Connection, OffsetSpec, list_offsets_at,
};
use ringlog_io::{Mailbox, Reactor, ReactorOptions};
use ringlog_protocol::Api;
use ringlog_protocol::types::{NodeId, Offset, TopicPartition};
use tokio::sync::{Semaphore, oneshot};

use super::error::KafkaError;
use super::settings::ClientSettings;

/// Calls that may be queued or running for one cluster. Further callers wait.
const CALLS_MAX: usize = 256;

/// The longest that a call takes, including its wait for a turn.
const CALL_TIMEOUT: Duration = Duration::from_secs(20);

type LocalFuture = Pin<Box<dyn Future<Output = ()>>>;

/// The result for each partition. `None` means that no record matches.
pub(super) type ListedOffsets = Vec<(TopicPartition, Result<Option<Offset>, KafkaError>)>;

enum Mail {
    Job(Box<dyn FnOnce(Rc<Session>) -> LocalFuture + Send>),
    Stop,
}

/// A broker responds in order on each connection, so polling and users have one each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Lane {
    Collector,
    Users,
}

/// The tokio side of a reactor thread. Dropping it ends the thread.
pub(super) struct Bridge {
    mailbox: Mailbox<Mail>,
    turns: Arc<Semaphore>,
}

/// The reactor side: one client and its connections, opened on first use.
struct Session {
    reactor: Reactor,
    settings: ClientSettings,
    client: RefCell<Option<Client>>,
    /// From the latest [`Bridge::describe_cluster`].
    brokers: RefCell<BTreeMap<NodeId, BrokerAddress>>,
    connections: RefCell<BTreeMap<(NodeId, Lane), Connection>>,
}

impl Bridge {
    pub(super) fn start(settings: ClientSettings) -> anyhow::Result<Bridge> {
        ringlog_io::preflight_client()?;
        let reactor_options = ReactorOptions {
            name: "client".to_owned(),
            spin_before_park: Duration::ZERO,
            directory_count: 0,
            ..ReactorOptions::default()
        };
        let mailbox = Mailbox::default();
        let inbox = mailbox.clone();
        let body = move |reactor| serve(reactor, settings.clone(), inbox.clone());
        // The thread holds no files, so nothing waits for it at exit.
        drop(ringlog_io::start(reactor_options, body)?);
        Ok(Bridge {
            mailbox,
            turns: Arc::new(Semaphore::new(CALLS_MAX)),
        })
    }

    /// Runs `job` with a connected client. The job continues if the caller is dropped.
    pub(super) async fn run<T, E, F>(
        &self,
        job: impl FnOnce(Client) -> F + Send + 'static,
    ) -> Result<T, KafkaError>
    where
        T: Send + 'static,
        E: Into<KafkaError>,
        F: Future<Output = Result<T, E>> + 'static,
    {
        self.submit(
            move |session| async move { job(session.client().await?).await.map_err(Into::into) },
        )
        .await
    }

    /// Returns the brokers that are not fenced, which [`Bridge::request`] can then reach. Metadata
    /// is not enough: an isolated broker omits itself there, even if it is the last one alive.
    pub(super) async fn describe_cluster(&self) -> Result<ClusterView, KafkaError> {
        self.submit(move |session| async move {
            let known = session.client.borrow().clone();
            let client = match known {
                Some(client) if client.refresh().await.is_ok() => client,
                // A new client tries every broker, so the failure of one is not an outage.
                _ => session.connect().await?,
            };
            let view = Admin::new(&client).describe_cluster().await?;
            session.brokers.replace(view.brokers.clone());
            Ok(view)
        })
        .await
    }

    /// Sends one request to one broker, without retries. `build` receives the newest common
    /// version that is at most `version_max`.
    pub(super) async fn request<R>(
        &self,
        (node, lane): (NodeId, Lane),
        version_max: i16,
        build: impl FnOnce(i16) -> R + Send + 'static,
    ) -> Result<R::Response, KafkaError>
    where
        R: Request + 'static,
        R::Response: Send + 'static,
    {
        let api = api_of::<R>()?;
        self.submit(move |session| async move {
            let connection = session.connection(node, lane).await?;
            let version = connection.version(api, version_max)?;
            Ok(connection.call(version, &build(version)).await?)
        })
        .await
    }

    /// Asks one broker for an offset of each of these partitions, without retries.
    pub(super) async fn list_offsets(
        &self,
        (node, lane): (NodeId, Lane),
        keys: Vec<TopicPartition>,
        spec: OffsetSpec,
    ) -> Result<ListedOffsets, KafkaError> {
        self.submit(move |session| async move {
            let connection = session.connection(node, lane).await?;
            let queries = Vec::from_iter(keys.iter().map(|key| (key.clone(), spec)));
            let timeout = session.settings.options.request_timeout;
            let offsets = list_offsets_at(&connection, &queries, timeout).await?;
            let offsets = offsets.into_iter().map(|it| it.map_err(KafkaError::from));
            Ok(keys.into_iter().zip(offsets).collect())
        })
        .await
    }

    /// Returns the newest version of request `R` that a broker and the client have in common.
    pub(super) async fn version<R: Request>(&self, node: NodeId) -> Result<i16, KafkaError> {
        let api = api_of::<R>()?;
        self.submit(move |session| async move {
            let connection = session.connection(node, Lane::Collector).await?;
            Ok(connection.version(api, i16::MAX)?)
        })
        .await
    }

    async fn submit<T, F>(
        &self,
        job: impl FnOnce(Rc<Session>) -> F + Send + 'static,
    ) -> Result<T, KafkaError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, KafkaError>> + 'static,
    {
        let (sender, receiver) = oneshot::channel();
        let job: Box<dyn FnOnce(Rc<Session>) -> LocalFuture + Send> =
            Box::new(move |session| Box::pin(async move { drop(sender.send(job(session).await)) }));
        let call = async {
            self.post(job).await;
            receiver.await.ok()
        };
        let result = tokio::time::timeout(CALL_TIMEOUT, call).await;
        result.ok().flatten().unwrap_or_else(|| {
            let seconds = CALL_TIMEOUT.as_secs();
            let message = format!("the cluster did not respond within {seconds} s");
            Err(KafkaError::Unavailable(message))
        })
    }

    async fn post(&self, job: Box<dyn FnOnce(Rc<Session>) -> LocalFuture + Send>) {
        let turn = Arc::clone(&self.turns).acquire_owned().await;
        self.mailbox.put(Mail::Job(Box::new(move |session| {
            Box::pin(async move {
                let reactor = session.reactor.clone();
                reactor.timeout(CALL_TIMEOUT, job(session)).await;
                drop(turn);
            })
        })));
    }
}

impl Drop for Bridge {
    fn drop(&mut self) {
        self.mailbox.put(Mail::Stop);
    }
}

fn api_of<R: Request>() -> Result<Api, KafkaError> {
    let unknown = || KafkaError::Rejected(format!("the client does not support API {}", R::KEY));
    Api::from_code(R::KEY).ok_or_else(unknown)
}

async fn serve(reactor: Reactor, settings: ClientSettings, mailbox: Mailbox<Mail>) {
    let session = Rc::new(Session {
        reactor: reactor.clone(),
        settings,
        client: RefCell::default(),
        brokers: RefCell::default(),
        connections: RefCell::default(),
    });
    while let Mail::Job(job) = reactor.next_mail(&mailbox).await {
        reactor.spawn(job(Rc::clone(&session))).detach();
    }
}

impl Session {
    async fn client(&self) -> Result<Client, ClientError> {
        let known = self.client.borrow().clone();
        match known {
            Some(client) => Ok(client),
            None => self.connect().await,
        }
    }

    /// Replaces the client. The known brokers join the bootstrap servers, which may all be down.
    async fn connect(&self) -> Result<Client, ClientError> {
        let ClientSettings {
            mut options,
            security,
        } = self.settings.clone();
        for address in self.brokers.borrow().values().map(ToString::to_string) {
            if !options.bootstrap_servers.contains(&address) {
                options.bootstrap_servers.push(address);
            }
        }
        let client = Client::with_security(&self.reactor, options, security).await?;
        self.client.replace(Some(client.clone()));
        Ok(client)
    }

    async fn connection(&self, node: NodeId, lane: Lane) -> Result<Connection, ClientError> {
        let known = self.connections.borrow().get(&(node, lane)).cloned();
        if let Some(connection) = known.filter(|connection| connection.ended().is_none()) {
            return Ok(connection);
        }
        let address = self.brokers.borrow().get(&node).cloned();
        let address = address.ok_or(ClientError::UnknownBroker(node))?;
        let ClientSettings { options, security } = &self.settings;
        let connection = Connection::open_with(&self.reactor, &address, options, security).await?;
        let mut connections = self.connections.borrow_mut();
        connections.insert((node, lane), connection.clone());
        Ok(connection)
    }
}
