//! Standard streams, prompts and signals.

pub mod escapes;
pub mod log_output;
mod log_queue;
pub mod output;
pub mod password;
pub mod prompt;
pub mod signals;
pub mod text;
