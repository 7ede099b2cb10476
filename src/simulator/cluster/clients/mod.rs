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
pub(super) use admin::{
    describe_balance, describe_voters, elect_unclean, move_to_directory, set_default, withdraw,
};
pub(super) use consumer::read_everything;
pub(super) use link::Link;
pub(super) use workload::run_workload;
