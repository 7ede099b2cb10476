//! Runs an example against a temporary broker, or against the one named by its first argument.

mod run;

pub(crate) use run::{create_topic, run};
