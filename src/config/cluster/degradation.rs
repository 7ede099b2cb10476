//! The settings for degraded brokers. Both can change at run time.

use std::time::Duration;

use super::TIME_MAX;
use crate::settings::Settings;

/// The `cluster.degradation.*` keys.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DegradationSettings {
    pub is_enabled: bool,
    /// The first probation. It doubles with each relapse.
    pub probation: Duration,
}

impl DegradationSettings {
    pub fn of(settings: &Settings) -> DegradationSettings {
        let probation_ms = settings.number("cluster.degradation.probation.ms");
        DegradationSettings {
            is_enabled: settings.boolean("cluster.degradation.enable"),
            probation: Duration::from_millis(probation_ms.unsigned_abs()).min(TIME_MAX),
        }
    }
}
