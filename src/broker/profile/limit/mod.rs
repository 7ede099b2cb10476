//! Names the resource that limits the rate. `ringlog profile` and `bench` both use it.
//!
//! A wait is no limit: at full speed, requests wait for the disk however idle it is. Each resource
//! therefore has a gauge, and only one that is used up is named.
//!
//! | File | Contents |
//! |---|---|
//! | `usage` | What a broker measures in a window |
//! | `gauges` | How much of each resource that is |
//! | `choice` | Which resource is the limit |

mod choice;
mod gauges;
#[cfg(test)]
mod tests;
mod usage;

pub use choice::{InFlight, Limit, Load, MeasuredDisk, Resource};
pub use gauges::Gauges;
pub(super) use usage::UsagePart;
pub(crate) use usage::{Device, DeviceReadings};
pub use usage::{DiskUsage, LinkUsage, ShardUsage, Usage};
