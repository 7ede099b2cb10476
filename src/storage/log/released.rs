//! Released items that mention [`ErrorCode`]. Each adapts a successor that uses `KafkaErrorCode`.

use ringlog_base::types::ErrorCode;

use super::error::LogError;

impl LogError {
    /// Returns the error code that a client receives.
    pub fn error_code(&self) -> ErrorCode {
        self.kafka_code().into()
    }
}
