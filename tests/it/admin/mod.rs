//! The APIs that create, change and describe topics and brokers.

pub(crate) mod create_partitions;
pub(crate) mod create_topics;
pub(crate) mod delete_records;
pub(crate) mod describe_log_dirs;
pub(crate) mod describe_producers;
pub(crate) mod describe_topic_partitions;
pub(crate) mod discovery;
pub(crate) mod metadata;
pub(crate) mod recreate;
