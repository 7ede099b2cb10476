//! Released items that mention [`ErrorCode`]. Each adapts a successor that uses `KafkaErrorCode`.

use super::shard_metrics::ShardMetrics;
use crate::types::ErrorCode;

impl ShardMetrics {
    /// Counts one error code of a response.
    pub fn count_error(&self, api_key: i16, error: ErrorCode) {
        self.count_error_code(api_key, error.into());
    }
}
