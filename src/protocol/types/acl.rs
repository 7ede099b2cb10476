//! The enumerated parts of an ACL, with Kafka's codes and names.

use serde::{Deserialize, Serialize};

macro_rules! coded {
    ($(#[$doc:meta])* $name:ident { $($variant:ident = $code:literal $text:literal,)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
        pub enum $name {
            $($variant = $code,)*
        }

        impl $name {
            pub const VALUES: &[$name] = &[$($name::$variant,)*];

            /// Returns the code in requests and metadata records.
            pub fn code(self) -> i8 {
                self as i8
            }

            pub fn from_code(code: i8) -> Option<$name> {
                Self::VALUES.iter().copied().find(|it| it.code() == code)
            }

            /// Returns Kafka's name.
            pub fn name(self) -> &'static str {
                match self {
                    $($name::$variant => $text,)*
                }
            }
        }
    };
}

coded! {
    /// What an ACL applies to.
    ResourceType {
        Topic = 2 "TOPIC",
        Group = 3 "GROUP",
        Cluster = 4 "CLUSTER",
        TransactionalId = 5 "TRANSACTIONAL_ID",
        DelegationToken = 6 "DELEGATION_TOKEN",
        User = 7 "USER",
    }
}

coded! {
    /// How an ACL's name is compared with a resource's.
    PatternType {
        Literal = 3 "LITERAL",
        Prefixed = 4 "PREFIXED",
    }
}

coded! {
    /// What an ACL allows or denies.
    AclOperation {
        All = 2 "ALL",
        Read = 3 "READ",
        Write = 4 "WRITE",
        Create = 5 "CREATE",
        Delete = 6 "DELETE",
        Alter = 7 "ALTER",
        Describe = 8 "DESCRIBE",
        ClusterAction = 9 "CLUSTER_ACTION",
        DescribeConfigs = 10 "DESCRIBE_CONFIGS",
        AlterConfigs = 11 "ALTER_CONFIGS",
        IdempotentWrite = 12 "IDEMPOTENT_WRITE",
        CreateTokens = 13 "CREATE_TOKENS",
        DescribeTokens = 14 "DESCRIBE_TOKENS",
        TwoPhaseCommit = 15 "TWO_PHASE_COMMIT",
    }
}

coded! {
    /// Kafka's `AclPermissionType`.
    Permission {
        Deny = 2 "DENY",
        Allow = 3 "ALLOW",
    }
}

impl AclOperation {
    /// Returns its bit in an authorized-operations field (KIP-430).
    pub const fn bit(self) -> i32 {
        1 << self as i32
    }
}

impl AclOperation {
    /// Returns whether an ACL for this operation names `requested`.
    pub fn includes(self, requested: AclOperation) -> bool {
        self == requested || self == AclOperation::All
    }

    /// Returns whether allowing this operation also allows `requested`. A denial implies nothing.
    pub fn implies(self, requested: AclOperation) -> bool {
        use AclOperation::{Alter, AlterConfigs, Delete, Describe, DescribeConfigs, Read, Write};
        matches!(
            (self, requested),
            (Read | Write | Delete | Alter, Describe) | (AlterConfigs, DescribeConfigs)
        )
    }
}
