//! The client's ACL enums. They take their codes and names from those in `types`, and add the
//! values that no stored ACL has.

use std::fmt;

use ringlog_protocol::types;

/// Defines the public form of an enum in `types`. Values for filters follow a semicolon.
macro_rules! public_enum {
    (
        $(#[$doc:meta])*
        $name:ident of $stored:ident {
            $($(#[$inner:meta])* $variant:ident),*
            $(; $(#[$filter_doc:meta])* $filter:ident = $code:literal $text:literal)?
        }
    ) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        #[non_exhaustive]
        pub enum $name {
            $($(#[$inner])* $variant,)*
            $($(#[$filter_doc])* $filter,)?
            /// A value from a newer broker. Brokers reject it in requests.
            Unknown,
        }

        impl $name {
            /// Every value except `Unknown`.
            pub const VALUES: &'static [$name] = &[$($name::$variant,)* $($name::$filter,)?];

            /// Returns the name that Kafka's tools print.
            pub fn name(self) -> &'static str {
                match self {
                    $($name::$variant => types::$stored::$variant.name(),)*
                    $($name::$filter => $text,)?
                    $name::Unknown => "UNKNOWN",
                }
            }

            /// Finds a value by its name, ignoring case, `_` and `-`.
            pub fn from_name(name: &str) -> Option<$name> {
                let mut values = Self::VALUES.iter().copied();
                values.find(|value| letters(value.name()).eq(letters(name)))
            }

            pub(super) fn code(self) -> i8 {
                match self {
                    $($name::$variant => types::$stored::$variant.code(),)*
                    $($name::$filter => $code,)?
                    $name::Unknown => 0,
                }
            }

            pub(super) fn from_code(code: i8) -> $name {
                let found = Self::VALUES.iter().find(|value| value.code() == code);
                found.copied().unwrap_or($name::Unknown)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(self.name())
            }
        }
    };
}

fn letters(name: &str) -> impl Iterator<Item = u8> {
    let letters = name.bytes().filter(|byte| !b"_-".contains(byte));
    letters.map(|byte| byte.to_ascii_uppercase())
}

public_enum! {
    /// The kind of resource that an ACL protects.
    AclResourceType of ResourceType {
        Topic,
        Group,
        Cluster,
        TransactionalId,
        DelegationToken,
        User
    }
}

public_enum! {
    /// How an ACL's resource name is compared.
    AclPatternType of PatternType {
        /// The exact name, or every name if it is `*`.
        Literal,
        Prefixed;
        /// Only in filters: every literal, wildcard and prefixed pattern that applies to the name.
        Match = 2 "MATCH"
    }
}

public_enum! {
    /// The operation that an ACL allows or denies.
    AclOperation of AclOperation {
        All,
        Read,
        Write,
        Create,
        Delete,
        Alter,
        Describe,
        ClusterAction,
        DescribeConfigs,
        AlterConfigs,
        IdempotentWrite,
        CreateTokens,
        DescribeTokens,
        TwoPhaseCommit
    }
}

public_enum! {
    /// Whether an ACL allows or denies. A denial takes precedence.
    AclPermission of Permission {
        Allow,
        Deny
    }
}

impl AclResourceType {
    /// Returns the operations that have an effect on this kind of resource.
    pub fn operations(self) -> &'static [AclOperation] {
        use AclOperation::*;
        match self {
            Self::Topic => &[
                All,
                Read,
                Write,
                Create,
                Delete,
                Alter,
                Describe,
                DescribeConfigs,
                AlterConfigs,
            ],
            Self::Group => &[All, Read, Delete, Describe, DescribeConfigs, AlterConfigs],
            Self::Cluster => &[
                All,
                Create,
                Alter,
                Describe,
                ClusterAction,
                DescribeConfigs,
                AlterConfigs,
                IdempotentWrite,
            ],
            Self::TransactionalId => &[All, Write, Describe, TwoPhaseCommit],
            Self::DelegationToken => &[All, Describe],
            Self::User => &[All, CreateTokens, DescribeTokens],
            Self::Unknown => &[],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_found_in_the_spellings_of_kafkas_tools() {
        for name in ["DescribeConfigs", "describe-configs", "DESCRIBE_CONFIGS"] {
            let found = AclOperation::from_name(name);
            assert_eq!(found, Some(AclOperation::DescribeConfigs), "{name}");
        }
        assert_eq!(AclOperation::from_name("unknown"), None);
        assert_eq!(AclOperation::from_code(99), AclOperation::Unknown);
    }
}
