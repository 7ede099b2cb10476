//! `ringlog image`: what the scripts in `packaging/image` and the Helm chart run. Only the scripts
//! are stable for users, but a chart must work with the images of later releases.

mod command;
mod node;
mod pod;
mod tools;
mod volumes;

pub(super) use command::{ImageCommand, run};
