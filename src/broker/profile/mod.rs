//! Explains why requests were slow. `docs/profiling.md` is the manual.
//!
//! A profiling window counts the requests of an interval and explains the slowest 0.1 % of each
//! API. Open one with [`Broker::begin_profile`](crate::server::Broker::begin_profile) on an
//! embedded broker, or with a [`ProfileClient`] through a broker's metrics listener:
//!
//! ```no_run
//! use std::time::Duration;
//! # use ringlog_broker as ringlog;
//! use ringlog::profile::ProfileClient;
//!
//! let client = ProfileClient::new("http://127.0.0.1:9640")?;
//! let window = client.begin(Duration::from_secs(60))?;
//! // Run the workload.
//! if let Some(produce) = client.end(window)?.api("Produce") {
//!     println!("{}", produce.tail.summary);
//! }
//! # Ok::<(), ringlog::profile::ProfileError>(())
//! ```
//!
//! | File | Contents |
//! |---|---|
//! | `recorder` | What one shard does when a request ends |
//! | `timeline` | Samples of a shard's totals, and its activity between two instants |
//! | `slowest`, `window` | The requests that are kept for each minute and each window |
//! | `delays`, `clients` | Stalls, quota pauses and slow links; what clients report |
//! | `blame`, `host` | The rules that divide a request's time among causes |
//! | `cause`, `explanation` | The causes, and their sentences |
//! | `verdict` | The main causes and the incidents of a cluster |
//! | `filter` | The selection of requests by API, topic and client |
//! | `discovery`, `followers` | A cluster's metrics listeners, and a slow follower's own cause |
//! | `report`, `client` | The public results, and the HTTP client that fetches them |
//!
//! # Non-obvious
//! - The recorder has no timers, tasks or messages. Requests and the shard's expiry timer trigger
//!   the samples, so a simulation's schedule does not depend on the recorder.
//! - Timelines are the only state that shards share here. A shard never waits for one: if the lock
//!   is taken, it omits the sample or the owner's activity.

mod blame;
mod cause;
mod client;
mod clients;
mod colours;
mod delays;
mod discovery;
mod explanation;
mod filter;
mod followers;
mod host;
mod recorder;
mod report;
mod slowest;
#[cfg(test)]
mod tests;
mod timeline;
mod verdict;
mod window;

pub use cause::Cause;
pub use client::{ProfileClient, ProfileError};
pub use clients::ClientReport;
pub use colours::STAGE_COLOURS;
pub(crate) use delays::KeptDelay;
pub use discovery::{BrokerListener, find_listeners};
pub use explanation::format_us;
pub(crate) use filter::WindowFilter;
pub use filter::{Filter, parse_api};
pub use followers::Followers;
pub(crate) use recorder::{Client, Recorder, TICK_INTERVAL, kept_client_id};
pub use report::{
    Activity, ApiProfile, CauseCount, CauseTime, Disk, FollowerDelay, Origin, Profile, SlowRequest,
    SlowRequests, Stacks, StageTime, Stall, Tail,
};
pub(crate) use slowest::{Kept, RECENT_TIME, Reporter, list_slowest};
pub(crate) use timeline::Timelines;
pub(crate) use verdict::REPLICA_CLIENT_ID;
pub use verdict::{Finding, Incident, Verdict, Waits};
pub use window::CPU_TIME_MAX;
pub(crate) use window::{FREQUENCY_MAX, WINDOW_GRACE, WindowPart, summarize};
pub use window::{WINDOW_TIME_MAX, WindowId};
