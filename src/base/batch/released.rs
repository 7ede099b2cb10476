//! Released items that mention [`ErrorCode`]. Each adapts a successor that uses `KafkaErrorCode`.

use super::error::BatchError;
use crate::types::ErrorCode;

impl BatchError {
    /// Returns the error code that the producer of such a batch receives.
    pub fn error_code(&self) -> ErrorCode {
        self.kafka_code().into()
    }
}
