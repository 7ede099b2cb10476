//! Checkpoints, and the steps of opening a log after a clean shutdown, a crash or an import.

pub(super) mod adoption;
pub(super) mod checkpoint;
pub(super) mod cut;
pub(super) mod judgement;
pub(super) mod log_end;
pub(super) mod open_error;
pub(super) mod recovery_start;
pub(super) mod remainder;
pub(super) mod rest_search;
pub(super) mod scan;
pub(super) mod suspects;
pub(super) mod truncated;
pub(super) mod written_mark;
