//! Released items that mention [`ErrorCode`]. Each adapts a successor that uses `KafkaErrorCode`.

use ringlog_base::types::ErrorCode;

use super::cache::IncrementalFetch;
use super::session::PartitionAnswer;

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
