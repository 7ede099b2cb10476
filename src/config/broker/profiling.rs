//! The settings of the profiling routes.

use crate::BrokerConfig;

impl BrokerConfig {
    #[doc(hidden)]
    pub fn tracks_slow_requests(&self) -> bool {
        self.settings.boolean("metrics.profiling.enable")
    }

    /// Returns the size limit of a client's telemetry, or `None` if the broker receives none.
    #[doc(hidden)]
    pub fn telemetry_size_max(&self) -> Option<usize> {
        let is_enabled = self.settings.boolean("metrics.client.telemetry.enable");
        is_enabled.then(|| self.settings.number("telemetry.max.bytes") as usize)
    }

    #[doc(hidden)]
    pub fn allows_remote_profiling(&self) -> bool {
        self.settings.boolean("metrics.profiling.remote.enable")
    }
}
