//! The contents of records, and their verification.

pub(crate) mod checker;
pub(crate) mod payload;
pub(crate) mod payload_pool;
pub(crate) mod shaped;
