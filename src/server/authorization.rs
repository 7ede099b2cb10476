//! Authorization: who sent a request, and whether they may perform an operation on a resource.
//!
//! Handlers check the same operations and resources as Kafka's. A broker runs without an
//! [`Authorizer`] and allows everything; only tests install one. This module is therefore hidden
//! and not part of the stable API.
//!
//! **Invariant:** a handler checks authorization before it reveals whether a named resource exists.

use std::net::{IpAddr, SocketAddr};

use super::dispatch::Call;
use crate::protocol::{CLUSTER_OPERATIONS, TOPIC_OPERATIONS};
use crate::types::TopicId;

/// Kafka's principal for connections that have not authenticated.
const ANONYMOUS: &str = "User:ANONYMOUS";

/// Kafka's `AclOperation`, with its codes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Operation {
    Read = 3,
    Write = 4,
    Create = 5,
    Delete = 6,
    Alter = 7,
    Describe = 8,
    ClusterAction = 9,
    DescribeConfigs = 10,
    AlterConfigs = 11,
    IdempotentWrite = 12,
    TwoPhaseCommit = 15,
}

impl Operation {
    const ALL: [Operation; 11] = [
        Operation::Read,
        Operation::Write,
        Operation::Create,
        Operation::Delete,
        Operation::Alter,
        Operation::Describe,
        Operation::ClusterAction,
        Operation::DescribeConfigs,
        Operation::AlterConfigs,
        Operation::IdempotentWrite,
        Operation::TwoPhaseCommit,
    ];

    /// Its bit in an authorized-operations field (KIP-430).
    pub const fn bit(self) -> i32 {
        1 << self as i32
    }
}

/// The object of an operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Resource<'a> {
    Cluster,
    Topic(&'a str),
    Group(&'a str),
    TransactionalId(&'a str),
}

impl Resource<'_> {
    /// The operations that apply to this type of resource (`AclEntry.supportedOperations`).
    fn supported_operations(self) -> i32 {
        use Operation::{
            AlterConfigs, Delete, Describe, DescribeConfigs, Read, TwoPhaseCommit, Write,
        };
        let bits = |operations: &[Operation]| operations.iter().map(|one| one.bit()).sum();
        match self {
            Resource::Cluster => CLUSTER_OPERATIONS,
            Resource::Topic(_) => TOPIC_OPERATIONS,
            Resource::Group(_) => bits(&[Read, Delete, Describe, DescribeConfigs, AlterConfigs]),
            Resource::TransactionalId(_) => bits(&[Write, Describe, TwoPhaseCommit]),
        }
    }
}

/// The client at the other end of a connection.
#[derive(Debug)]
pub struct Session {
    principal: &'static str,
    peer: SocketAddr,
    /// The index in `listeners` of the listener that accepted the connection.
    pub(super) listener: usize,
}

impl Session {
    pub(super) fn anonymous(peer: SocketAddr, listener: usize) -> Session {
        Session {
            principal: ANONYMOUS,
            peer,
            listener,
        }
    }

    /// Returns the principal in Kafka's notation, such as `User:ANONYMOUS`.
    pub fn principal(&self) -> &str {
        self.principal
    }

    /// Returns the client's address. An IPv4 client of an IPv6 listener has its IPv4 address.
    pub fn peer_ip(&self) -> IpAddr {
        self.peer.ip().to_canonical()
    }
}

/// Decides what a session may do. Every shard calls it from its event loop, so it must not block.
pub trait Authorizer: Send + Sync {
    fn allows(&self, session: &Session, operation: Operation, resource: Resource<'_>) -> bool;

    /// Returns whether the operation is allowed on at least one topic, existing or not.
    fn allows_on_any_topic(&self, session: &Session, operation: Operation) -> bool;
}

impl Call {
    #[inline]
    pub(super) fn is_authorized(&self, operation: Operation, resource: Resource<'_>) -> bool {
        let authorizer = self.node.authorizer.as_ref();
        authorizer.is_none_or(|authorizer| authorizer.allows(&self.session, operation, resource))
    }

    /// Like [`Call::is_authorized`], but looks up the topic's name only if there is an authorizer.
    #[inline]
    pub(super) fn is_authorized_on_topic_id(&self, operation: Operation, id: TopicId) -> bool {
        let by_name = |name: &str| self.is_authorized(operation, Resource::Topic(name));
        self.node.authorizer.is_none() || self.node.shard.with_topic_name(id, by_name) == Some(true)
    }

    pub(super) fn is_authorized_on_any_topic(&self, operation: Operation) -> bool {
        let authorizer = self.node.authorizer.as_ref();
        authorizer.is_none_or(|authorizer| authorizer.allows_on_any_topic(&self.session, operation))
    }

    /// Creating a topic needs CREATE on the cluster or on that topic.
    pub(super) fn may_create_topic(&self, name: &str) -> bool {
        self.is_authorized(Operation::Create, Resource::Cluster)
            || self.is_authorized(Operation::Create, Resource::Topic(name))
    }

    /// Returns the bit field of the operations that the client may perform (KIP-430). As in Kafka,
    /// a client that may not describe the cluster is told of no cluster operations.
    pub(super) fn authorized_operations(&self, resource: Resource<'_>) -> i32 {
        if resource == Resource::Cluster && !self.is_authorized(Operation::Describe, resource) {
            return 0;
        }
        let supported = resource.supported_operations();
        let operations = Operation::ALL.into_iter();
        let allowed = operations
            .filter(|one| supported & one.bit() != 0 && self.is_authorized(*one, resource));
        allowed.map(Operation::bit).sum()
    }

    pub(super) fn peer_ip(&self) -> IpAddr {
        self.session.peer_ip()
    }
}
