//! The settings of the controller's balancer. All can change at run time.

use std::time::Duration;

use super::TIME_MAX;
use crate::settings::Settings;

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum BalanceMode {
    #[default]
    Off,
    Advise,
    Auto,
}

impl BalanceMode {
    pub fn name(self) -> &'static str {
        match self {
            BalanceMode::Off => "off",
            BalanceMode::Advise => "advise",
            BalanceMode::Auto => "auto",
        }
    }
}

/// The `cluster.balance.*` keys that the active controller reads.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct BalanceSettings {
    pub mode: BalanceMode,
    pub interval: Duration,
    pub window: Duration,
    pub dead_after: Duration,
    pub tolerance_percent: u64,
    pub tolerance_bytes: u64,
    pub disk_percent_max: u64,
    pub move_count_max: usize,
    pub may_share_racks: bool,
    pub excluded_topics: Vec<String>,
}

impl BalanceSettings {
    pub fn is_auto(&self) -> bool {
        self.mode == BalanceMode::Auto
    }

    pub fn of(settings: &Settings) -> BalanceSettings {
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
