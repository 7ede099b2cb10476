//! The sentence that explains a request's cause.

use super::cause::Cause;
use super::report::{Activity, Disk};
use super::slowest::Kept;
use crate::metrics::RequestStage;

/// Formats microseconds with about three digits.
pub(crate) fn format_us(us: u64) -> String {
    match us {
        0..1_000 => format!("{us} us"),
        1_000..9_995 => format!("{:.2} ms", us as f64 / 1e3),
        9_995..999_950 => format!("{:.1} ms", us as f64 / 1e3),
        _ => format!("{:.2} s", us as f64 / 1e6),
    }
}

pub(super) fn explain(request: &Kept, disk: Option<&Disk>) -> String {
    let diagnosis = &request.diagnosis;
    let (role, shard, activity) = if diagnosis.is_on_owner {
        ("partition", request.owner, request.owner_activity.as_ref())
    } else {
        ("connection", request.shard, request.activity.as_ref())
    };
    let shard = format!("{role}'s shard {}", shard.index());
    let disk = disk.map(|it| format!(" in {it}")).unwrap_or_default();
    let time = format_us(diagnosis.stage_us);
    let stage = diagnosis.stage.name();
    let follower = diagnosis.follower;
    let follower = follower.map_or("the followers".to_owned(), |id| format!("broker {id}"));
    let behind = format!("The request waited {time} behind an earlier one on its connection");
    let text = match diagnosis.cause {
        Cause::NotSlow => format!("The request was not slow; its longest stage was {stage}"),
        Cause::EarlierRequest => behind,
        Cause::SlowFollower if diagnosis.is_inherited => {
            format!("{behind}, which waited for {follower}")
        }
        Cause::Remote if diagnosis.is_inherited => {
            format!("{behind}, which waited for the remote store")
        }
        cause if diagnosis.is_inherited => format!("{behind}, whose cause was: {cause}{disk}"),
        Cause::SlowFlush => format!(
            "The request waited {time} for the disk to flush its records{disk}{}",
            background(activity)
        ),
        Cause::SlowWrite => format!(
            "The request waited {time} for the disk to write its records{disk}{}",
            background(activity)
        ),
        Cause::SlowRead => format!(
            "The request waited {time} for the disk to read its records{disk}{}",
            background(activity)
        ),
        Cause::SlowFollower => {
            format!("The request waited {time} for {follower} to replicate its records")
        }
        Cause::Remote => format!("The request waited {time} for records from the remote store"),
        Cause::CpuHog => format!(
            "The {shard} was ready to run, but other threads or processes held its CPU for {}",
            format_us(activity.and_then(|it| it.descheduled_us).unwrap_or(0))
        ),
        Cause::BusyCore => format!(
            "The request spent {time} in the {stage} stage until the {shard} got to it{}",
            background(activity)
        ),
        Cause::StalledCore => format!(
            "The request spent {time} in the {stage} stage while the {shard} was not running: \
             it was blocked in the kernel, throttled or paused"
        ),
        Cause::RequestMemory => {
            format!("The request waited {time} for memory that other requests held")
        }
        Cause::SlowClient if diagnosis.stage == RequestStage::Send => {
            format!("The client or the network took {time} to accept the response")
        }
        Cause::SlowClient => {
            format!("The client or the network took {time} to deliver the request")
        }
        Cause::SlowHandler | Cause::Unknown => {
            format!("The broker spent {time} on the request itself, in the {stage} stage")
        }
    };
    text + "."
}

fn background(activity: Option<&Activity>) -> String {
    match activity.filter(|it| !it.background.is_empty()) {
        Some(it) => format!(", during {}", it.background.join(", ").replace('_', " ")),
        None => String::new(),
    }
}
