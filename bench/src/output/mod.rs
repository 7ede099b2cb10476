//! Reports as text, JSON and HTML, and their comparison with saved runs.

pub(crate) mod baseline;
pub(crate) mod console;
pub(crate) mod html;
pub(crate) mod output_file;
pub(crate) mod outputs;
pub(crate) mod progress;
pub(crate) mod report;
