//! Released items that mention [`ErrorCode`]. Each adapts a successor that uses `KafkaErrorCode`.

use super::error::LogError;
use crate::types::ErrorCode;

impl LogError {
    /// Returns the error code that a client receives.
    pub fn error_code(&self) -> ErrorCode {
        self.kafka_code().into()
    }
}
