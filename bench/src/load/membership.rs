//! Joins a consumer group, and waits for the start of the load.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Result, ensure};
use ringlog_client::client::{
    AutoOffsetReset, Client, ClientProperties, Consumer, ConsumerOptions, ListenerResult,
    RebalanceListener,
};
use ringlog_protocol::types::TopicPartition;

use super::LoadState;

/// How often a member without records checks whether the run is over.
pub(crate) const POLL_TIMEOUT: Duration = Duration::from_millis(5);

/// Pauses assigned partitions until the measurement starts.
#[derive(Clone, Default)]
struct Gate {
    is_open: Rc<Cell<bool>>,
    has_joined: Rc<Cell<bool>>,
}

impl RebalanceListener for Gate {
    async fn on_assigned(&self, consumer: &Consumer, added: &[TopicPartition]) -> ListenerResult {
        self.has_joined.set(true);
        if !self.is_open.get() {
            consumer.pause(added)?;
        }
        Ok(())
    }
}

/// Creates a member that reads from the start of each partition.
pub(crate) fn new_member(
    client: &Client,
    properties: &ClientProperties,
    group_id: &str,
) -> Result<Consumer> {
    let mut options = properties.consumer_options(ConsumerOptions::default())?;
    options.group_id = Some(group_id.to_owned());
    options.auto_offset_reset = AutoOffsetReset::Earliest;
    Ok(Consumer::new(client, options)?)
}

/// What a group reads, and its size.
pub(crate) struct Membership<'a> {
    pub(crate) topic: &'a str,
    pub(crate) partition_count: usize,
    pub(crate) member_count: usize,
    pub(crate) poll_timeout: Duration,
}

/// Waits until this member has its share of the partitions, and then for the other threads.
pub(crate) async fn join(
    client: &Client,
    state: &LoadState,
    consumer: &Consumer,
    membership: Membership<'_>,
) -> Result<()> {
    let (count, member_count) = (membership.partition_count, membership.member_count);
    let (reactor, timeout) = (client.reactor(), client.options().api_timeout);
    let gate = Gate::default();
    consumer.set_listener(gate.clone());
    consumer.subscribe(&[membership.topic])?;
    let share = count / member_count..=count.div_ceil(member_count);
    let deadline = reactor.now() + timeout;
    let mut is_ready = false;
    while !state.is_started() {
        consumer.poll(membership.poll_timeout).await?;
        if !is_ready && gate.has_joined.get() && share.contains(&consumer.assignment().len()) {
            is_ready = true;
            state.set_ready();
        }
        ensure!(
            is_ready || reactor.now() < deadline,
            "the group is not balanced after {timeout:?}; check that it has no other members"
        );
    }
    gate.is_open.set(true);
    Ok(consumer.resume(&consumer.paused())?)
}
