//! Describes how long a broker needs to catch up, for the commands that show it or wait for it.

use std::time::Duration;

use ringlog_client::client::{Admin, BrokerView, Client};
use ringlog_protocol::balance::{BalanceView, BrokerLoadView};
use ringlog_protocol::types::NodeId;

const READ_TIMEOUT: Duration = Duration::from_secs(5);

/// Longer times are given in minutes.
const SECONDS_MAX: u64 = 90;

/// The active controller's estimates.
#[derive(Default)]
pub(super) struct CatchUp(Vec<BrokerLoadView>);

impl CatchUp {
    /// All times are unknown if the controller does not respond, or runs an earlier release.
    pub(super) async fn read(client: &Client) -> CatchUp {
        let admin = Admin::new(client);
        let asked = client
            .reactor()
            .timeout(READ_TIMEOUT, admin.describe_balance());
        match asked.await {
            Some(Ok(Some(view))) => CatchUp(view.brokers),
            _ => CatchUp::default(),
        }
    }

    pub(super) fn of(&self, id: NodeId) -> Option<&BrokerLoadView> {
        self.0.iter().find(|it| it.node_id == id)
    }

    /// Returns a sentence if the broker is degraded, or is running but behind.
    pub(super) fn describe(&self, broker: &BrokerView) -> Option<String> {
        let view = self.of(broker.node_id);
        let is_shown = broker.is_degraded || view.is_some_and(is_behind);
        is_shown.then(|| sentence(broker.node_id, view.and_then(|it| it.catch_up_ms)))
    }
}

/// Extends a line of progress by a sentence for each chosen broker that is running but behind.
pub(super) fn with_times(
    mut line: String,
    view: &BalanceView,
    is_chosen: impl Fn(NodeId) -> bool,
) -> String {
    let brokers = view.brokers.iter();
    let behind = brokers.filter(|it| is_chosen(it.node_id) && is_behind(it));
    let sentences = Vec::from_iter(behind.map(|it| sentence(it.node_id, it.catch_up_ms)));
    if !sentences.is_empty() {
        line += &format!(". {}", sentences.join(" "));
    }
    line
}

fn is_behind(broker: &BrokerLoadView) -> bool {
    broker.is_up && broker.out_of_sync_count > 0 && broker.catch_up_ms != Some(0)
}

fn sentence(id: NodeId, catch_up_ms: Option<u64>) -> String {
    let Some(millis) = catch_up_ms else {
        return format!("The time that broker {id} needs to catch up is unknown.");
    };
    let seconds = millis.div_ceil(1000);
    let time = match seconds {
        0 => return format!("Broker {id} has caught up."),
        1..=SECONDS_MAX => format!("{} s", rounded(seconds)),
        _ => format!("{} min", rounded(seconds.div_ceil(60))),
    };
    format!("Broker {id} needs about {time} to catch up, and longer while writes go on.")
}

/// Rounds up to one significant digit, so that a waiting command seldom prints a new line.
fn rounded(number: u64) -> u64 {
    number.next_multiple_of(10_u64.pow(number.ilog10()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_rounded_up_and_an_unknown_one_is_never_zero() {
        for (millis, expected) in [
            (None, "is unknown"),
            (Some(0), "has caught up"),
            (Some(1), "about 1 s"),
            (Some(31_000), "about 40 s"),
            (Some(90_000), "about 90 s"),
            (Some(90_001), "about 2 min"),
            (Some(7_200_000), "about 200 min"),
            (Some(u64::MAX), " min"),
        ] {
            let text = sentence(3, millis);
            assert!(text.contains(expected), "{text}");
        }
    }
}
