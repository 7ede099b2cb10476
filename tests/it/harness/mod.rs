//! Brokers, clusters, clients and data that the tests share.
//!
//! | file | what is in it |
//! |---|---|
//! | `wire` | a synchronous connection: raw frames, requests in, responses out |
//! | `broker`, `process` | a broker in this process, and as a process |
//! | `program` | the `ringlog` program, and the output of its commands |
//! | `cluster_harness` | a cluster of processes that can be killed, paused and wiped |
//! | `consumers` | Ringlog's own consumer, with a listener that records its calls |
//! | `share_worker` | a share consumer that sends the requests that a test dictates |
//! | `small_disk` | file systems that can be filled and broken |
//! | `fake_host` | sysfs and procfs trees for `ringlog tune` |
//! | `extremes` | request bodies with every field at its extremes |
//! | `exposition` | a strict reader of what Prometheus scrapes |
//! | `watchdog` | the limit on a test's time |
//! | `topics`, `records` | what tests say often: create, produce, fetch; batches, broken ones too |

pub(crate) mod broker;
pub(crate) mod cluster_harness;
pub(crate) mod consumers;
pub(crate) mod exposition;
pub(crate) mod extremes;
pub(crate) mod fake_host;
pub(crate) mod process;
pub(crate) mod program;
pub(crate) mod records;
pub(crate) mod seccomp;
pub(crate) mod share_worker;
pub(crate) mod small_disk;
pub(crate) mod topics;
pub(crate) mod transactor;
mod watchdog;
pub(crate) mod wire;
