//! The released [`Authorizer`] hook and its [`Operation`], a subset of [`AclOperation`].

use ringlog_base::types::AclOperation;

use super::authorization::Resource;
use super::session::Session;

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
    /// Returns its bit in an authorized-operations field (KIP-430).
    pub const fn bit(self) -> i32 {
        1 << self as i32
    }

    /// Returns `None` for an operation that the hook cannot allow.
    fn of(operation: AclOperation) -> Option<Operation> {
        match operation {
            AclOperation::Read => Some(Operation::Read),
            AclOperation::Write => Some(Operation::Write),
            AclOperation::Create => Some(Operation::Create),
            AclOperation::Delete => Some(Operation::Delete),
            AclOperation::Alter => Some(Operation::Alter),
            AclOperation::Describe => Some(Operation::Describe),
            AclOperation::ClusterAction => Some(Operation::ClusterAction),
            AclOperation::DescribeConfigs => Some(Operation::DescribeConfigs),
            AclOperation::AlterConfigs => Some(Operation::AlterConfigs),
            AclOperation::IdempotentWrite => Some(Operation::IdempotentWrite),
            AclOperation::TwoPhaseCommit => Some(Operation::TwoPhaseCommit),
            AclOperation::All | AclOperation::CreateTokens | AclOperation::DescribeTokens => None,
        }
    }
}

/// Decides what a session may do. Every shard calls it from its event loop, so it must not block.
pub trait Authorizer: Send + Sync {
    fn allows(&self, session: &Session, operation: Operation, resource: Resource<'_>) -> bool;

    /// Returns whether the operation is allowed on at least one topic, existing or not.
    fn allows_on_any_topic(&self, session: &Session, operation: Operation) -> bool;
}

impl dyn Authorizer {
    pub(super) fn permits(
        &self,
        session: &Session,
        operation: AclOperation,
        resource: Resource<'_>,
    ) -> bool {
        Operation::of(operation).is_some_and(|it| self.allows(session, it, resource))
    }

    pub(super) fn permits_on_any_topic(&self, session: &Session, operation: AclOperation) -> bool {
        Operation::of(operation).is_some_and(|it| self.allows_on_any_topic(session, it))
    }
}
