//! `ringlog topic restore`: lists the topics of an object store, or recreates one of them.
//!
//! The command only reads the store. It creates a topic with `remote.storage.restored.from`, and
//! the brokers then borrow the objects or take them over.
//!
//! - `arguments`: the options, and the store that they name.
//! - `stored`: reading and listing the store's topics.
//! - `objects`: checking that the store has all of a topic.
//! - `plan`: the topic to create, and the checks against the cluster's settings.
//! - `command`: creating the topic and waiting for its partitions.

mod arguments;
mod command;
mod objects;
mod plan;
mod stored;
#[cfg(test)]
mod tests;

pub(super) use arguments::RestoreArgs;
pub(super) use command::run;
