//! The Topics section.

mod changes;
mod format;
mod send;
mod views;

pub(super) use views::routes;
