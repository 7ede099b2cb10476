//! Authorization: who sent a request, and whether they may perform an operation on a resource.
//!
//! Handlers check the same operations and resources as Kafka's. The ACLs in the metadata decide if
//! `authorizer.class.name` is set; otherwise everything is allowed, unless the node
//! rejects clients (`node/missing_authorizer.rs`).
//!
//! **Invariant:** a handler checks authorization before it reveals whether a named resource exists.

use std::net::IpAddr;

use ringlog_config::security::acl::{CLUSTER_NAME, Requester, ResourceType};
use ringlog_protocol::metrics::Counter;
pub(in crate::server) use ringlog_protocol::types::AclOperation;
use ringlog_protocol::types::TopicId;
use ringlog_protocol::{CLUSTER_OPERATIONS, TOPIC_OPERATIONS};

use super::Call;

/// The object of an operation.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Resource<'a> {
    Cluster,
    Topic(&'a str),
    Group(&'a str),
    TransactionalId(&'a str),
    /// By its ID.
    DelegationToken(&'a str),
    /// A principal with its type, as the owner of delegation tokens.
    User(&'a str),
}

impl<'a> Resource<'a> {
    /// Returns the type and name that ACLs refer to it by.
    pub(in crate::server) fn parts(self) -> (ResourceType, &'a str) {
        match self {
            Resource::Cluster => (ResourceType::Cluster, CLUSTER_NAME),
            Resource::Topic(name) => (ResourceType::Topic, name),
            Resource::Group(id) => (ResourceType::Group, id),
            Resource::TransactionalId(id) => (ResourceType::TransactionalId, id),
            Resource::DelegationToken(id) => (ResourceType::DelegationToken, id),
            Resource::User(principal) => (ResourceType::User, principal),
        }
    }

    /// The operations that apply to this type of resource (`AclEntry.supportedOperations`).
    fn supported_operations(self) -> i32 {
        use AclOperation::{
            AlterConfigs, Delete, Describe, DescribeConfigs, Read, TwoPhaseCommit, Write,
        };
        let bits = |operations: &[AclOperation]| operations.iter().map(|one| one.bit()).sum();
        match self {
            Resource::Cluster => CLUSTER_OPERATIONS,
            Resource::Topic(_) => TOPIC_OPERATIONS,
            Resource::Group(_) => bits(&[Read, Delete, Describe, DescribeConfigs, AlterConfigs]),
            Resource::TransactionalId(_) => bits(&[Write, Describe, TwoPhaseCommit]),
            Resource::DelegationToken(_) => bits(&[Describe]),
            Resource::User(_) => bits(&[AclOperation::CreateTokens, AclOperation::DescribeTokens]),
        }
    }
}

impl Call {
    /// Checks an operation that the request needs. A denial is counted and audited.
    #[inline]
    pub(in crate::server) fn is_authorized(
        &self,
        operation: AclOperation,
        resource: Resource<'_>,
    ) -> bool {
        let is_allowed = self.is_permitted(operation, resource);
        if !is_allowed {
            self.report_denial(operation, resource);
        }
        is_allowed
    }

    /// Like [`Call::is_authorized`], but a denial leaves no trace. It is for filtering a listing,
    /// and for a permission that has an alternative.
    #[inline]
    pub(in crate::server) fn is_permitted(
        &self,
        operation: AclOperation,
        resource: Resource<'_>,
    ) -> bool {
        !self.has_authorizer() || self.ask_authorizers(operation, resource)
    }

    #[inline]
    fn has_authorizer(&self) -> bool {
        let node = &self.node;
        node.authorizer.is_some() || node.unenforced_acls().is_some()
    }

    fn ask_authorizers(&self, operation: AclOperation, resource: Resource<'_>) -> bool {
        // Only other brokers get this far on such a node.
        if self.node.unenforced_acls().is_some() {
            return operation == AclOperation::ClusterAction;
        }
        self.node.authorizer.as_ref().is_none_or(|authorizer| {
            let (resource_type, name) = resource.parts();
            self.node.shard.with_image(|image| {
                authorizer.allows(
                    image.acls(),
                    self.requester(),
                    operation,
                    resource_type,
                    name,
                )
            })
        })
    }

    fn requester(&self) -> Requester<'_> {
        Requester {
            principal: self.session.principal(),
            ip: self.session.peer_ip(),
        }
    }

    #[cold]
    pub(in crate::server) fn report_denial(&self, operation: AclOperation, resource: Resource<'_>) {
        let metrics = self.node.shard.metrics();
        metrics.count(Counter::AuthorizationsDenied, 1);
        self.audit_denial(operation, resource);
    }

    /// Like [`Call::is_authorized`], but looks up the topic's name only if there is an authorizer.
    #[inline]
    pub(in crate::server) fn is_authorized_on_topic_id(
        &self,
        operation: AclOperation,
        id: TopicId,
    ) -> bool {
        let by_name = |name: &str| self.is_authorized(operation, Resource::Topic(name));
        !self.has_authorizer() || self.node.shard.with_topic_name(id, by_name) == Some(true)
    }

    /// Like [`Call::is_permitted`], for at least one topic, existing or not.
    pub(in crate::server) fn is_permitted_on_any_topic(&self, operation: AclOperation) -> bool {
        if self.node.unenforced_acls().is_some() {
            return false;
        }
        self.node.authorizer.as_ref().is_none_or(|authorizer| {
            let requester = self.requester();
            self.node.shard.with_image(|image| {
                authorizer.allows_on_any(image.acls(), requester, operation, ResourceType::Topic)
            })
        })
    }

    /// Creating a topic needs CREATE on the cluster or on that topic.
    pub(in crate::server) fn may_create_topic(&self, name: &str) -> bool {
        self.is_permitted(AclOperation::Create, Resource::Cluster)
            || self.is_authorized(AclOperation::Create, Resource::Topic(name))
    }

    /// Returns the bit field of the operations that the client may perform (KIP-430). As in Kafka,
    /// a client that may not describe the cluster gets no cluster operations.
    pub(in crate::server) fn authorized_operations(&self, resource: Resource<'_>) -> i32 {
        if resource == Resource::Cluster && !self.is_permitted(AclOperation::Describe, resource) {
            return 0;
        }
        let supported = resource.supported_operations();
        let operations = AclOperation::VALUES.iter().copied();
        let allowed = operations
            .filter(|one| supported & one.bit() != 0 && self.is_permitted(*one, resource));
        allowed.map(AclOperation::bit).sum()
    }

    pub(in crate::server) fn peer_ip(&self) -> IpAddr {
        self.session.peer_ip()
    }
}
