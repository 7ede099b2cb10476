//! The sentence that explains a request's cause.

use ringlog_protocol::metrics::Stage;

use super::blame::Part;
use super::cause::Cause;
use super::report::{Activity, Disk};
use super::slowest::Kept;
use super::work::work_text;

/// Formats microseconds with about three digits.
pub fn format_us(us: u64) -> String {
    match us {
        0..1_000 => format!("{us} us"),
        1_000..9_995 => format!("{:.2} ms", us as f64 / 1e3),
        9_995..999_950 => format!("{:.1} ms", us as f64 / 1e3),
        _ => format!("{:.2} s", us as f64 / 1e6),
    }
}

/// Explains the first part, and gives the shares if there are others.
pub(super) fn explain(request: &Kept, parts: &[Part], disk: Option<&Disk>) -> String {
    let sentence = sentence(request, &parts[0], disk);
    if parts.len() == 1 {
        return sentence + ".";
    }
    let share = |it: &Part| {
        format!(
            "{} {} %",
            it.cause,
            100 * it.us / request.clock.latency_us()
        )
    };
    format!(
        "{sentence} ({}).",
        Vec::from_iter(parts.iter().map(share)).join(", ")
    )
}

fn sentence(request: &Kept, part: &Part, disk: Option<&Disk>) -> String {
    let (role, shard, activity) = if part.shard != request.shard {
        ("partition", request.owner, request.owner_activity.as_ref())
    } else {
        ("connection", request.shard, request.activity.as_ref())
    };
    let shard = format!("{role}'s shard {}", shard.index());
    let disk = disk.map(|it| format!(" in {it}")).unwrap_or_default();
    let (time, stage) = (format_us(part.us), part.stage);
    let work = part.work.map(|it| work_text(it.name()));
    let work = work.or(part.requester.as_ref().map(ToString::to_string));
    let during = match &work {
        Some(work) if part.cause.is_disk() => format!(", which was busy with {work}"),
        Some(work) => format!(", because of {work}"),
        None => background(activity),
    };
    let follower = part
        .follower
        .map_or("the followers".to_owned(), |id| format!("broker {id}"));
    let waited = format!("The request waited {time}");
    let behind = format!("{waited} behind an earlier one on its connection");
    let spent = format!("The request spent {time} in the {stage} stage");
    match part.cause {
        Cause::NotSlow => "The request was not slow".to_owned(),
        Cause::EarlierRequest => behind,
        Cause::SlowFollower if part.is_inherited => {
            format!("{behind}, which waited for {follower}")
        }
        Cause::Remote if part.is_inherited => {
            format!("{behind}, which waited for the remote store")
        }
        cause if part.is_inherited && work.is_some() => {
            format!("{behind}, whose cause was: {cause}{disk}{during}")
        }
        cause if part.is_inherited => format!("{behind}, whose cause was: {cause}{disk}"),
        Cause::StalledCore | Cause::SlowHandler | Cause::Unknown if work.is_some() => {
            format!("{spent}{during}")
        }
        Cause::SlowFlush => format!("{waited} for the disk to flush its records{disk}{during}"),
        Cause::SlowWrite => format!("{waited} for the disk to write its records{disk}{during}"),
        Cause::SlowRead => format!("{waited} for the disk to read its records{disk}{during}"),
        Cause::BacklogRead => format!("{spent} while the disk mostly served reads{disk}"),
        Cause::SlowFollower => format!("{waited} for {follower} to replicate its records"),
        Cause::Remote => format!("{waited} for records from the remote store"),
        Cause::CpuHog => format!(
            "The {shard} was ready to run, but other threads or processes held its CPU for {time}"
        ),
        Cause::CpuQuota => format!("{spent} while a cgroup's CPU quota throttled the broker"),
        Cause::WriteQuota => format!("{spent} while a cgroup limited the broker's writes{disk}"),
        Cause::BusyCore => format!("{spent} until the {shard} got to it{during}"),
        Cause::StalledCore => format!("{spent} while the {shard} was blocked or paused"),
        Cause::PausedProcess => format!("{spent} while the whole process was paused"),
        Cause::BlockedFileSystem => {
            format!("{spent} while the file system blocked the {shard}{disk}")
        }
        Cause::PacketLoss => format!("{waited} in the socket while TCP recovered lost packets"),
        Cause::RequestMemory => format!("{waited} for memory that other requests held"),
        Cause::ClientQuota => format!("{waited} because a quota throttled its client"),
        Cause::SlowClient if stage == Stage::Send.name() => {
            format!("The client or the network took {time} to accept the response")
        }
        Cause::SlowClient => {
            format!("The client or the network took {time} to deliver the request")
        }
        Cause::SlowHandler => {
            format!("The broker spent {time} on the request itself, in the {stage} stage")
        }
        _ => format!("{spent}, and no evidence explains why"),
    }
}

fn background(activity: Option<&Activity>) -> String {
    match activity.filter(|it| !it.background.is_empty()) {
        Some(it) => format!(", during {}", it.background.join(", ").replace('_', " ")),
        None => String::new(),
    }
}
