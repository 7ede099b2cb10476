//! The named invariants, and their violations.

use std::fmt;

macro_rules! invariants {
    ($($(#[doc = $doc:literal])* $variant:ident, $name:literal;)*) => {
        /// A guarantee that the simulation checks.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum Invariant {
            $($(#[doc = $doc])* $variant,)*
        }

        impl Invariant {
            /// All invariants.
            pub const ALL: &[Invariant] = &[$(Invariant::$variant,)*];

            /// Returns the invariant's description, for reports.
            pub fn name(self) -> &'static str {
                match self {
                    $(Invariant::$variant => $name,)*
                }
            }
        }
    };
}

invariants! {
    /// Records that were acknowledged or read stay in the log.
    Kept, "acknowledged records are never lost";
    /// An offset that was seen holds the same record for ever.
    Unchanged, "the record at an offset never changes";
    /// Each record of an idempotent producer is stored once.
    Once, "no record is duplicated";
    /// The records of an idempotent producer are in the order of sending.
    InOrder, "records keep their producer's order";
    /// A reader gets consecutive offsets.
    Contiguous, "offsets are contiguous";
    /// Readers get only records that were sent, with their bytes unchanged.
    Sent, "consumers receive only what was produced";
    /// No high watermark is below one that was seen.
    HighWatermark, "the high watermark never decreases";
    /// The log start offset reflects deletions, and never decreases.
    LogStart, "the log start offset follows deletions and never decreases";
    /// A retried batch gets its original offset.
    OriginalOffset, "a retry gets the original offset";
    /// Topics and partitions exist from their creation to their deletion.
    Topics, "topics exist until they are deleted";
    /// A setting has the value that it was last given.
    Settings, "settings keep their assigned values";
    /// The ID of a deleted topic is rejected.
    DeletedIds, "the id of a deleted topic is rejected";
    /// Responses can be parsed, and match their requests.
    Answers, "responses match their requests";
    /// Valid requests are not rejected.
    NotRefused, "valid requests are not rejected";
    /// A broker exits only when it is stopped or its disk fails.
    Process, "the broker exits only when expected";
    /// All work completes once faults stop.
    Liveness, "all work completes once faults stop";
    /// Records lost to corruption are reported before the log is truncated.
    NotCutSilently, "truncation is always reported";
    /// Corruption that makes a request fail is reported with its file and position.
    DamageReported, "corruption is reported with its file and position";
}

impl Invariant {
    /// Creates a violation of this invariant. `text` describes what was observed.
    pub(crate) fn broken(self, text: impl Into<String>) -> Violation {
        Violation {
            invariant: self,
            text: text.into(),
        }
    }
}

/// A violated invariant, and what was observed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Violation {
    pub invariant: Invariant,
    pub text: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.text, self.invariant.name())
    }
}
