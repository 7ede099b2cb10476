//! A profiling window: what each shard records, and the summary of all shards.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::cause::Cause;
use super::explanation::{explain, format_us};
use super::followers::list_delays;
use super::report::{ApiProfile, CauseCount, Profile, Tail};
use super::slowest::{Kept, Reporter, Slowest, api_name, stage_times};
use crate::metrics::{RequestStage, StageClock};
use crate::protocol::Api;

/// The longest time that a profiling window records.
pub const WINDOW_TIME_MAX: Duration = Duration::from_secs(3600);

/// How long the result of a window is kept after its time limit.
pub(crate) const WINDOW_GRACE: Duration = Duration::from_secs(60);

/// The limits of a window that also samples stacks: its time, and its samples per second.
pub(crate) const CPU_TIME_MAX: Duration = Duration::from_secs(300);
pub(crate) const FREQUENCY_MAX: u64 = 1000;

/// A shard keeps this many Produce requests, as many Fetch requests, and fewer of each other API.
pub(super) const DATA_REQUESTS_MAX: usize = 4096;
const OTHER_REQUESTS_MAX: usize = 128;

/// A profile lists this many requests of each API.
const LISTED_MAX: usize = 100;

type StageTotals = [u64; StageClock::STAGE_COUNT];

/// Identifies an open profiling window of one broker.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct WindowId(pub(crate) u64);

impl fmt::Display for WindowId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// What one shard has recorded in a window, by API key.
#[derive(Debug, Default)]
pub(crate) struct WindowPart(BTreeMap<i16, ApiPart>);

#[derive(Debug)]
struct ApiPart {
    count: u64,
    stages_us: StageTotals,
    slowest: Slowest,
}

impl WindowPart {
    /// Counts a request, and calls `request` if it is among the slowest.
    pub(super) fn record(&mut self, clock: &StageClock, request: impl FnOnce() -> Arc<Kept>) {
        let part = self.0.entry(clock.api_key()).or_insert_with_key(|key| {
            let capacity = match Api::from_code(*key) {
                Some(Api::Produce | Api::Fetch) => DATA_REQUESTS_MAX,
                _ => OTHER_REQUESTS_MAX,
            };
            ApiPart {
                count: 0,
                stages_us: StageTotals::default(),
                slowest: Slowest::new(capacity),
            }
        });
        part.count += 1;
        add(&mut part.stages_us, clock.times_us());
        part.slowest.offer(clock.delay_us(), request);
    }
}

fn add(totals: &mut StageTotals, times: StageTotals) {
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
    for (key, part) in shards.iter().flat_map(|it| &it.0) {
        by_api.entry(*key).or_default().push(part);
    }
    let apis = by_api.iter();
    let apis = apis.map(|(key, parts)| summarize_api(api_name(*key), parts, reporter));
    let mut apis: Vec<_> = apis.collect();
    apis.sort_by_key(|it| Reverse(it.delay_total_us));
    Profile {
        node_id: reporter.node_id,
        duration_ms: duration.as_millis() as u64,
        apis,
        follower_delays: Some(list_delays(reporter)),
    }
}

fn summarize_api(api: String, parts: &[&ApiPart], reporter: &Reporter<'_>) -> ApiProfile {
    let (mut count, mut stages_us) = (0, StageTotals::default());
    let (mut requests, mut complete_from_us) = (Vec::new(), 0);
    for part in parts {
        count += part.count;
        add(&mut stages_us, part.stages_us);
        requests.extend(part.slowest.requests().map(|it| &**it));
        complete_from_us = complete_from_us.max(part.slowest.threshold_us().saturating_sub(1));
    }
    // Below this delay a full shard has dropped requests, so the ranks would be wrong.
    requests.retain(|it| it.delay_us >= complete_from_us);
    requests.sort_by_key(|it| Reverse(it.delay_us));
    let listed = requests.iter().take(LISTED_MAX);
    ApiProfile {
        count,
        delay_total_us: stages_us.iter().sum::<u64>()
            - stages_us[RequestStage::WaitRecords as usize],
        stages: stage_times(stages_us),
        tail: tail(&api, count, &requests, reporter),
        slowest: listed.map(|it| it.listed(reporter)).collect(),
        api,
    }
}

/// `slowest_first` is not empty.
fn tail(api: &str, request_count: u64, slowest_first: &[&Kept], reporter: &Reporter<'_>) -> Tail {
    let count = request_count.div_ceil(1000);
    let explained = &slowest_first[..slowest_first.len().min(count as usize)];
    let explained_count = explained.len() as u64;
    let mut stages_us = StageTotals::default();
    let mut causes = BTreeMap::<Cause, CauseCount>::new();
    for request in explained {
        add(&mut stages_us, request.clock.times_us());
        let cause = request.diagnosis.cause;
        let entry = causes.entry(cause).or_insert_with(|| CauseCount {
            cause,
            count: 0,
            example: explain(request, reporter.disk(cause, request.diagnosis.log_dir)),
        });
        entry.count += 1;
    }
    stages_us[RequestStage::WaitRecords as usize] = 0;
    let means_us = stages_us.map(|total| total / explained_count);
    let mut causes: Vec<_> = causes.into_values().collect();
    causes.sort_by_key(|it| Reverse(it.count));
    let threshold_us = explained[explained.len() - 1].delay_us;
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
        delay_mean_us: means_us.iter().sum(),
        stages: stage_times(means_us),
        causes,
        summary,
    }
}
