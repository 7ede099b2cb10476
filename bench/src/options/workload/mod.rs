//! Workload files of the OpenMessaging Benchmark, for `bench e2e --workload`.
//!
//! | File | Contents |
//! |---|---|
//! | `fields` | Reads a YAML mapping of single values |
//! | `file` | The meaning of each field, and its translation to a run |

mod fields;
mod file;
#[cfg(test)]
mod tests;

pub(crate) use file::{WorkloadFile, apply};
