//! A cluster of child processes on this host.

pub mod local_files;
pub mod local_nodes;
pub mod local_security;
