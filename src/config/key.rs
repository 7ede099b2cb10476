//! The definition of one key in the table.

use std::fmt;

/// The type of a key's value; Kafka's `ConfigDef.Type`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    Boolean,
    Short,
    Int,
    Long,
    Double,
    String,
    List,
    /// A list that Kafka declares as a STRING. Clients see that type, and cannot append to it.
    /// Empty elements are ignored (Kafka's `Csv.parseCsvList`).
    StringList,
    /// Text that is never displayed.
    Password,
}

impl Kind {
    /// Kafka's name of the type, as in its messages and documents.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Boolean => "BOOLEAN",
            Kind::Short => "SHORT",
            Kind::Int => "INT",
            Kind::Long => "LONG",
            Kind::Double => "DOUBLE",
            Kind::String | Kind::StringList => "STRING",
            Kind::List => "LIST",
            Kind::Password => "PASSWORD",
        }
    }
}

/// Which values of the type are valid.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Valid {
    Any,
    /// A number of at least this.
    AtLeast(i64),
    /// A number between these, both included.
    Between(i64, i64),
    /// A number between the first two, both included, or the third.
    BetweenOr(i64, i64, i64),
    /// One of these words.
    OneOf(&'static [&'static str]),
    /// A list of these words.
    ListOf(&'static [&'static str]),
    /// `*`, or a list of replicas: `partition:broker` each.
    ReplicaList,
}

/// A broker key that a topic key takes its default from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Synonym {
    /// The broker key.
    pub name: &'static str,
    /// The multiplier that converts to the topic key's unit (hours to ms: 3,600,000).
    pub factor: i64,
}

/// Where a key may be set.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scope {
    Broker,
    /// Per topic. The first of these broker keys that is set supplies the default. If none is, the
    /// key's own default applies.
    Topic(&'static [Synonym]),
}

/// How much of the key is implemented.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Support {
    /// The broker acts on every valid value.
    Full,
    /// Validated, stored and described, but without effect. The text is a clause that says why.
    Stored(&'static str),
    /// Only these valid values are supported; the text explains why the others are rejected.
    Only(&'static [&'static str], &'static str),
}

/// One row of the table. Made with the constructors and `const` modifiers below.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Key {
    pub name: &'static str,
    /// Other names for the same key (`broker.id` for `node.id`).
    pub aliases: &'static [&'static str],
    pub kind: Kind,
    /// As it would be written in the file; `None` is Kafka's `null`: not set.
    pub default: Option<&'static str>,
    pub valid: Valid,
    pub scope: Scope,
    pub support: Support,
    /// Whether a broker key may be changed while the broker runs, for one broker and for all
    /// (KIP-226; Kafka's update mode `cluster-wide`). A topic key always may.
    pub dynamic: bool,
    /// Whether Kafka has no such key.
    pub own: bool,
    pub doc: &'static str,
}

impl Key {
    /// A broker key of Kafka's.
    pub const fn broker(name: &'static str, kind: Kind) -> Key {
        Key {
            name,
            aliases: &[],
            kind,
            default: None,
            valid: Valid::Any,
            scope: Scope::Broker,
            support: Support::Full,
            dynamic: false,
            own: false,
            doc: "",
        }
    }

    /// A topic key of Kafka's.
    pub const fn topic(name: &'static str, kind: Kind, synonyms: &'static [Synonym]) -> Key {
        let mut key = Key::broker(name, kind);
        key.scope = Scope::Topic(synonyms);
        key.dynamic = true;
        key
    }

    /// The broker key may be changed while the broker runs.
    pub const fn dynamic(mut self) -> Key {
        self.dynamic = true;
        self
    }

    /// The key is Ringlog's own.
    pub const fn own(mut self) -> Key {
        self.own = true;
        self
    }

    pub const fn default(mut self, default: &'static str) -> Key {
        self.default = Some(default);
        self
    }

    pub const fn valid(mut self, valid: Valid) -> Key {
        self.valid = valid;
        self
    }

    pub const fn aliases(mut self, aliases: &'static [&'static str]) -> Key {
        self.aliases = aliases;
        self
    }

    pub const fn support(mut self, support: Support) -> Key {
        self.support = support;
        self
    }

    pub const fn doc(mut self, doc: &'static str) -> Key {
        self.doc = doc;
        self
    }

    /// Returns whether `name` is the key's name or one of its aliases.
    pub fn answers_to(&self, name: &str) -> bool {
        self.name == name || self.aliases.contains(&name)
    }

    /// Returns whether the key accepts arbitrary text, rather than numbers or a fixed set of words.
    pub(super) fn is_free_text(&self) -> bool {
        let is_text = matches!(self.kind, Kind::String | Kind::StringList | Kind::List);
        is_text && self.valid == Valid::Any
    }

    /// Describes the valid values, as in `INT of at least 1048576 (default 1073741824)`.
    pub fn expected(&self) -> String {
        match self.default {
            Some(default) => format!("{} {} (default {default})", self.kind.name(), self.valid),
            None => format!("{} {} (not set by default)", self.kind.name(), self.valid),
        }
    }
}

impl fmt::Display for Valid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Valid::Any => write!(f, "value"),
            Valid::AtLeast(low) => write!(f, "of at least {low}"),
            Valid::Between(low, high) => write!(f, "from {low} to {high}"),
            Valid::BetweenOr(low, high, other) => write!(f, "from {low} to {high}, or {other}"),
            Valid::OneOf(words) => write!(f, "(one of {})", words.join(", ")),
            Valid::ListOf(words) => write!(f, "(any of {})", words.join(", ")),
            Valid::ReplicaList => write!(f, "of partition:broker pairs, or *"),
        }
    }
}

/// A synonym in the topic key's own unit.
pub(super) const fn same(name: &'static str) -> Synonym {
    Synonym { name, factor: 1 }
}

/// A synonym in another unit.
pub(super) const fn times(name: &'static str, factor: i64) -> Synonym {
    Synonym { name, factor }
}
