//! Standard streams, prompts and signals.

pub(super) mod escapes;
pub(super) mod log_output;
pub(super) mod output;
pub(super) mod password;
pub(super) mod prompt;
pub(super) mod signals;
pub(super) mod text;
