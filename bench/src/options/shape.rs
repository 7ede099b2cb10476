//! The options that replay a shape file.

use std::fmt::{self, Debug, Formatter};
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Result;
use ringlog_node_cli::escape_control;

use crate::base::input_file;
use crate::shape::format;
use crate::shape::model::Shape;
use crate::shape::replay::SCALES;

/// The options of `produce`, `e2e` and `sweep` that a shape replaces.
pub(crate) const CONFLICTS: [&str; 10] = [
    "partitions",
    "record_size",
    "batch_size",
    "request_size",
    "compression",
    "idempotent",
    "keys",
    "spread",
    "payload_file",
    "compressibility",
];

/// Those of only `produce` and `e2e`.
pub(super) const RUN_CONFLICTS: [&str; 6] = [
    "rate",
    "records",
    "find_producers",
    "transaction_ms",
    "transaction_records",
    "steady",
];

/// The value of `--shape`.
#[derive(Clone)]
pub(crate) struct ShapeFile {
    pub(crate) path: PathBuf,
    pub(crate) shape: Arc<Shape>,
}

impl Debug for ShapeFile {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        self.path.fmt(f)
    }
}

impl ShapeFile {
    /// Returns the file's name, without the directories that a shared report should not show.
    pub(crate) fn name(&self) -> String {
        let name = self.path.file_name().unwrap_or_default();
        name.display().to_string()
    }
}

pub(crate) fn file(path: &str) -> Result<ShapeFile, String> {
    let read = |path: PathBuf| -> Result<ShapeFile> {
        let text = input_file::read_text(&path, format::FILE_SIZE_MAX)?;
        let shape = Arc::new(format::parse(input_file::without_bom(&text))?);
        Ok(ShapeFile { path, shape })
    };
    read(path.into()).map_err(|error| escape_control(&format!("{error:#}")))
}

pub(crate) fn scale(text: &str) -> Result<f64, String> {
    let scale = text.parse().ok().filter(|it| SCALES.contains(it));
    let (min, max) = (SCALES.start(), SCALES.end());
    scale.ok_or_else(|| format!("expected a number from {min} to {max}, such as 2.5"))
}
