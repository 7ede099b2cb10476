//! Coordinator lookups and the offset requests that the workloads share.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use ringlog_client::client::{BrokerAddress, Client, ClientOptions, ClientSecurity, Connection};
use ringlog_io::Reactor;
use ringlog_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ringlog_protocol::messages::{FindCoordinatorRequest, OffsetCommitRequest};
use ringlog_protocol::{Api, StrBytes};

use crate::base::interrupt::Interrupt;

/// The longest wait for a broker to start, load its groups, rebalance or compact.
const WAIT_TIME_MAX: Duration = Duration::from_secs(180);

/// The pause between attempts, and so the resolution of the load time.
const RETRY_INTERVAL: Duration = Duration::from_millis(5);

pub(super) fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

/// Returns whether a response succeeded. It is false while the coordinator is loading or moving;
/// every other error ends the run.
pub(super) fn is_served(api: Api, error_code: i16) -> Result<bool> {
    match error_code {
        0 => Ok(true),
        // COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR
        14..=16 => Ok(false),
        code => bail!("{api} failed with error code {code}"),
    }
}

/// The cluster under test; clones share its connections.
#[derive(Clone)]
pub(super) struct Cluster {
    pub(super) reactor: Reactor,
    options: Rc<ClientOptions>,
    security: ClientSecurity,
    interrupt: Interrupt,
    shared: Rc<RefCell<BTreeMap<BrokerAddress, Connection>>>,
}

impl Cluster {
    pub(super) fn new(
        reactor: Reactor,
        options: ClientOptions,
        security: ClientSecurity,
        interrupt: Interrupt,
    ) -> Cluster {
        Cluster {
            reactor,
            options: Rc::new(options),
            security,
            interrupt,
            shared: Rc::default(),
        }
    }

    pub(super) fn check_interrupt(&self) -> Result<()> {
        if self.interrupt.is_set() {
            bail!("interrupted")
        } else {
            Ok(())
        }
    }

    /// Repeats `attempt` until it returns a value.
    pub(super) async fn until<T>(
        &self,
        what: &str,
        mut attempt: impl AsyncFnMut() -> Result<Option<T>>,
    ) -> Result<T> {
        let deadline = self.reactor.now() + WAIT_TIME_MAX;
        while self.reactor.now() < deadline {
            self.check_interrupt()?;
            if let Some(value) = attempt().await? {
                return Ok(value);
            }
            self.reactor.sleep(RETRY_INTERVAL).await;
        }
        bail!("timed out after {WAIT_TIME_MAX:?} waiting for {what}")
    }

    pub(super) async fn client(&self) -> Result<Client> {
        let (options, security) = (ClientOptions::clone(&self.options), self.security.clone());
        Ok(Client::with_security(&self.reactor, options, security).await?)
    }

    /// Opens a connection for the caller alone.
    pub(super) async fn open(&self, address: &BrokerAddress) -> Result<Connection> {
        Ok(Connection::open_with(&self.reactor, address, &self.options, &self.security).await?)
    }

    pub(super) async fn shared(&self, address: &BrokerAddress) -> Result<Connection> {
        if let Some(connection) = self.shared.borrow().get(address) {
            return Ok(connection.clone());
        }
        let connection = self.open(address).await?;
        let mut shared = self.shared.borrow_mut();
        Ok(shared.entry(address.clone()).or_insert(connection).clone())
    }

    pub(super) fn bootstrap_address(&self) -> Result<BrokerAddress> {
        let first = self.options.bootstrap_servers.first();
        Ok(BrokerAddress::parse(
            first.context("--bootstrap-server is empty")?,
        )?)
    }

    /// Returns the address of a group's coordinator, waiting until there is one.
    pub(super) async fn coordinator(&self, group_id: &str) -> Result<BrokerAddress> {
        let connection = self.shared(&self.bootstrap_address()?).await?;
        let version = connection.version(Api::FindCoordinator, 3)?;
        let request = FindCoordinatorRequest::default().with_key(text(group_id));
        let found = self.until("a coordinator", async || {
            let found = connection.call(version, &request).await?;
            Ok(is_served(Api::FindCoordinator, found.error_code)?.then_some(found))
        });
        let found = found.await?;
        Ok(BrokerAddress {
            host: found.host.to_string(),
            port: u16::try_from(found.port)?,
        })
    }

    /// Sends a commit, waiting for a coordinator that is still loading.
    pub(super) async fn commit(
        &self,
        connection: &Connection,
        request: &OffsetCommitRequest,
    ) -> Result<()> {
        let version = connection.version(Api::OffsetCommit, 9)?;
        let committed = self.until("the coordinator to load", async || {
            let response = connection.call(version, request).await?;
            let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
            let mut codes = partitions.map(|partition| partition.error_code);
            let error_code = codes.find(|code| *code != 0).unwrap_or(0);
            Ok(is_served(Api::OffsetCommit, error_code)?.then_some(()))
        });
        committed.await
    }
}

/// Builds a commit from outside the group, of pairs of partition and offset.
pub(super) fn commit_request(
    group_id: &str,
    topic: &str,
    offsets: impl Iterator<Item = (i32, i64)>,
) -> OffsetCommitRequest {
    let partitions = offsets.map(|(partition, offset)| {
        OffsetCommitRequestPartition::default()
            .with_partition_index(partition)
            .with_committed_offset(offset)
    });
    let topic = OffsetCommitRequestTopic::default()
        .with_name(text(topic).into())
        .with_partitions(partitions.collect());
    OffsetCommitRequest::default()
        .with_group_id(text(group_id).into())
        .with_generation_id_or_member_epoch(-1)
        .with_topics(vec![topic])
}
