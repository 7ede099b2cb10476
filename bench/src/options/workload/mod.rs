//! Files of the OpenMessaging Benchmark, for `--workload` and `--driver`.
//!
//! | File | Contents |
//! |---|---|
//! | `driver` | A driver file's replication factor, topic settings and client properties |
//! | `fields` | Reads a YAML mapping of single values |
//! | `file` | A workload file's fields, and their translation to a run |

mod driver;
mod fields;
mod file;
#[cfg(test)]
mod tests;

pub(crate) use driver::DriverFile;
pub(crate) use file::{WorkloadFile, apply};
