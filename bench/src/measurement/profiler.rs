//! Asks the brokers for their stage times and slowest requests of the measured interval.

use std::time::Duration;

use anyhow::Result;
use ringlog_broker::profile::{
    ApiProfile, Followers, Gauges, Profile, ProfileClient, ProfileError, SlowRequest, StageTime,
    Tail, Verdict, WINDOW_TIME_MAX, Waits, WindowId, degradation_warning,
};
use ringlog_broker::server::Broker;
use ringlog_node_cli::units::{duration, thousands};
use ringlog_node_cli::{prepare_sampling, wait_for_stacks};
use ringlog_protocol::Api;

use crate::environment::listeners::failure;
use crate::environment::target::Target;
use crate::measurement::stages::MeanRequest;

/// The slowest requests that a report keeps for each broker and API.
const SLOWEST_COUNT_MAX: usize = 10;
/// Time for the last acknowledgements and for consumers to catch up.
const WINDOW_MARGIN: Duration = Duration::from_secs(300);
/// A shorter margin, because the broker divides its limit of samples by the window's length.
const SAMPLING_MARGIN: Duration = Duration::from_secs(60);
/// Samples per second of a shard's CPU time, as in `ringlog profile`.
const SAMPLING_FREQUENCY: u64 = 199;

/// One broker's requests of one API in the measured interval.
#[derive(Clone, Debug, PartialEq, serde::Serialize)]
pub(crate) struct BrokerProfile {
    pub(crate) node_id: i32,
    pub(crate) api: String,
    pub(crate) requests: u64,
    /// The mean of all requests. The stages add up to the mean request time.
    pub(crate) mean_stages: Vec<MeanStage>,
    /// The slowest 0.1 %.
    pub(crate) tail: Tail,
    /// The same, counted from arrival. An older broker repeats `tail`.
    pub(crate) arrival_tail: Tail,
    /// Slowest first, counted from arrival.
    pub(crate) slowest: Vec<SlowRequest>,
}

#[derive(Clone, Debug, PartialEq, serde::Serialize)]
pub(crate) struct MeanStage {
    pub(crate) stage: String,
    pub(crate) us: f64,
}

impl BrokerProfile {
    fn new(node_id: i32, api: &ApiProfile) -> BrokerProfile {
        let mean = |total: &StageTime| MeanStage {
            stage: total.stage.clone(),
            us: total.us as f64 / api.count.max(1) as f64,
        };
        let mut slowest = api.slowest.clone();
        slowest.sort_by_key(|it| std::cmp::Reverse(it.latency_us()));
        slowest.truncate(SLOWEST_COUNT_MAX);
        BrokerProfile {
            node_id,
            api: api.api.clone(),
            requests: api.count,
            mean_stages: api.stages.iter().map(mean).collect(),
            tail: api.tail.clone(),
            arrival_tail: api.full_tail().clone(),
            slowest,
        }
    }

    pub(crate) fn is_produce(&self) -> bool {
        self.api == Api::Produce.name()
    }

    /// Describes the slowest 0.1 %: their stages, which add up, and their causes.
    pub(crate) fn tail_text(&self) -> String {
        let tail = &self.arrival_tail;
        let (mut stages, mut rest) = (Vec::new(), tail.delay_mean_us);
        for stage in tail
            .stages
            .iter()
            .filter(|it| 20 * it.us >= tail.delay_mean_us)
        {
            stages.push(format!("{} {}", stage.stage, duration(stage.us as f64)));
            rest = rest.saturating_sub(stage.us);
        }
        stages.extend((rest > 0).then(|| format!("other {}", duration(rest as f64))));
        let causes = tail
            .causes
            .iter()
            .map(|it| format!("{} ({})", it.cause, it.count));
        let remarks = if self.requests < ApiProfile::P999_COUNT_MIN {
            " The requests are too few for a p99.9."
        } else {
            ""
        };
        format!(
            "The slowest {} of {} {} requests averaged {} = {}. Causes: {}.{remarks}",
            thousands(tail.count),
            thousands(self.requests),
            self.api,
            duration(tail.delay_mean_us as f64),
            stages.join(" + "),
            causes.collect::<Vec<_>>().join(", ")
        )
    }
}

/// The result of a [`Profiler`].
#[derive(Default)]
pub(crate) struct Profiled {
    pub(crate) profiles: Vec<BrokerProfile>,
    pub(crate) mean_request: MeanRequest,
    /// `None` if no broker was profiled.
    pub(crate) verdict: Option<Verdict>,
    pub(crate) gauges: Gauges,
    /// The share of its time in which each shard polled for work, broker by broker.
    pub(crate) polling_shares: Vec<f64>,
    /// Warnings for the report.
    pub(crate) failures: Vec<String>,
    /// Folded stacks, in which the nodes of a cluster are merged.
    pub(crate) stacks: String,
}

enum Source<'a> {
    Embedded(&'a Broker),
    Remote(ProfileClient),
}

/// An open window of one broker.
struct Window<'a> {
    name: String,
    source: Source<'a>,
    id: WindowId,
}

impl Window<'_> {
    fn end(&self) -> Result<Profile, ProfileError> {
        match &self.source {
            Source::Embedded(broker) => broker.end_profile(self.id),
            Source::Remote(client) => client.end(self.id),
        }
    }

    /// Returns the stacks of an ended window that sampled them.
    fn stacks(&self, node_id: i32, is_merged: bool, warnings: &mut Vec<String>) -> Result<String> {
        let Source::Remote(client) = &self.source else {
            return Ok(String::new());
        };
        let stacks = wait_for_stacks(client, self.id)?;
        warnings.extend(
            stacks
                .shortage()
                .map(|it| format!("node {node_id} has {it}")),
        );
        let root = if is_merged {
            String::new()
        } else {
            format!("node {node_id};")
        };
        let lines = stacks.folded.lines().map(|line| format!("{root}{line}\n"));
        Ok(lines.collect())
    }
}

/// Profiles all brokers of a target that allow it. A failure costs the explanation, not the run.
pub(crate) struct Profiler<'a> {
    target: &'a Target,
    windows: Vec<Window<'a>>,
    failures: Vec<String>,
    is_sampling: bool,
}

impl<'a> Profiler<'a> {
    pub(crate) fn new(target: &'a Target) -> Profiler<'a> {
        Profiler {
            target,
            windows: Vec::new(),
            failures: target
                .listeners()
                .into_iter()
                .filter_map(Result::err)
                .collect(),
            is_sampling: false,
        }
    }

    /// Also samples stacks, which only a metrics listener offers.
    pub(crate) fn sampling(mut self, is_sampling: bool) -> Profiler<'a> {
        self.is_sampling = is_sampling;
        if is_sampling {
            for url in self.target.metrics_urls() {
                // The real window reports a failure.
                let _ = ProfileClient::new(&url).map(|client| prepare_sampling(&client));
            }
        }
        self
    }

    /// Starts the measured interval, which lasts about `expected` if that is known.
    pub(crate) fn begin(&mut self, expected: Option<Duration>) {
        let frequency = self.is_sampling.then_some(SAMPLING_FREQUENCY);
        let margin = frequency.map_or(WINDOW_MARGIN, |_| SAMPLING_MARGIN);
        let max = expected.map_or(WINDOW_TIME_MAX, |it| it + margin);
        let max = max.min(WINDOW_TIME_MAX);
        if let Some(broker) = self.target.embedded_broker().filter(|_| !self.is_sampling) {
            let begun = broker.begin_profile(max);
            let begun = begun.map(|id| (Source::Embedded(broker), id));
            return self.add("the embedded broker".to_owned(), begun);
        }
        for url in self.target.metrics_urls() {
            let begun = ProfileClient::new(&url).and_then(|client| {
                let id = client.begin_sampling(max, frequency)?;
                Ok((Source::Remote(client), id))
            });
            self.add(url, begun);
        }
    }

    fn add(&mut self, name: String, begun: Result<(Source<'a>, WindowId), ProfileError>) {
        match begun {
            Ok((source, id)) => self.windows.push(Window { name, source, id }),
            Err(error) => self.failures.push(failure("profile", &name, &error)),
        }
    }

    /// Ends the interval and returns the profiles of `apis`.
    pub(crate) fn finish(self, apis: &[Api]) -> Profiled {
        let (mut profiles, mut failures) = (Vec::new(), self.failures);
        // All windows end before any broker is asked for its stacks, which takes seconds.
        let ended: Vec<_> = self.windows.iter().map(Window::end).collect();
        let degraded = ended.iter().flatten().filter(|it| it.is_degraded);
        failures.extend(degraded.map(|it| degradation_warning(it.node_id)));
        let followers = Followers::of_profiles(ended.iter().flatten());
        let is_profiled = ended.iter().any(Result::is_ok);
        let waits = Waits::of_profiles(ended.iter().flatten());
        let verdict = is_profiled.then(|| waits.verdict());
        let mean_request = mean_request(ended.iter().flatten());
        let (mut stacks, mut polling_shares) = (String::new(), Vec::new());
        for (window, ended) in self.windows.iter().zip(ended) {
            match ended {
                Ok(profile) => {
                    let share = |us: &u64| *us as f64 / 1e3 / profile.duration_ms.max(1) as f64;
                    polling_shares.extend(profile.polling_us.iter().map(share));
                    let sampled = self.is_sampling.then(|| {
                        window.stacks(profile.node_id, self.windows.len() > 1, &mut failures)
                    });
                    match sampled {
                        Some(Ok(folded)) => stacks += &folded,
                        Some(Err(error)) => failures.push(failure("stacks", &window.name, &error)),
                        None => {}
                    }
                    let found = apis.iter().filter_map(|api| profile.api(api.name()));
                    let found = found.filter(|api| api.count > 0);
                    profiles.extend(found.map(|api| BrokerProfile::new(profile.node_id, api)));
                }
                Err(error) => failures.push(failure("profile", &window.name, &error)),
            }
        }
        let requests = profiles.iter_mut().flat_map(|it| &mut it.slowest);
        requests.for_each(|it| followers.explain(it));
        Profiled {
            profiles,
            mean_request,
            verdict,
            gauges: waits.gauges().clone(),
            polling_shares,
            failures,
            stacks,
        }
    }
}

fn mean_request<'a>(profiles: impl Iterator<Item = &'a Profile>) -> MeanRequest {
    let apis = Vec::from_iter(profiles.filter_map(|it| it.api(Api::Produce.name())));
    let times = apis.iter().flat_map(|it| it.waits.iter().chain(&it.stages));
    let count = apis.iter().map(|it| it.count).sum();
    MeanRequest::new(count, times.map(|it| (it.stage.as_str(), it.us)))
}
