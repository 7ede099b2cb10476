//! JAAS login settings: the value of `sasl.jaas.config`, and JAAS files.
//!
//! A section of a file is converted to the form of `sasl.jaas.config`, so the SASL mechanisms read
//! only that form.
//!
//! **Invariant:** errors give positions and never quote the text, because any part of it can be a
//! password.

mod entry;
mod file;
mod java_options;
#[cfg(test)]
mod tests;
mod tokens;

pub(crate) use entry::Options;
pub use entry::{KEY, LoginModule, parse};
pub use file::JaasFile;
pub(crate) use java_options::{JavaOptions, KRB5_PROPERTY, VARIABLE, file_url_path};
