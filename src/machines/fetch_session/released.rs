//! Released items that mention [`ErrorCode`]. Each adapts a successor that uses `KafkaErrorCode`.

use ringlog_base::protocol::messages::FetchRequest;
use ringlog_base::types::{ErrorCode, Monotonic};

use super::cache::{FetchContext, IncrementalFetch, SessionCache};
use super::session::PartitionAnswer;

impl FetchContext {
    /// Makes an incremental request name every partition of its session.
    #[doc(hidden)]
    pub fn with_all_partitions(self, request: &mut FetchRequest) -> FetchContext {
        if let FetchContext::Incremental(fetch) = &self {
            request.topics = fetch.topics(None, []);
        }
        self
    }
}

impl SessionCache {
    /// Begins a Fetch request. An incremental request gets all partitions of its session. Fails if
    /// the session is unknown, or if the request does not match its epoch or its use of topic IDs.
    pub fn begin(
        &mut self,
        now: Monotonic,
        api_version: i16,
        request: &mut FetchRequest,
    ) -> Result<FetchContext, ErrorCode> {
        Ok(self
            .begin_request(now, api_version, request)?
            .with_all_partitions(request))
    }
}

impl IncrementalFetch {
    /// Returns for each of the request's partitions whether the response must include it. Fails if
    /// another request of the session has begun meanwhile.
    pub fn finish(
        &self,
        answers: impl Iterator<Item = PartitionAnswer>,
    ) -> Result<Vec<bool>, ErrorCode> {
        Ok(self.finish_request(answers.map(|it| (it, None)))?)
    }
}
