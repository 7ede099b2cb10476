//! The transaction calls of [`Admin`](crate::client::Admin) (KIP-664).

mod coordinators;
mod error;
mod partitions;

pub use coordinators::{
    FencedProducer, TransactionDescription, TransactionFilter, TransactionListing,
};
pub use error::TransactionAdminError;
pub use partitions::OpenTransaction;
