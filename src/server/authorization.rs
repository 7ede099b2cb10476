//! Authorization: who sent a request, and whether they may perform an operation on a resource.
//!
//! Handlers check the same operations and resources as Kafka's. The ACLs in the metadata decide if
//! `authorizer.class.name` is set; otherwise everything is allowed. Only tests install an
//! [`Authorizer`], so this module is hidden and not part of the stable API.
//!
//! **Invariant:** a handler checks authorization before it reveals whether a named resource exists.

use std::net::IpAddr;

use super::dispatch::Call;
pub use super::session::Session;
use crate::metrics::ShardCounter;
use crate::protocol::{CLUSTER_OPERATIONS, TOPIC_OPERATIONS};
use crate::security::acl::{AclOperation, CLUSTER_NAME, Requester, ResourceType};
use crate::types::TopicId;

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

    fn in_acls(self) -> AclOperation {
        match self {
            Operation::Read => AclOperation::Read,
            Operation::Write => AclOperation::Write,
            Operation::Create => AclOperation::Create,
            Operation::Delete => AclOperation::Delete,
            Operation::Alter => AclOperation::Alter,
            Operation::Describe => AclOperation::Describe,
            Operation::ClusterAction => AclOperation::ClusterAction,
            Operation::DescribeConfigs => AclOperation::DescribeConfigs,
            Operation::AlterConfigs => AclOperation::AlterConfigs,
            Operation::IdempotentWrite => AclOperation::IdempotentWrite,
            Operation::TwoPhaseCommit => AclOperation::TwoPhaseCommit,
        }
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

impl<'a> Resource<'a> {
    /// Returns the type and name that ACLs refer to it by.
    pub(super) fn parts(self) -> (ResourceType, &'a str) {
        match self {
            Resource::Cluster => (ResourceType::Cluster, CLUSTER_NAME),
            Resource::Topic(name) => (ResourceType::Topic, name),
            Resource::Group(id) => (ResourceType::Group, id),
            Resource::TransactionalId(id) => (ResourceType::TransactionalId, id),
        }
    }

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

/// Decides what a session may do. Every shard calls it from its event loop, so it must not block.
pub trait Authorizer: Send + Sync {
    fn allows(&self, session: &Session, operation: Operation, resource: Resource<'_>) -> bool;

    /// Returns whether the operation is allowed on at least one topic, existing or not.
    fn allows_on_any_topic(&self, session: &Session, operation: Operation) -> bool;
}

impl Call {
    /// Checks an operation that the request needs. A denial is counted and audited.
    #[inline]
    pub(super) fn is_authorized(&self, operation: Operation, resource: Resource<'_>) -> bool {
        let is_allowed = self.is_permitted(operation, resource);
        if !is_allowed {
            self.report_denial(operation, resource);
        }
        is_allowed
    }

    /// Like [`Call::is_authorized`], but a denial leaves no trace. It is for filtering a listing,
    /// and for a permission that has an alternative.
    #[inline]
    pub(super) fn is_permitted(&self, operation: Operation, resource: Resource<'_>) -> bool {
        !self.has_authorizer() || self.ask_authorizers(operation, resource)
    }

    #[inline]
    fn has_authorizer(&self) -> bool {
        self.node.acl_authorizer.is_some() || self.node.authorizer.is_some()
    }

    fn ask_authorizers(&self, operation: Operation, resource: Resource<'_>) -> bool {
        let is_in_acls = self.node.acl_authorizer.as_ref().is_none_or(|authorizer| {
            let (operation, (resource_type, name)) = (operation.in_acls(), resource.parts());
            self.node.shard.with_image(|image| {
                authorizer.allows(
                    image.acls(),
                    self.requester(),
                    operation,
                    resource_type,
                    name,
                )
            })
        });
        let hook = self.node.authorizer.as_ref();
        is_in_acls && hook.is_none_or(|hook| hook.allows(&self.session, operation, resource))
    }

    fn requester(&self) -> Requester<'_> {
        Requester {
            principal: self.session.principal(),
            ip: self.session.peer_ip(),
        }
    }

    #[cold]
    pub(super) fn report_denial(&self, operation: Operation, resource: Resource<'_>) {
        let metrics = self.node.shard.metrics();
        metrics.count(ShardCounter::AuthorizationsDenied, 1);
        self.audit_denial(operation.in_acls(), resource);
    }

    /// Like [`Call::is_authorized`], but looks up the topic's name only if there is an authorizer.
    #[inline]
    pub(super) fn is_authorized_on_topic_id(&self, operation: Operation, id: TopicId) -> bool {
        let by_name = |name: &str| self.is_authorized(operation, Resource::Topic(name));
        !self.has_authorizer() || self.node.shard.with_topic_name(id, by_name) == Some(true)
    }

    /// Like [`Call::is_permitted`], for at least one topic, existing or not.
    pub(super) fn is_permitted_on_any_topic(&self, operation: Operation) -> bool {
        let is_in_acls = self.node.acl_authorizer.as_ref().is_none_or(|authorizer| {
            let (requester, operation) = (self.requester(), operation.in_acls());
            self.node.shard.with_image(|image| {
                authorizer.allows_on_any(image.acls(), requester, operation, ResourceType::Topic)
            })
        });
        let hook = self.node.authorizer.as_ref();
        is_in_acls && hook.is_none_or(|hook| hook.allows_on_any_topic(&self.session, operation))
    }

    /// Creating a topic needs CREATE on the cluster or on that topic.
    pub(super) fn may_create_topic(&self, name: &str) -> bool {
        self.is_permitted(Operation::Create, Resource::Cluster)
            || self.is_authorized(Operation::Create, Resource::Topic(name))
    }

    /// Returns the bit field of the operations that the client may perform (KIP-430). As in Kafka,
    /// a client that may not describe the cluster is told of no cluster operations.
    pub(super) fn authorized_operations(&self, resource: Resource<'_>) -> i32 {
        if resource == Resource::Cluster && !self.is_permitted(Operation::Describe, resource) {
            return 0;
        }
        let supported = resource.supported_operations();
        let operations = Operation::ALL.into_iter();
        let allowed = operations
            .filter(|one| supported & one.bit() != 0 && self.is_permitted(*one, resource));
        allowed.map(Operation::bit).sum()
    }

    pub(super) fn peer_ip(&self) -> IpAddr {
        self.session.peer_ip()
    }
}
