//! Copies the mirrored partitions that a shard leads.
//!
//! | File | Job |
//! |---|---|
//! | `registry` | Which partitions and mirrors the shard works on |
//! | `locator` | Finds each partition's leader at the source |
//! | `link` | Fetches from one source broker |
//! | `fetch_set` | Which partitions a link asks for |
//! | `partition` | One partition's state and appends |
//! | `skip` | Continuing at the source's log start |
//! | `upkeep` | Its log start, its stored stop and the markers of a promotion |

mod fetch_set;
mod link;
mod locator;
mod partition;
mod registry;
mod skip;
mod upkeep;

pub(in crate::shard) use registry::{Copies, NodeCopies, copy_statuses};
