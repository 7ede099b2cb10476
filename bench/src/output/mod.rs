//! Reports as text, JSON and HTML, what explains them, and their comparison with saved runs.

pub(crate) mod baseline;
pub(crate) mod bottleneck;
pub(crate) mod explanation;
pub(crate) mod output_file;
pub(crate) mod outputs;
pub(crate) mod report;
pub(crate) mod validity;
