//! `ringlog cluster`: runs and administers a cluster.

mod command;
mod local;
mod local_files;
mod local_nodes;

pub(super) use command::{ClusterArgs, run};
pub use local_files::LocalOptions;
pub use local_nodes::LocalCluster;
