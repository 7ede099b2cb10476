//! The inputs of a broker's configuration. The caller supplies all access to the machine.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;

/// Environment variables by name.
pub(crate) type Variables = BTreeMap<String, OsString>;

/// Reads a whole file. The error does not name the path.
pub(crate) type ReadFile<'a> = &'a dyn Fn(&Path) -> std::io::Result<Vec<u8>>;

/// The sources of settings, in increasing order of precedence: file, environment, overrides.
#[derive(Clone, Copy, Default)]
pub struct Inputs<'a> {
    /// The name and text of a properties file.
    pub file: Option<(&'a str, &'a str)>,
    /// Without a host there is no environment, and config provider references are errors.
    pub host: Option<Host<'a>>,
    /// `key=value` arguments of `-o`.
    pub overrides: &'a [String],
}

/// The environment and files of the machine.
#[derive(Clone, Copy)]
pub struct Host<'a> {
    pub variables: &'a Variables,
    /// Whether `KAFKA_*` variables are settings (`--env`). Config providers and the name of the
    /// JAAS file read variables anyway.
    pub variables_are_settings: bool,
    pub read_file: ReadFile<'a>,
}
