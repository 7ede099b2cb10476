//! `ringlog transaction`: list, describe and abort transactions.

mod abort;
mod command;
mod describe;
mod list;

pub(super) use command::{TransactionArgs, run};
