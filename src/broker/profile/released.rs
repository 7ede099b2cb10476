//! The released list of the broker's own work, which cannot grow. The broker uses only its
//! successor, and reports name work by strings.

use ringlog_base::metrics;

macro_rules! subset {
    ($($variant:ident,)*) => {
        /// The purpose of an activity of the broker.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum Work {
            $($variant,)*
        }

        impl Work {
            pub const ALL: &[Work] = &[$(Work::$variant,)*];

            /// The name in JSON.
            pub fn name(self) -> &'static str {
                match self {
                    $(Work::$variant => metrics::Work::$variant.name(),)*
                }
            }

            pub fn from_name(name: &str) -> Option<Work> {
                Work::ALL.iter().copied().find(|it| it.name() == name)
            }
        }
    };
}

subset! {
    Records, SecondWrites, Fetches, Checkpoints, Compaction, Verification, Uploads, DirectoryMoves,
    Recovery, Preallocation, Deletion, SegmentRolls, JournalReleases, Rounds, ShardMoves,
    PageFaults,
}
