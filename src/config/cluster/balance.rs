//! The settings of the controller's balancer. All can change at run time.

use std::time::Duration;

use super::TIME_MAX;
use crate::config::settings::Settings;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum BalanceMode {
    #[default]
    Off,
    Advise,
    Auto,
}

impl BalanceMode {
    pub(crate) fn name(self) -> &'static str {
        match self {
            BalanceMode::Off => "off",
            BalanceMode::Advise => "advise",
            BalanceMode::Auto => "auto",
        }
    }
}

/// The `cluster.balance.*` keys that the active controller reads.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct BalanceSettings {
    pub(crate) mode: BalanceMode,
    pub(crate) interval: Duration,
    pub(crate) window: Duration,
    pub(crate) dead_after: Duration,
    pub(crate) tolerance_percent: u64,
    pub(crate) tolerance_bytes: u64,
    pub(crate) disk_percent_max: u64,
    pub(crate) move_count_max: usize,
    pub(crate) may_share_racks: bool,
    pub(crate) excluded_topics: Vec<String>,
}

impl BalanceSettings {
    pub(crate) fn is_auto(&self) -> bool {
        self.mode == BalanceMode::Auto
    }

    pub(crate) fn of(settings: &Settings) -> BalanceSettings {
        let number = |name| settings.number(name).unsigned_abs();
        let time = |name| Duration::from_millis(number(name)).min(TIME_MAX);
        BalanceSettings {
            mode: match settings.text("cluster.balance.mode") {
                "auto" => BalanceMode::Auto,
                "advise" => BalanceMode::Advise,
                _ => BalanceMode::Off,
            },
            interval: time("cluster.balance.interval.ms"),
            window: time("cluster.balance.window.ms"),
            dead_after: time("cluster.balance.dead.broker.timeout.ms"),
            tolerance_percent: number("cluster.balance.tolerance.percent"),
            tolerance_bytes: number("cluster.balance.tolerance.bytes"),
            disk_percent_max: number("cluster.balance.disk.max.percent"),
            move_count_max: number("cluster.balance.max.moves.per.broker") as usize,
            may_share_racks: settings.boolean("cluster.balance.rack.sharing.enable"),
            excluded_topics: settings.list("cluster.balance.excluded.topics").to_vec(),
        }
    }
}
