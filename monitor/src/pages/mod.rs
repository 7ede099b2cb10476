//! The pages, with one module for each area. Each module has a `routes` function.

mod account;
mod routes;
mod users;

pub(crate) use routes::routes;
