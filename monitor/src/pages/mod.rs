//! The pages, with one module for each area. Each module has a `routes` function.

mod account;
mod brokers;
mod consumers;
mod dashboard;
mod messages;
mod routes;
mod settings;
mod shared;
mod sql;
mod topics;
mod users;

pub(crate) use routes::routes;
