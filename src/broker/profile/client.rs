//! Profiles a running broker through its metrics listener.

use std::time::Duration;

use ringlog_io::http::{GetError, Url};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::filter::Filter;
use super::report::{Profile, SlowRequests, Stacks};
use super::window::WindowId;

/// Why profiling failed. Each message is one sentence.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ProfileError {
    /// The URL, the duration or the window is not valid.
    #[error("{0}")]
    Invalid(String),
    /// The broker's configuration or version does not allow it.
    #[error("{0}")]
    Disabled(String),
    /// The broker is unreachable, is stopping or has too many profiles open. A retry may succeed.
    #[error("{0}")]
    Unavailable(String),
}

impl From<GetError> for ProfileError {
    fn from(error: GetError) -> ProfileError {
        match error {
            GetError::Refused { status: 400, .. } => ProfileError::Invalid(error.to_string()),
            GetError::Refused { status: 404, .. } => ProfileError::Disabled(error.to_string()),
            _ => ProfileError::Unavailable(error.to_string()),
        }
    }
}

/// A blocking client of a broker's profiling routes. Each call takes at most 10 s.
#[derive(Clone, Debug)]
pub struct ProfileClient {
    url: Url,
    filter: Filter,
}

impl ProfileClient {
    /// Takes the address of `metrics.listener`, such as `http://127.0.0.1:9640`. Does not connect.
    pub fn new(url: &str) -> Result<ProfileClient, ProfileError> {
        let invalid = |reason| ProfileError::Invalid(format!("invalid URL {url:?}: {reason}"));
        Ok(ProfileClient::at(
            url.parse().map_err(invalid)?,
            Filter::default(),
        ))
    }

    #[doc(hidden)]
    pub fn at(url: Url, filter: Filter) -> ProfileClient {
        ProfileClient { url, filter }
    }

    /// Returns the slowest requests of the last 15 minutes.
    pub fn slow_requests(&self) -> Result<SlowRequests, ProfileError> {
        self.slow_requests_within(super::RECENT_TIME)
    }

    /// Like [`ProfileClient::slow_requests`], for a shorter period. An older broker ignores it, and
    /// returns no [`SlowRequests::period_ms`].
    #[doc(hidden)]
    pub fn slow_requests_within(&self, period: Duration) -> Result<SlowRequests, ProfileError> {
        let (ms, query) = (period.as_millis(), self.filter.query());
        let mut recent: SlowRequests =
            self.get(&format!("/slow-requests?period_ms={ms}{query}"))?;
        // An older broker ignores the parameters.
        recent.requests.retain(|it| self.filter.matches(it));
        self.filter.retain_clients(
            &mut recent.stalls,
            &mut recent.clients,
            recent.requests.iter(),
        );
        Ok(recent)
    }

    /// Opens a window that records until [`ProfileClient::end`], but at most for `time_max`, which
    /// is limited to [`WINDOW_TIME_MAX`](super::WINDOW_TIME_MAX). The broker discards the result
    /// 60 s after that.
    pub fn begin(&self, time_max: Duration) -> Result<WindowId, ProfileError> {
        self.begin_sampling(time_max, None)
    }

    /// Like [`ProfileClient::begin`]. With a frequency, the broker also samples stacks.
    #[doc(hidden)]
    pub fn begin_sampling(
        &self,
        time_max: Duration,
        frequency: Option<u64>,
    ) -> Result<WindowId, ProfileError> {
        #[derive(Deserialize)]
        struct Begun {
            id: WindowId,
        }
        let sampling = frequency.map_or(String::new(), |it| format!("&frequency={it}"));
        let path = format!(
            "/profile/start?seconds={}{sampling}{}",
            time_max.as_secs_f64(),
            self.filter.query()
        );
        self.get(&path).map(|it: Begun| it.id)
    }

    /// Closes a window and returns its result.
    pub fn end(&self, window: WindowId) -> Result<Profile, ProfileError> {
        let mut profile: Profile = self.get(&format!("/profile/stop?id={window}"))?;
        profile.apis.retain(|it| self.filter.has_api(&it.api));
        if profile.follower_delays.is_none() {
            for api in &mut profile.apis {
                api.slowest.retain(|it| self.filter.matches(it));
            }
        }
        let requests = profile.apis.iter().flat_map(|it| &it.slowest);
        self.filter
            .retain_clients(&mut profile.stalls, &mut profile.clients, requests);
        Ok(profile)
    }

    /// Returns the stacks of a window, or `None` while the broker resolves their symbols.
    #[doc(hidden)]
    pub fn stacks(&self, window: WindowId) -> Result<Option<Stacks>, ProfileError> {
        match self
            .url
            .get(&format!("/profile/stacks?id={window}&format=json"))
        {
            // An older broker responds with text.
            Ok(body) => Ok(Some(serde_json::from_slice(&body).unwrap_or_else(|_| {
                Stacks {
                    folded: String::from_utf8_lossy(&body).into_owned(),
                    sample_count: None,
                    duration_ms: None,
                }
            }))),
            Err(GetError::Refused { status: 503, .. }) => Ok(None),
            Err(error) => Err(error.into()),
        }
    }

    fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ProfileError> {
        serde_json::from_slice(&self.url.get(path)?).map_err(|error| {
            let url = &self.url;
            ProfileError::Invalid(format!("{url} is not a broker's metrics listener: {error}"))
        })
    }
}
