//! The settings of groups, transactions and their coordinators.

pub(super) mod assignors;
pub mod group_overrides;
pub(super) mod groups;
pub(super) mod memory;
pub(super) mod share;
pub(super) mod streams;
pub(super) mod transactions;
