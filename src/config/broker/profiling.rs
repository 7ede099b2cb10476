//! The settings of the profiling routes.

use crate::config::BrokerConfig;

impl BrokerConfig {
    pub(crate) fn tracks_slow_requests(&self) -> bool {
        self.settings.boolean("metrics.profiling.enable")
    }

    pub(crate) fn allows_remote_profiling(&self) -> bool {
        self.settings.boolean("metrics.profiling.remote.enable")
    }
}
