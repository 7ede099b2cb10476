//! Encodes the slowest requests in the Trace Event Format, which Perfetto opens.
//!
//! A node is a process. Each request and each lane of its events is a thread, because slices of one
//! thread must not overlap.

use std::collections::BTreeSet;

use ringlog_broker::profile::SlowRequest;
use ringlog_protocol::types::{NodeId, Timestamp};
use serde_json::{Value, json};

const REQUEST_COUNT_MAX: u64 = 200;

/// The lanes of one request, including its own.
const LANE_COUNT_MAX: u64 = 100;

/// Above the process IDs of usual node IDs.
const FIRST_LANE_THREAD: u64 = 1_000_000;

struct Track {
    process: i64,
    thread: u64,
}

impl Track {
    fn name(&self, kind: &str, name: &str) -> Value {
        json!({
            "ph": "M", "pid": self.process, "tid": self.thread, "name": kind,
            "args": { "name": name },
        })
    }

    fn order(&self, position: u64) -> Value {
        json!({
            "ph": "M", "pid": self.process, "tid": self.thread, "name": "thread_sort_index",
            "args": { "sort_index": position },
        })
    }

    fn slice(&self, name: &str, start_us: u64, us: u64, details: &Value) -> Value {
        json!({
            "ph": "X", "pid": self.process, "tid": self.thread, "name": name, "ts": start_us,
            "dur": us, "args": details,
        })
    }
}

#[derive(Default)]
struct Trace {
    events: Vec<Value>,
    nodes: BTreeSet<NodeId>,
}

impl Trace {
    fn track(&mut self, node_id: NodeId, thread: u64, name: &str) -> Track {
        // Viewers treat process 0 specially, and a thread that has the ID of its process.
        let track = Track {
            process: 1000 + i64::from(node_id),
            thread,
        };
        if self.nodes.insert(node_id) {
            self.events
                .push(track.name("process_name", &format!("node {node_id}")));
        }
        self.events.push(track.name("thread_name", name));
        track
    }
}

fn start_us(finished_at_ms: Timestamp, us: u64) -> u64 {
    finished_at_ms
        .unsigned_abs()
        .saturating_mul(1000)
        .saturating_sub(us)
}

pub(super) fn encode(slowest: &[(NodeId, &SlowRequest)]) -> Vec<u8> {
    let mut trace = Trace::default();
    for (rank, &(node_id, request)) in (1..=REQUEST_COUNT_MAX).zip(slowest) {
        let track = trace.track(node_id, rank, &request.api);
        let total_us = request
            .total_us
            .saturating_add(request.latency_us() - request.delay_us);
        let arrival_us = start_us(request.finished_at_ms, total_us);
        let name = format!("{}: {}", request.api, request.cause);
        let whole = track.slice(&name, arrival_us, total_us, &json!(request));
        trace.events.push(whole);
        let picture = request.picture();
        let zero_us = arrival_us.saturating_sub(picture.lead_us);
        for (number, lane) in (0..LANE_COUNT_MAX).zip(&picture.lanes) {
            let (position, name) = (
                rank * LANE_COUNT_MAX + number,
                format!("{rank}. {}", lane.label),
            );
            let own =
                (number > 0).then(|| trace.track(node_id, FIRST_LANE_THREAD + position, &name));
            let track = own.as_ref().unwrap_or(&track);
            trace.events.push(track.order(position));
            trace.events.extend(lane.bars.iter().map(|bar| {
                let name = if number == 0 { &bar.stage } else { &bar.text };
                track.slice(
                    name,
                    zero_us.saturating_add(bar.start_us),
                    bar.us,
                    &json!({}),
                )
            }));
        }
        if let (Some(id), Some(delay)) = (request.follower, &request.follower_delay) {
            let name = format!("follower of request {rank}");
            let track = trace.track(id, REQUEST_COUNT_MAX + rank, &name);
            let (at, name) = (
                start_us(delay.finished_at_ms, delay.delay_us),
                delay.cause.name(),
            );
            trace
                .events
                .push(track.slice(name, at, delay.delay_us, &json!(delay)));
        }
    }
    json!({ "traceEvents": trace.events }).to_string().into()
}
