//! `/slow-requests`, the routes under `/profile/`, and the windows of an embedded broker.

use std::cell::RefCell;
use std::net::SocketAddr;
use std::time::Duration;

use ringlog_io::http::{Response, Status};
use ringlog_io::{CpuProfile, Watchdog, device_name};
use ringlog_protocol::types::Monotonic;
use serde::Serialize;

use super::Monitor;
use super::share_page::percent_decode;
use crate::profile::{
    CPU_TIME_MAX, Device, DeviceReadings, Disk, FREQUENCY_MAX, Filter, KeptDelay, Profile,
    ProfileError, RECENT_TIME, Reporter, Stacks, WINDOW_GRACE, WINDOW_TIME_MAX, WindowFilter,
    WindowId, list_slowest, parse_api, summarize,
};
use crate::server::telemetry::Telemetry;

/// A benchmark and an operator can each have a window open.
const WINDOWS_MAX: usize = 4;

/// How long a window waits for the stack sampler, within the deadline of its HTTP request.
const SAMPLER_WAIT_MAX: Duration = Duration::from_secs(3);
const SAMPLER_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The open windows and the latest CPU profile. Lives on shard 0.
#[derive(Default)]
pub(in crate::server) struct Profiling {
    windows: RefCell<Vec<OpenWindow>>,
    cpu: RefCell<Option<(WindowId, CpuProfile)>>,
    watchdog: Option<Watchdog>,
    telemetry: Option<Telemetry>,
}

impl Profiling {
    pub(in crate::server) fn new(
        watchdog: Option<Watchdog>,
        telemetry: Option<Telemetry>,
    ) -> Profiling {
        Profiling {
            watchdog,
            telemetry,
            ..Profiling::default()
        }
    }
}

struct OpenWindow {
    id: WindowId,
    began: Monotonic,
    until: Monotonic,
    devices: DeviceReadings,
}

pub(in crate::server) fn stopping() -> ProfileError {
    ProfileError::Unavailable("the broker is shutting down".to_owned())
}

fn unknown(id: WindowId) -> ProfileError {
    ProfileError::Invalid(format!(
        "profiling window {id} is not open: it has been ended, has expired or predates a restart"
    ))
}

impl Monitor {
    /// Profiling routes name clients and cost CPU time, so only local clients may use them.
    pub(in crate::server) fn check_profiling_access(
        &self,
        peer: Option<SocketAddr>,
    ) -> Result<(), Response> {
        let is_local = peer.is_some_and(|it| it.ip().to_canonical().is_loopback());
        if is_local || self.config.allows_remote_profiling() {
            return Ok(());
        }
        Err(Response::refused(
            Status::NotFound,
            "this path is served only to loopback clients, unless \
             metrics.profiling.remote.enable=true",
        ))
    }

    pub(in crate::server) async fn profiling_page(
        &self,
        path: &str,
        query: &str,
        peer: Option<SocketAddr>,
    ) -> Response {
        if let Err(rejection) = self.check_profiling_access(peer) {
            return rejection;
        }
        let response = match path {
            "/profile/start" => self.start_page(query).await,
            "/profile/stop" => self.stop_page(query).await,
            "/profile/stacks" => self.stacks_page(query).await,
            _ => self.slow_requests_page(query).await,
        };
        response.unwrap_or_else(|error| {
            let status = match error {
                ProfileError::Invalid(_) => Status::BadRequest,
                ProfileError::Disabled(_) => Status::NotFound,
                ProfileError::Unavailable(_) => Status::Unavailable,
            };
            Response::refused(status, &error.to_string())
        })
    }

    async fn slow_requests_page(&self, query: &str) -> Result<Response, ProfileError> {
        self.check_tracking()?;
        let filter = self.resolve(filter(query)?)?.filter;
        let period = parameter(query, "period_ms")?.map_or(RECENT_TIME, Duration::from_millis);
        let period = period.min(RECENT_TIME);
        let start = self.reactor.now().before(period);
        let mut shards = self.shard.slow_requests().await.ok_or_else(stopping)?;
        let page = self.report(start, move |it| {
            shards.iter_mut().for_each(|it| it.retain_since(start));
            json(&list_slowest(it, &shards, &filter, period))
        });
        page.await
    }

    fn resolve(&self, filter: Filter) -> Result<WindowFilter, ProfileError> {
        let image = self.shard.image();
        let topic_id = filter.topic.as_deref().map(|name| {
            let id = image.topic_by_name(name).map(|it| it.topic_id);
            id.ok_or_else(|| ProfileError::Invalid(format!("topic {name:?} does not exist")))
        });
        let topic_id = topic_id.transpose()?;
        Ok(WindowFilter { filter, topic_id })
    }

    async fn start_page(&self, query: &str) -> Result<Response, ProfileError> {
        let seconds = parameter(query, "seconds")?.unwrap_or(10.0);
        // Zero is rejected with the permitted range.
        let time_max = Duration::try_from_secs_f64(seconds).unwrap_or_default();
        let begun = self.begin_profile(time_max, parameter(query, "frequency")?, filter(query)?);
        Ok(json(&serde_json::json!({ "id": begun.await? })))
    }

    async fn stop_page(&self, query: &str) -> Result<Response, ProfileError> {
        self.end_profile(window_id(query)?, |it| json(&it)).await
    }

    async fn stacks_page(&self, query: &str) -> Result<Response, ProfileError> {
        let id = window_id(query)?;
        let samples = match &*self.profiling.cpu.borrow() {
            Some((latest, cpu)) if *latest == id => cpu.samples(),
            _ => {
                let text = format!("window {id} is not the latest one that sampled stacks");
                return Err(ProfileError::Invalid(text));
            }
        };
        match samples {
            Some(Ok(samples)) if query.split('&').any(|it| it == "format=json") => {
                let page = move || {
                    json(&Stacks {
                        folded: String::from_utf8_lossy(&samples.folded).into_owned(),
                        sample_count: Some(samples.count),
                        duration_ms: Some(samples.duration.as_millis() as u64),
                    })
                };
                Ok(self.reactor.beside(page).await)
            }
            Some(Ok(samples)) => Ok(Response::ok("text/plain; charset=utf-8", samples.folded)),
            Some(Err(reason)) => Err(ProfileError::Disabled(format!(
                "the broker cannot sample stacks: {reason}"
            ))),
            None => Err(ProfileError::Unavailable(
                "the stacks are not ready yet".to_owned(),
            )),
        }
    }

    fn check_tracking(&self) -> Result<(), ProfileError> {
        if self.config.tracks_slow_requests() {
            Ok(())
        } else {
            Err(ProfileError::Disabled(
                "profiling is disabled by metrics.profiling.enable=false".to_owned(),
            ))
        }
    }

    /// Opens a window. With a frequency, it also samples the shards' stacks.
    pub(in crate::server) async fn begin_profile(
        &self,
        time_max: Duration,
        frequency: Option<u64>,
        filter: Filter,
    ) -> Result<WindowId, ProfileError> {
        self.check_tracking()?;
        check_limits(time_max, frequency).map_err(ProfileError::Invalid)?;
        let filter = self.resolve(filter)?;
        let cpu = match frequency.filter(|_| !self.reactor.is_simulated()) {
            Some(frequency) => Some(self.prepare_sampler(frequency, time_max).await?),
            None => None,
        };
        let (_, devices) = self.read_devices().await?;
        // 48 bits are exact in every JSON parser.
        let (id, began) = (WindowId(self.reactor.random() >> 16), self.reactor.now());
        let until = began + time_max;
        {
            let mut windows = self.profiling.windows.borrow_mut();
            windows.retain(|it| began < it.until + WINDOW_GRACE);
            if windows.len() == WINDOWS_MAX {
                let text = format!("{WINDOWS_MAX} profiling windows are open; try again later");
                return Err(ProfileError::Unavailable(text));
            }
            windows.push(OpenWindow {
                id,
                began,
                until,
                devices,
            });
        }
        let threads = self.shard.begin_window(id, until, filter).await;
        let threads = threads.ok_or_else(stopping)?;
        if let Some(cpu) = cpu {
            cpu.start(threads);
            self.profiling.cpu.replace(Some((id, cpu)));
        }
        Ok(id)
    }

    async fn read_devices(&self) -> Result<(Vec<Device>, DeviceReadings), ProfileError> {
        let devices = self.shard.devices().await.ok_or_else(stopping)?;
        if devices.is_empty() {
            return Ok(Default::default());
        }
        let now = self.reactor.now();
        let read = move || {
            let readings = DeviceReadings::read(&devices, now);
            (devices, readings)
        };
        Ok(self.reactor.beside(read).await)
    }

    /// Waits for the sampler, so that the stacks and the requests cover the same interval.
    async fn prepare_sampler(
        &self,
        frequency: u64,
        time_max: Duration,
    ) -> Result<CpuProfile, ProfileError> {
        let cpu = CpuProfile::prepare(frequency, time_max);
        let cpu = cpu.map_err(|error| ProfileError::Unavailable(error.to_string()))?;
        let deadline = self.reactor.now() + SAMPLER_WAIT_MAX;
        while cpu.is_preparing() && self.reactor.now() < deadline {
            self.reactor.sleep(SAMPLER_POLL_INTERVAL).await;
        }
        Ok(cpu)
    }

    /// Closes a window. `convert` runs off the shard.
    pub(in crate::server) async fn end_profile<T: Send + 'static>(
        &self,
        id: WindowId,
        convert: impl FnOnce(Profile) -> T + Send + 'static,
    ) -> Result<T, ProfileError> {
        let window = {
            let mut windows = self.profiling.windows.borrow_mut();
            let index = windows.iter().position(|it| it.id == id);
            windows.swap_remove(index.ok_or_else(|| unknown(id))?)
        };
        if let Some((_, cpu)) = self.profiling.cpu.borrow().as_ref().filter(|it| it.0 == id) {
            cpu.stop();
        }
        let duration = self.reactor.now().min(window.until).since(window.began);
        let parts = self.shard.end_window(id).await.ok_or_else(stopping)?;
        let parts: Option<Vec<_>> = parts.into_iter().collect();
        let parts = parts.ok_or_else(|| unknown(id))?;
        let folded_counts = self.shard.folded_counts().await.ok_or_else(stopping)?;
        let (devices, readings) = self.read_devices().await?;
        let began = window.began;
        let result = move |it: &Reporter<'_>| {
            let mut profile = summarize(it, duration, &parts);
            profile.folded_partitions = folded_counts;
            if let Some(usage) = &mut profile.usage {
                usage.disks = window.devices.until(&readings, &devices, it);
            }
            convert(profile)
        };
        self.report(began, result).await
    }

    /// Builds a report of the time since `start`. That happens on another thread, so that it does
    /// not delay shard 0's requests.
    async fn report<T: Send + 'static>(
        &self,
        start: Monotonic,
        build: impl FnOnce(&Reporter<'_>) -> T + Send + 'static,
    ) -> Result<T, ProfileError> {
        let delays = self.shard.delays_since(start).await.ok_or_else(stopping)?;
        let (image, node_id) = (self.shard.image(), self.config.node_id);
        let disks = self.shard.log_dir_devices().into_iter();
        let watchdog = self.profiling.watchdog.as_ref();
        let host = watchdog.map(|it| it.host_ticks(self.reactor.now()));
        let telemetry = self.profiling.telemetry.clone();
        let estimates = self.shard.disk_reports();
        let work = move || {
            let disks = disks.map(|(index, log_dir, devices)| {
                let devices = devices.into_iter().filter_map(device_name).collect();
                (index, Disk { log_dir, devices })
            });
            build(&Reporter {
                node_id,
                is_degraded: image.degradation(node_id).is_some(),
                topic_name: &|id| Some(image.topic(id)?.name.to_string()),
                disks: disks.collect(),
                estimates: estimates.into_iter().collect(),
                delays: KeptDelay::sorted(delays),
                host: host.map(|read| read()).unwrap_or_default(),
                clients: telemetry
                    .map(|it| it.reports_since(start))
                    .unwrap_or_default(),
            })
        };
        Ok(self.reactor.beside(work).await)
    }
}

fn check_limits(time: Duration, frequency: Option<u64>) -> Result<(), String> {
    let (kind, time_max) = match frequency {
        Some(1..=FREQUENCY_MAX) => ("a CPU profile", CPU_TIME_MAX),
        Some(_) => return Err(format!("the frequency must be 1 to {FREQUENCY_MAX}")),
        None => ("a profile", WINDOW_TIME_MAX),
    };
    if time.is_zero() || time > time_max {
        let seconds = time_max.as_secs();
        return Err(format!(
            "{kind} must last more than 0 and at most {seconds} seconds"
        ));
    }
    Ok(())
}

fn json(value: &impl Serialize) -> Response {
    let body = serde_json::to_string(value).expect("plain data becomes JSON");
    Response::ok("application/json", body)
}

fn parameter<T: std::str::FromStr>(query: &str, name: &str) -> Result<Option<T>, ProfileError> {
    let mut pairs = query.split('&').filter_map(|it| it.split_once('='));
    let value = pairs.find(|it| it.0 == name).map(|it| it.1.parse());
    let invalid = |_| ProfileError::Invalid(format!("the parameter {name} is not a valid number"));
    value.transpose().map_err(invalid)
}

fn filter(query: &str) -> Result<Filter, ProfileError> {
    let mut filter = Filter::default();
    for (name, value) in query.split('&').filter_map(|it| it.split_once('=')) {
        let invalid = |reason| ProfileError::Invalid(format!("invalid parameter {name}: {reason}"));
        let value = percent_decode(value).ok_or("expected percent-encoded UTF-8".to_owned());
        match name {
            "api" => filter
                .apis
                .push(value.and_then(|it| parse_api(&it)).map_err(invalid)?),
            "topic" => filter.topic = Some(value.map_err(invalid)?),
            "client" => filter.client_id = Some(value.map_err(invalid)?),
            _ => {}
        }
    }
    Ok(filter)
}

fn window_id(query: &str) -> Result<WindowId, ProfileError> {
    let missing = || ProfileError::Invalid("pass the id that /profile/start returned".to_owned());
    parameter(query, "id")?.map(WindowId).ok_or_else(missing)
}
