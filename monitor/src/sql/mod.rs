//! Read-only SQL over topics.
//!
//! Each query gets a new in-memory SQLite database in which the topics that it names are virtual
//! tables. That database has no other tables, and its authorizer permits nothing but `SELECT`.

mod bounds;
mod decimal;
mod engine;
mod source;
mod table;
#[cfg(test)]
mod tests;

pub(crate) use engine::{Limit, Outcome, QUERY_SIZE_MAX, SqlError, run};
