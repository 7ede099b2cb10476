//! Selects requests by API, topic and client ID.

use ringlog_io::http::percent_encode;
use ringlog_protocol::Api;
use ringlog_protocol::metrics::StageClock;
use ringlog_protocol::types::TopicId;

use super::clients::ClientReport;
use super::recorder::kept_client_id;
use super::report::{SlowRequest, Stall};

/// An empty part selects all requests.
#[derive(Clone, Debug, Default)]
pub struct Filter {
    pub apis: Vec<Api>,
    /// Compared with a request's first topic.
    pub topic: Option<String>,
    pub client_id: Option<String>,
}

/// Finds an API by its name, in any case.
pub fn parse_api(name: &str) -> Result<Api, String> {
    let mut apis = (0..=i16::from(u8::MAX)).filter_map(Api::from_code);
    let api = apis.find(|it| it.name().eq_ignore_ascii_case(name.trim()));
    api.ok_or_else(|| "expected the name of a Kafka API, such as Produce or Fetch".to_owned())
}

impl Filter {
    pub(crate) fn has_api(&self, name: &str) -> bool {
        self.apis.is_empty() || self.apis.iter().any(|it| it.name() == name)
    }

    fn has_client(&self, id: &str) -> bool {
        self.client_id
            .as_deref()
            .is_none_or(|it| kept_client_id(it) == id)
    }

    pub fn matches(&self, request: &SlowRequest) -> bool {
        self.has_api(&request.api)
            && self.has_client(&request.client_id)
            && (self.topic.is_none() || self.topic == request.topic)
    }

    /// Removes what belongs to other clients. Quotas and telemetry name no topic, so a filter by
    /// topic keeps those of the clients in `requests`.
    pub(super) fn retain_clients<'a>(
        &self,
        stalls: &mut Vec<Stall>,
        clients: &mut Vec<ClientReport>,
        requests: impl Iterator<Item = &'a SlowRequest> + Clone,
    ) {
        let is_selected = |id: &str| {
            self.has_client(id)
                && (self.topic.is_none() || requests.clone().any(|it| it.client_id == id))
        };
        stalls.retain(|it| it.origin.client_id.as_deref().is_none_or(is_selected));
        clients.retain(|it| is_selected(&it.client_id));
    }

    /// Returns query parameters, each after an ampersand.
    pub fn query(&self) -> String {
        let apis = self.apis.iter().map(|it| ("api", it.name()));
        let topic = self.topic.as_deref().map(|it| ("topic", it));
        let client = self
            .client_id
            .as_deref()
            .map(|it| ("client", kept_client_id(it)));
        let pairs = apis.chain(topic).chain(client);
        let pairs = pairs.map(|(name, value)| format!("&{name}={}", percent_encode(value)));
        Vec::from_iter(pairs).concat()
    }
}

/// The filter of a window, with the ID that its topic had at the start.
pub(crate) struct WindowFilter {
    pub(crate) filter: Filter,
    pub(crate) topic_id: Option<TopicId>,
}

impl WindowFilter {
    pub(super) fn matches(&self, clock: &StageClock, client_id: &str) -> bool {
        let (apis, topic_id) = (&self.filter.apis, clock.subject().map(|it| it.0.topic_id));
        (apis.is_empty() || apis.iter().any(|it| it.code() == clock.api_key()))
            && self.filter.has_client(client_id)
            && (self.topic_id.is_none() || self.topic_id == topic_id)
    }
}
