//! A broker with scripted faults, for the tests of the client and of the command line.

pub mod broker;
pub mod sasl;
pub mod transactions;
