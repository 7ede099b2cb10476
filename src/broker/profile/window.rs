//! A profiling window: what each shard records, and the summary of all shards.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use ringlog_protocol::Api;
use ringlog_protocol::metrics::{Stage, StageClock};
use serde::{Deserialize, Serialize};

use super::cause::Cause;
use super::explanation::{explain, format_us};
use super::filter::Filter;
use super::latencies::{Latencies, percentiles};
use super::limit::{Usage, UsagePart};
use super::report::{ApiProfile, CauseCount, Profile, Tail};
use super::slowest::{
    DATA_APIS, Kept, Reporter, Slowest, api_name, list, stage_times, wait_times, waits_us,
};

/// The longest time that a profiling window records.
pub const WINDOW_TIME_MAX: Duration = Duration::from_secs(3600);

/// How long the result of a window is kept after its time limit.
pub(crate) const WINDOW_GRACE: Duration = Duration::from_secs(60);

/// The limits of a window that also samples stacks: its time, and its samples per second.
pub const CPU_TIME_MAX: Duration = Duration::from_secs(300);
pub(crate) const FREQUENCY_MAX: u64 = 1000;

/// A shard keeps this many Produce requests, as many Fetch requests, and fewer of each other API.
pub(super) const DATA_REQUESTS_MAX: usize = 4096;
const OTHER_REQUESTS_MAX: usize = 128;

/// A profile lists this many requests of each API.
const LISTED_MAX: usize = 100;

/// The examples in each bucket of the latencies.
const EXAMPLE_COUNT: u64 = 8;

type StageTotals = [u64; StageClock::STAGE_COUNT];

/// Identifies an open profiling window of one broker.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct WindowId(pub(crate) u64);

impl fmt::Display for WindowId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// What one shard has recorded in a window.
#[derive(Debug, Default)]
pub(crate) struct WindowPart {
    /// By API key.
    apis: BTreeMap<i16, ApiPart>,
    /// For each of [`DATA_APIS`].
    latencies: [Latencies; DATA_APIS.len()],
    pub(super) polling_time: Duration,
    pub(super) usage: UsagePart,
}

#[derive(Debug)]
struct ApiPart {
    count: u64,
    stages_us: StageTotals,
    waits_us: [u64; 2],
    /// By [`Start`].
    slowest: [Slowest; 2],
    /// Those that a profile may list, which need all evidence.
    listed: Slowest,
}

/// From when a request's time is counted.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Start {
    FirstStage,
    Arrival,
}

impl Start {
    fn time_us(self, clock: &StageClock) -> u64 {
        match self {
            Start::FirstStage => clock.delay_us(),
            Start::Arrival => clock.latency_us(),
        }
    }
}

impl WindowPart {
    /// Returns whether a profile may list this request.
    pub(super) fn lists(&self, clock: &StageClock) -> bool {
        let part = self.apis.get(&clock.api_key());
        part.is_none_or(|it| clock.latency_us() >= it.listed.threshold_us())
    }

    /// Counts a request of [`DATA_APIS`], and calls `request` if it becomes an example.
    pub(super) fn add_latency(&mut self, kind: usize, us: u64, request: impl Fn() -> Arc<Kept>) {
        self.latencies[kind].add(us, EXAMPLE_COUNT, request);
    }

    /// Counts a request, and calls `request` if it is among the slowest.
    pub(super) fn record(&mut self, clock: &StageClock, request: impl Fn() -> Arc<Kept>) {
        let part = self.apis.entry(clock.api_key()).or_insert_with_key(|key| {
            let capacity = match Api::from_code(*key) {
                Some(Api::Produce | Api::Fetch) => DATA_REQUESTS_MAX,
                _ => OTHER_REQUESTS_MAX,
            };
            ApiPart {
                count: 0,
                stages_us: StageTotals::default(),
                waits_us: [0; 2],
                slowest: [capacity; 2].map(Slowest::new),
                listed: Slowest::new(LISTED_MAX),
            }
        });
        part.count += 1;
        part.listed.offer(clock.latency_us(), &request);
        add(&mut part.stages_us, clock.times_us());
        add(&mut part.waits_us, waits_us(clock));
        for start in [Start::FirstStage, Start::Arrival] {
            part.slowest[start as usize].offer(start.time_us(clock), &request);
        }
    }
}

fn add<const N: usize>(totals: &mut [u64; N], times: [u64; N]) {
    for (total, time) in totals.iter_mut().zip(times) {
        *total += time;
    }
}

/// Merges the parts of all shards. It sorts their requests, so it should not run on a shard.
pub(crate) fn summarize(
    reporter: &Reporter<'_>,
    duration: Duration,
    shards: &[WindowPart],
) -> Profile {
    let mut by_api = BTreeMap::<i16, Vec<&ApiPart>>::new();
    for (key, part) in shards.iter().flat_map(|it| &it.apis) {
        by_api.entry(*key).or_default().push(part);
    }
    let apis = by_api.iter();
    let apis = apis.map(|(key, parts)| summarize_api(api_name(*key), parts, reporter));
    let mut apis: Vec<_> = apis.collect();
    apis.sort_by_key(|it| Reverse(it.delay_total_us));
    let levels = DATA_APIS.iter().enumerate().flat_map(|(index, api)| {
        let parts = Vec::from_iter(shards.iter().map(|it| &it.latencies[index]));
        percentiles(api.name(), &parts, reporter)
    });
    let usage = Vec::from_iter(shards.iter().map(|it| &it.usage));
    Profile {
        percentiles: levels.collect(),
        node_id: reporter.node_id,
        duration_ms: duration.as_millis() as u64,
        polling_us: Vec::from_iter(shards.iter().map(|it| it.polling_time.as_micros() as u64)),
        apis,
        folded_partitions: Vec::new(),
        follower_delays: Some(reporter.follower_delays()),
        stalls: reporter.stalls(),
        clients: reporter.clients.clone(),
        usage: Some(Usage::new(&usage, duration)),
        is_degraded: reporter.is_degraded,
    }
}

fn summarize_api(api: String, parts: &[&ApiPart], reporter: &Reporter<'_>) -> ApiProfile {
    let (mut count, mut stages_us) = (0, StageTotals::default());
    let mut unread_us = [0; 2];
    for part in parts {
        count += part.count;
        add(&mut stages_us, part.stages_us);
        add(&mut unread_us, part.waits_us);
    }
    let by_latency = ranked(parts, Start::Arrival).into_iter();
    let slowest = list(reporter, by_latency, &Filter::default(), LISTED_MAX);
    ApiProfile {
        count,
        delay_total_us: stages_us.iter().sum::<u64>() - stages_us[Stage::WaitRecords as usize],
        stages: stage_times(stages_us),
        tail: tail(&api, parts, Start::FirstStage, reporter),
        waits: wait_times(unread_us),
        arrival_tail: Some(tail(&api, parts, Start::Arrival, reporter)),
        slowest,
        api,
    }
}

/// Returns at least one request, the slowest first.
fn ranked<'a>(parts: &[&'a ApiPart], start: Start) -> Vec<&'a Kept> {
    let sets = parts.iter().map(|it| &it.slowest[start as usize]);
    let mut requests = Vec::from_iter(sets.clone().flat_map(Slowest::requests).map(|it| &**it));
    // Below this time a full shard has dropped requests, so the ranks would be wrong.
    let complete_from_us = sets.map(|it| it.threshold_us().saturating_sub(1)).max();
    requests.retain(|it| Some(start.time_us(&it.clock)) >= complete_from_us);
    requests.sort_by_cached_key(|it| Reverse(start.time_us(&it.clock)));
    requests
}

fn tail(api: &str, parts: &[&ApiPart], start: Start, reporter: &Reporter<'_>) -> Tail {
    let request_count: u64 = parts.iter().map(|it| it.count).sum();
    let slowest_first = ranked(parts, start);
    let count = request_count.div_ceil(1000);
    let explained = &slowest_first[..slowest_first.len().min(count as usize)];
    let explained_count = explained.len() as u64;
    let (mut stages_us, mut unread_us) = (StageTotals::default(), [0; 2]);
    let mut causes = BTreeMap::<Cause, CauseCount>::new();
    for request in explained {
        add(&mut stages_us, request.clock.times_us());
        if start == Start::Arrival {
            add(&mut unread_us, waits_us(&request.clock));
        }
        let parts = request.main_parts(reporter);
        let cause = parts[0].cause;
        let entry = causes.entry(cause).or_insert_with(|| CauseCount {
            cause,
            count: 0,
            example: explain(request, &parts, reporter.disk(&parts[0])),
        });
        entry.count += 1;
    }
    stages_us[Stage::WaitRecords as usize] = 0;
    let mean = |total| total / explained_count;
    let stages = [
        wait_times(unread_us.map(mean)),
        stage_times(stages_us.map(mean)),
    ]
    .concat();
    let mut causes: Vec<_> = causes.into_values().collect();
    causes.sort_by_key(|it| Reverse(it.count));
    let threshold_us = start.time_us(&explained[explained.len() - 1].clock);
    let named = causes
        .iter()
        .map(|it| format!("{} ({})", it.cause, it.count));
    let summary = format!(
        "The slowest {explained_count} of {request_count} {api} requests took at least {} in the \
         broker; by cause: {}.",
        format_us(threshold_us),
        named.collect::<Vec<_>>().join(", ")
    );
    Tail {
        count,
        explained_count,
        threshold_us,
        delay_mean_us: stages.iter().map(|it| it.us).sum(),
        stages,
        causes,
        summary,
    }
}
