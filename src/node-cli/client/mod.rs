//! How programs reach brokers.

pub mod properties;
