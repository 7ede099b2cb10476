//! Static and dynamic settings.

pub(crate) mod apis;
pub(crate) mod changes;
pub(crate) mod kafka_configurations;
pub(crate) mod under_load;
