//! `ringlog image`: what the scripts in `packaging/image` run. Only the scripts are stable.

mod api_versions;
mod command;
mod node;
mod topics;

pub(super) use command::{ImageCommand, run};
