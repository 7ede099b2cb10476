//! A source and a destination, and the mirror `m` between them.

use std::net::SocketAddr;

use kafka_protocol::messages::{ListPartitionReassignmentsRequest, MetadataRequest};
use serde_json::{Value, json};

use crate::broker::TestBroker;
use crate::cluster_harness::{random_loopback_host, wait_for};
use crate::program::{Ran, run_against};
use crate::topics::{Topic, topic_name};
use crate::wire::Wire;

/// The tagged field of `protocol::mirror`.
const TAG: i32 = 10_101;

pub(super) const SETTINGS: [&str; 4] = [
    "auto.create.topics.enable=false",
    "group.initial.rebalance.delay.ms=0",
    "offsets.topic.num.partitions=1",
    "transaction.state.log.num.partitions=1",
];

/// Two single nodes in this process.
pub(super) struct Pair {
    pub(super) source: TestBroker,
    pub(super) destination: TestBroker,
    /// On a loopback host of its own, so that no other test takes the port while it is stopped.
    pub(super) source_address: SocketAddr,
}

impl Pair {
    pub(super) fn start() -> Pair {
        Pair::start_with(&[], &[])
    }

    pub(super) fn start_with(source: &[&str], destination: &[&str]) -> Pair {
        let listeners = format!("listeners=PLAINTEXT://{}:0", random_loopback_host());
        let source = TestBroker::start(&[&SETTINGS[..], &[listeners.as_str()], source].concat());
        Pair {
            source_address: source.address(),
            source,
            destination: TestBroker::start(&[&SETTINGS[..], destination].concat()),
        }
    }

    /// Starts the stopped source at its former address.
    pub(super) fn start_source(&mut self, more: &[&str]) {
        let listeners = format!("listeners=PLAINTEXT://{}", self.source_address);
        self.source
            .start_again(&[&SETTINGS[..], &[listeners.as_str()], more].concat());
    }

    /// Runs `ringlog mirror` against the destination.
    pub(super) fn mirror(&self, arguments: &str) -> Ran {
        run_against(&self.destination, &format!("mirror {arguments}"))
    }

    /// Creates `m`. Further options can follow the pattern.
    pub(super) fn create(&self, pattern: &str) -> Ran {
        self.mirror(&format!(
            "create m --from {} --sync-interval-ms 100 --topics {pattern}",
            self.source_address
        ))
    }

    /// Waits until the view of `m`, as `status --json` prints it, meets a condition.
    pub(super) fn wait_for(&self, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
        wait_for_view(self.destination.address(), what, holds)
    }

    /// Waits until all partitions have a state, and returns the view.
    pub(super) fn wait_for_state(&self, state: &str) -> Value {
        self.wait_for(state, |view| {
            let states = column(view, "state");
            !states.is_empty() && states.iter().all(|it| it == state)
        })
    }

    /// Waits for the end offsets of all partitions, in the order of topics and numbers.
    pub(super) fn wait_for_ends(&self, ends: &[i64]) {
        self.wait_for(&format!("the ends {ends:?}"), |it| {
            column(it, "end_offset") == ends
        });
    }

    /// Waits for a topic at the destination, where it has another ID.
    pub(super) fn copy_of(&self, name: &str) -> Topic {
        find_topic(self.destination.address(), name)
    }
}

/// Returns one field of each partition in a view.
pub(super) fn column(view: &Value, field: &str) -> Vec<Value> {
    let partitions = view["partitions"].as_array().into_iter().flatten();
    partitions.map(|it| it[field].clone()).collect()
}

/// Waits until the view of a cluster's first mirror meets a condition.
pub(super) fn wait_for_view(
    address: SocketAddr,
    what: &str,
    holds: impl Fn(&Value) -> bool,
) -> Value {
    let request = ListPartitionReassignmentsRequest::default()
        .with_topics(Some(Vec::new()))
        .with_unknown_tagged_field(TAG, r#""Describe""#.into());
    let (mut wire, mut shown) = (Wire::connect(address), String::new());
    wait_for(what, || {
        let json = wire.call(0, &request).unknown_tagged_fields.remove(&TAG)?;
        let view = serde_json::from_slice::<Value>(&json).unwrap()[0].clone();
        // For the output of a failed test.
        let columns = ["state", "reason", "end_offset"].map(|it| Value::from(column(&view, it)));
        let summary = json!([view["phase"], view["problems"], columns]).to_string();
        if summary != shown {
            eprintln!("{summary}");
            shown = summary;
        }
        holds(&view).then_some(view)
    })
}

pub(super) fn find_topic(address: SocketAddr, name: &str) -> Topic {
    let (mut wire, request) = (
        Wire::connect(address),
        MetadataRequest::default().with_topics(None),
    );
    let found = wait_for(name, || {
        let mut topics = wire.call(12, &request).topics.into_iter();
        topics.find(|it| it.name == Some(topic_name(name)))
    });
    Topic {
        name: name.to_owned(),
        id: found.topic_id,
    }
}
