//! The group calls of [`Admin`](crate::client::Admin): list, describe and delete groups; fetch,
//! alter and delete their offsets; measure their lag.
//!
//! All calls retry for up to `default.api.timeout.ms`, also after a lost connection. A repeated
//! deletion can therefore report a group that it has just deleted as not found.

mod describe;
mod error;
mod evidence;
mod groups;
mod lag;
mod offsets;
mod share;
mod streams;
mod total;

pub use describe::{GroupDescription, GroupMember};
pub use error::GroupError;
pub use groups::GroupListing;
pub use lag::PartitionLag;
pub use offsets::{GroupOffset, PartitionResults};
pub use share::ShareProgress;
pub use total::Total;
