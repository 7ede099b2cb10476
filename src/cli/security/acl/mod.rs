//! `ringlog acl`: lists, adds and deletes ACLs.

mod command;
mod selection;

pub(crate) use command::{AclArgs, run};
