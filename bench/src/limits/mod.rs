//! What the disk and the network achieve without a broker.

pub(crate) mod appends;
pub(crate) mod disk_baselines;
pub(crate) mod raw;
