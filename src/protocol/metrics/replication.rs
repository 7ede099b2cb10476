//! The gauges of replication and of the cluster. A single node does not export them.

use std::collections::BTreeMap;
use std::time::Duration;

use super::names::{Metric, Unit};
use super::prometheus::{Text, full_name};
use crate::types::NodeId;

macro_rules! gauges {
    ($($field:ident, $doc:literal;)*) => {
        /// The values of one scrape. Each field has the name of its metric.
        #[derive(Default, Debug)]
        pub struct ReplicationScrape {
            $(#[doc = $doc] pub $field: i64,)*
            /// The offsets that each follower lacks of the partitions that this broker leads.
            pub follower_lags: BTreeMap<NodeId, i64>,
            /// On the active controller: each broker's time to catch up, if it is known.
            pub catch_up_times: BTreeMap<NodeId, Option<Duration>>,
        }

        impl ReplicationScrape {
            fn gauges(&self) -> impl Iterator<Item = (Metric, i64)> {
                [$((gauge(stringify!($field), $doc), self.$field),)*].into_iter()
            }
        }
    };
}

gauges! {
    leader_partitions, "Partitions that this broker leads.";
    under_replicated_partitions, "Partitions led here that have replicas outside the ISR.";
    under_min_isr_partitions, "Partitions led here whose ISR is smaller than min.insync.replicas.";
    reassigning_partitions, "Partitions led here that are being reassigned.";
    replica_lag_max, "The most offsets that one replica on this broker is behind its leader.";
    active_controller, "1 on the node that is the active controller, otherwise 0.";
    node_impaired, "1 while a disk of this node is full or has stalled, or a shard has stalled.";
    node_isolated, "1 while this broker is cut off and sends clients elsewhere, otherwise 0.";
    node_degraded, "1 while this broker is kept out of ISRs because it is slow, otherwise 0.";
    cluster_offline_partitions, "Partitions of the whole cluster that have no leader.";
    cluster_active_brokers, "Registered brokers that are not fenced.";
    cluster_fenced_brokers, "Registered brokers that are fenced.";
    cluster_degraded_brokers, "Registered brokers that are degraded.";
    balancer_moves, "On the active controller: running and planned moves.";
    balancer_stalled_moves, "On the active controller: moves that are stuck or impossible.";
    balancer_remaining_bytes, "On the active controller: bytes that all moves have yet to copy.";
    balancer_shared_rack_partitions,
        "On the active controller: partitions with two replicas in one rack and none in another.";
}

const FOLLOWER_LAG: Metric = gauge(
    "follower_lag",
    "Offsets that a follower lacks, summed over the partitions that this broker leads.",
);

const CATCH_UP_TIME: Metric = Metric {
    name: "follower_catch_up",
    unit: Unit::Nanoseconds,
    doc: "On the active controller: the time that a running or degraded broker needs to copy what \
          its replicas outside the ISRs lack. +Inf if that is unknown, or it copies nothing.",
};

const fn gauge(name: &'static str, doc: &'static str) -> Metric {
    Metric {
        name,
        unit: Unit::Count,
        doc,
    }
}

impl ReplicationScrape {
    /// Returns the text to append to [`prometheus_text`](super::prometheus_text).
    pub fn text(&self) -> String {
        let mut text = Text::default();
        for (metric, value) in self.gauges() {
            text.head(&metric, "gauge");
            text.sample(&full_name(&metric, false), &[], value);
        }
        text.head(&FOLLOWER_LAG, "gauge");
        let name = full_name(&FOLLOWER_LAG, false);
        for (follower, lag) in &self.follower_lags {
            text.sample(&name, &[("follower", &follower.to_string())], lag);
        }
        text.head(&CATCH_UP_TIME, "gauge");
        let name = full_name(&CATCH_UP_TIME, false);
        for (follower, time) in &self.catch_up_times {
            let seconds = time.map_or("+Inf".to_owned(), |it| it.as_secs_f64().to_string());
            text.sample(&name, &[("follower", &follower.to_string())], seconds);
        }
        text.out
    }
}
