//! `ringlog acl`: lists, adds and deletes ACLs.

mod command;
mod selection;

pub(in crate::cli) use command::{AclArgs, run};
