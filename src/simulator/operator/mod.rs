//! One broker with three log directories, and an operator who moves, omits, restores and clones its
//! files after a stop, a crash or an interrupted recovery.
//!
//! Each round writes records, ends the broker, makes one change and undoes it. During the change,
//! every acknowledged record must be served, or be kept and reported. Afterwards it must be served.
//!
//! | File | Contents |
//! |---|---|
//! | `run` | The rounds and their checks |
//! | `broker` | The broker's processes |
//! | `client` | Writing and reading records |
//! | `changes` | What the operator does |
//! | `files` | Copying and removing files on the simulated disk |
//! | `event` | The tally's counters |

mod broker;
mod changes;
mod client;
mod event;
mod files;
mod run;
#[cfg(test)]
mod tests;

pub use run::{OperatorOptions, run_operator_seed};
