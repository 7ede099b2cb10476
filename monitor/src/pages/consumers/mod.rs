//! The Consumers section.

mod reset;
mod views;

pub(super) use views::routes;
