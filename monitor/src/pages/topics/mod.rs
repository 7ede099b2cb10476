//! The Topics section.

mod changes;
mod send;
mod views;

pub(super) use views::routes;
