//! The authorized-operations field of responses, which has a bit for each operation (KIP-430).
//!
//! The constants hold every operation that applies to a type of resource.

use crate::types::AclOperation::{
    self, Alter, AlterConfigs, ClusterAction, Create, Delete, Describe, DescribeConfigs,
    IdempotentWrite, Read, Write,
};

/// The value in a response if the request did not ask for the operations.
pub const OPERATIONS_NOT_ASKED: i32 = i32::MIN;

/// Everything that can be done to a topic (`AclEntry.supportedOperations`).
pub const TOPIC_OPERATIONS: i32 = bits(&[
    Read,
    Write,
    Create,
    Delete,
    Alter,
    Describe,
    DescribeConfigs,
    AlterConfigs,
]);

/// Everything that can be done to the cluster.
pub const CLUSTER_OPERATIONS: i32 = bits(&[
    Create,
    Alter,
    Describe,
    ClusterAction,
    DescribeConfigs,
    AlterConfigs,
    IdempotentWrite,
]);

const fn bits(operations: &[AclOperation]) -> i32 {
    let mut bits = 0;
    let mut index = 0;
    while index < operations.len() {
        bits |= operations[index].bit();
        index += 1;
    }
    bits
}
