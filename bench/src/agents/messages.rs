//! The messages of a link, as JSON.
//!
//! The agent sends [`Hello`]. The driver sends an optional [`Job`] and the bytes of its payload
//! pool. It then repeats an [`Order`], and gets a [`Reply`] to each. Closing the link cancels the
//! job. Times are nanoseconds on the agent's monotonic clock.

use serde::{Deserialize, Serialize};

use crate::load::client_threads::Results;
use crate::load::end_to_end::GroupPart;
use crate::load::producer::ProducePlan;
use crate::load::{ConsumersEnd, Progress};

/// Raised when an older agent would run a job differently.
pub(super) const LOAD_REVISION: u32 = 2;
/// The first revision that paces producers, partitions keys and commits offsets as this one does.
pub(super) const PACING_REVISION: u32 = 1;
/// The first revision that replays shapes.
pub(super) const SHAPE_REVISION: u32 = 2;

#[derive(Serialize, Deserialize)]
pub(super) struct Hello {
    pub(super) cpu_count: usize,
    pub(super) is_busy: bool,
    #[serde(default)]
    pub(super) load_revision: u32,
}

/// **Invariant:** a job holds no credential, and names no file or program.
#[derive(Serialize, Deserialize)]
pub(super) struct Job {
    pub(super) plan: ProducePlan,
    pub(super) properties: Vec<(String, String)>,
    /// The indexes of this agent's clients.
    pub(super) clients: Vec<usize>,
}

/// The state that the driver wants.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Order {
    pub(super) start_ns: Option<i64>,
    /// How much the agent's clock has gained on the driver's since the start.
    pub(super) drift_ns: i64,
    pub(super) must_stop: bool,
    pub(super) is_paused: bool,
    pub(super) consumers_end: Option<ConsumersEnd>,
}

/// The error says why the job failed.
pub(super) type Reply = Result<Status, String>;

#[derive(Serialize, Deserialize)]
pub(super) struct Status {
    pub(super) clock_ns: i64,
    pub(super) progress: Progress,
    /// Set in the last reply.
    pub(super) outcome: Option<Outcome>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Outcome {
    pub(super) results: Results,
    /// By the index of the group.
    pub(super) groups: Vec<GroupPart>,
    pub(super) cpu_s: f64,
    pub(super) busy_cores: f64,
    pub(super) producer_share: f64,
    pub(super) steal_percent: f64,
}
