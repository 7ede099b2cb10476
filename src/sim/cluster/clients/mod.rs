//! The workload. Clients send their own requests, so that they can choose any replica and see every
//! error.

mod admin;
mod committer;
mod consumer;
mod link;
mod member;
mod producer;
mod record;
mod workload;

#[cfg(test)]
pub(super) use admin::reassign;
pub(super) use admin::{describe_voters, elect_unclean};
pub(super) use consumer::read_everything;
pub(super) use link::Link;
pub(super) use workload::run_workload;
