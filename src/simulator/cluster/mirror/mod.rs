//! Two clusters of one or three nodes each, and a mirror from one to the other.
//!
//! A seed copies under faults, meets one surprise at the source, and ends with a promotion.
//!
//! | File | Contents |
//! |---|---|
//! | `run` | The phases of a seed, and the faults and changes that must not stop a partition |
//! | `pair` | The two clusters, their topics, and requests to them |
//! | `surprises` | Changes of the source that must stop a partition, and their remedies |
//! | `skips` | A purge that passes the copy |
//! | `retention` | Retention that passes a first copy, and then a running one |
//! | `promotion` | A split, the promotion, and writes after it |
//! | `commits` | A source's transaction whose commit is repeated after the promotion |
//! | `restores` | Moved nodes and restored backups |
//! | `checks` | Checks during the faults, and the conditions that a healed mirror must meet |
//! | `contents` | A partition as a consumer reads it |
//! | `history` | The invariants of a partition's records |
//! | `writer` | The producers |
//! | `event` | The tally's counters |
//!
//! # Non-obvious
//! - An `Err` may be retried. A broken invariant goes to `Shared::fail`, which ends the seed.
//! - While a request to one cluster runs, both clusters work, but the other's faults do not end.

mod checks;
mod commits;
mod contents;
mod event;
mod history;
mod pair;
mod promotion;
mod restores;
mod retention;
mod run;
mod skips;
mod surprises;
#[cfg(test)]
mod tests;
mod writer;

pub use run::run_mirror_seed;
