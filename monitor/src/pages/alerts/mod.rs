//! Firing alerts, their history, rules, silences and channels.

mod channels;
mod forms;
mod lists;
mod rules;
mod silences;

pub(super) use lists::routes;
