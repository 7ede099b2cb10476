//! `--counts`: the work that a load causes, in counts that carry over to other machines.
//!
//! | File | Contents |
//! |---|---|
//! | `meter` | Reads all sources around the measured interval |
//! | `broker`, `device`, `kernel` | The sources: Ringlog's metrics, sysfs, and tracepoints |
//! | `report` | The counts for each request and MB |

mod broker;
mod device;
mod kernel;
mod meter;
mod report;

pub(crate) use broker::scrape;
pub(crate) use meter::CountMeter;
pub(crate) use report::CountReport;
