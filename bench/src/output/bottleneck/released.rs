//! The released JSON fields `side` and `waits_for`, which keep their rules. No report shows them,
//! because the longest wait need not be a limit.

use ringlog_base::metrics::{RequestStage, Unread};

use super::{
    ELAPSED_S_MIN, SATURATED_SHARE, agent_shares, disk_share, has_reached_rate, own_cores_share,
    shared_cores_share,
};
use crate::output::report::ProduceReport;
use crate::output::validity;

/// The brokers' stages explain a batch's latency only if they make up this share of it.
const BROKER_SHARE_MIN: f64 = 0.5;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Side {
    Rate,
    Client,
    Consumers,
    Disk,
    SharedCores,
    Broker,
    Responses,
    #[default]
    Unknown,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, serde::Serialize)]
pub(super) struct Released {
    pub(super) side: Side,
    /// With [`Side::Responses`], if the brokers were profiled.
    pub(super) waits_for: Option<&'static str>,
}

impl Released {
    pub(super) fn of(report: &ProduceReport) -> Released {
        let side = side(report);
        Released {
            side,
            waits_for: longest_wait(report).filter(|_| side == Side::Responses),
        }
    }
}

fn side(report: &ProduceReport) -> Side {
    let is_saturated = |share: Option<f64>| share >= Some(SATURATED_SHARE);
    let mut clients = (agent_shares(report).map(|it| it.1))
        .chain(own_cores_share(report))
        .chain([report.busiest_threads.producer_share]);
    let has_slow_consumers = validity::slow_consumers(report).is_some();
    let rules = [
        (report.rate.elapsed_s < ELAPSED_S_MIN, Side::Unknown),
        (validity::starved_broker(report).is_some(), Side::Client),
        (
            has_reached_rate(report) && has_slow_consumers,
            Side::Consumers,
        ),
        (has_reached_rate(report), Side::Rate),
        (clients.any(|it| it >= SATURATED_SHARE), Side::Client),
        (is_saturated(disk_share(report)), Side::Disk),
        (is_saturated(shared_cores_share(report)), Side::SharedCores),
        (
            is_saturated(report.busiest_threads.shard_share),
            Side::Broker,
        ),
    ];
    rules
        .into_iter()
        .find(|it| it.0)
        .map_or(Side::Responses, |it| it.1)
}

/// Omits the stages in which a request waits for earlier ones: `reply_queue`, and `socket` unless
/// the shards lacked the CPU time to read it.
fn longest_wait(report: &ProduceReport) -> Option<&'static str> {
    use RequestStage::{
        Admit, Append, Decode, Enqueue, Flush, ReadFrame, Replicate, Validate, WaitHighWatermark,
        Write,
    };
    let request = &report.mean_request;
    if request.total_us == 0.0 || report.settings.acks == "0" {
        return None;
    }
    let names = |stages: &[RequestStage]| Vec::from_iter(stages.iter().map(|it| it.name()));
    let mut on_shards = names(&[Decode, Validate, Enqueue, Append]);
    on_shards.extend(request.has_lacked_cpu.then_some(Unread::SOCKET));
    let waits = [
        ("disk", names(&[Write, Flush])),
        ("followers", names(&[Replicate, WaitHighWatermark])),
        ("network", names(&[ReadFrame, RequestStage::Send])),
        ("shards", on_shards),
        ("memory", names(&[Admit])),
        ("quota", vec![Unread::THROTTLE]),
    ];
    let shares = waits.map(|(name, stages)| (name, request.share_of(&stages)));
    let (name, share) = shares.into_iter().max_by(|a, b| a.1.total_cmp(&b.1))?;
    // A paused connection also holds requests back in the client's socket.
    let pauses_reading = matches!(name, "quota" | "memory");
    if request.total_us / report.batch_us.mean < BROKER_SHARE_MIN && !pauses_reading {
        return Some("transport");
    }
    (share > 0.0).then_some(name)
}
