//! One load from several machines. Each runs `bench agent`, and the `bench` that the user starts,
//! the driver, divides the clients among them and merges their results.
//!
//! | File | Contents |
//! |---|---|
//! | `link` | The authenticated connection |
//! | `messages` | What the driver and an agent send |
//! | `clock` | The offset between their clocks |
//! | `agent` | `bench agent` |
//! | `driver`, `fleet` | The driver's connections, and its decisions for all agents |
//! | `report` | Each agent's part of the result |

mod agent;
mod clock;
mod driver;
mod fleet;
mod link;
mod messages;
mod report;

pub(crate) use agent::{AgentArgs, run};
pub(crate) use driver::{Remote, check};
pub(crate) use report::{AgentReport, section};
