//! The monitor's database. The same statements run on SQLite, MySQL and PostgreSQL.

mod alerts;
mod audit;
mod connection;
mod formats;
mod location;
mod migrations;
mod queries;
mod row;
mod samples;
#[cfg(test)]
mod tests;
mod users;

pub(crate) use audit::{AuditEntry, Outcome};
pub(crate) use connection::{Store, StoreError, new_id};
pub(crate) use location::Location;
pub(crate) use queries::SavedQuery;
pub(crate) use samples::{Summary, TIERS};
pub(crate) use users::{Identity, Role, User};
