//! The checks of the Helm chart. They read a node's configuration, and log in as that node.

mod drained;
mod intent;
mod login;
mod stop;

pub(super) use drained::{DrainedArgs, check_drained};
pub(super) use intent::hold_intent;
pub(super) use stop::{StopArgs, await_stop};
