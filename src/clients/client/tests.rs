//! The client against a broker whose faults are scripted, over the simulated network: what is
//! asserted is what came over the wire and what the user got.

mod authentication;
mod cluster;
mod connection;
mod coordinator;
mod fetcher;
mod partitioning;
mod pipelining;
mod producer;
mod producer_extensions;
mod routing;
mod transactions;
