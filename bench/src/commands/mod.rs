//! The subcommands, each from its arguments to its report.

pub(crate) mod cli;
pub(crate) mod compare;
pub(crate) mod consume;
pub(crate) mod group_consume;
pub(crate) mod groups;
mod help;
pub(crate) mod latency;
pub(crate) mod produce;
mod queue_consume;
pub(crate) mod record;
pub(crate) mod replay;
pub(crate) mod sweep;
