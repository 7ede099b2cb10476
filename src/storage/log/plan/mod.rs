//! Plans the writes of one disk, without I/O or shared state (design decision 31).
//!
//! **Invariant:** a plan changes when and where a batch is written, but never a guarantee.
//!
//! | Module | Job |
//! |---|---|
//! | `estimate` | The disk's limits on bytes and operations |
//! | `planner` | The plan that follows from those and from the load |
//! | `lanes` | Where a plan sends the bytes that a log has waiting |
//! | `rounds`, `pausing` | When the next round starts |

mod estimate;
mod lanes;
mod pausing;
mod planner;
mod rounds;
#[cfg(test)]
mod tests;

pub use estimate::StatedLimits;
pub use lanes::Route;
pub(super) use lanes::{BACKLOG_SIZE_MAX, LARGE_SIZE_MIN, MEDIUM_SIZE_MIN};
pub(super) use lanes::{Lane, Plan, QuietLane, RoundPlan, Waiting};
pub(super) use planner::{Planner, SAMPLE_TIME, Traffic};
pub(super) use rounds::{Part, ROUND_TIME_MAX, Rounds};
