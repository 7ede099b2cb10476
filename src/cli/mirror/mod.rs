//! `ringlog mirror`: copies topics from another cluster with their offsets.

mod command;
mod create;
mod promote;
mod resume;
mod status;

pub(super) use command::{MirrorArgs, run};
