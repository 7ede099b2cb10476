//! Finds and truncates the end of a log's valid batches after a crash or an import.

pub(super) mod adoption;
pub(super) mod cut;
pub(super) mod judgement;
pub(super) mod remainder;
pub(super) mod rest_search;
pub(super) mod scan;
pub(super) mod suspects;
pub(super) mod written_mark;
