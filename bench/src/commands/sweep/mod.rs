//! `bench sweep`: the highest rate that keeps p99 under a bound, for each workload of a grid.
//!
//! | file | contents |
//! |---|---|
//! | `command` | the options, and the runs |
//! | `search` | which rate to try next |
//! | `scales` | the scales of a shape as the steps of that search |
//! | `sustainable` | the same search without a latency bound, for workload files |
//! | `report`, `page` | the result as text and JSON, and as HTML |
//! | `sizing` | the result of `--rate`: the headroom of one load in each mode |

mod command;
mod page;
mod report;
mod scales;
mod search;
mod sizing;
mod sustainable;

pub(crate) use command::{SweepArgs, run};
pub(crate) use sustainable::sustainable_rate;

#[cfg(test)]
mod tests;
