//! Imports the log directory of a cleanly stopped Kafka broker, once.
//!
//! `plan` reads and checks everything without making changes. `steps` carries out the plan, and
//! makes each step durable before the next:
//!
//! | step | owner afterwards | after a crash |
//! |---|---|---|
//! | checkpoints: a `ringlog-checkpoint` is added to each log | Kafka | restarts |
//! | metadata: Ringlog's complete log is built inside Kafka's | Kafka | restarts |
//! | commit: `meta.properties` is renamed to `meta.properties.kafka` | Ringlog | resumes |
//! | retire: `__cluster_metadata-0` becomes `__cluster_metadata-0.kafka` | Ringlog | resumes |
//! | install: Ringlog's metadata log is renamed to `__cluster_metadata-0` | Ringlog | resumes |
//! | format: `meta.properties` with `ringlog.format` is written | Ringlog | normal start |
//!
//! # Non-obvious
//!
//! - Until the commit, Kafka still starts normally, because it ignores the added files and
//!   directories. After the commit it does not start, because `meta.properties` is missing.
//! - The files of an attempt that ended before the commit are recreated, because Kafka may have run
//!   in the meantime.

mod error;
mod plan;
mod steps;
mod take_over;
mod trust;

pub(super) use error::{TakeOverError, rejection};
pub(super) use steps::KAFKAS_META_PROPERTIES;
pub(super) use take_over::{finish, take_over};
