//! Polls a cluster and publishes its snapshots.
//!
//! A poll sends a fixed number of batched requests to each broker. The figures of a broker that
//! fails are unknown or out of date. Only a failure to read the metadata is an outage.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures_util::future::{join, join_all, join3};
use ringlog_client::client::{
    Admin, Client, ClientError, OffsetSpec, QuorumView, Reassignment, TopicView,
};
use ringlog_protocol::messages::{DescribeLogDirsRequest, DescribeLogDirsResponse};
use ringlog_protocol::types::{NodeId, Timestamp, TopicPartition};
use ringlog_protocol::{LogDirUsage, RemoteLog};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};

use super::ages::Ages;
use super::bridge::{Bridge, Lane};
use super::error::KafkaError;
use super::groups;
use super::snapshot::{Broker, Quorum, QuorumNode, Snapshot};
use super::topics::{self, Logs};

/// The longest pause between polls during an outage.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// Bounds the calls that need the controller, which may be down while brokers respond.
const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(2);

/// A request that fails after this long has timed out.
const SLOW_FAILURE: Duration = Duration::from_secs(3);

/// The partitions that one broker leads.
type Led = Vec<TopicPartition>;

pub(super) struct Collector {
    name: String,
    bridge: Arc<Bridge>,
    publisher: watch::Sender<Arc<Snapshot>>,
    ages: Ages,
    /// When the offsets of the latest snapshot were read.
    sampled_at: Option<Instant>,
}

/// The responses of one poll.
pub(super) struct Responses {
    pub(super) topics: Vec<TopicView>,
    pub(super) logs: BTreeMap<NodeId, Logs>,
    pub(super) groups: BTreeMap<NodeId, Result<Vec<groups::Listed>, KafkaError>>,
    /// `None` if the controller did not return them.
    pub(super) reassignments: Option<BTreeMap<TopicPartition, Reassignment>>,
}

impl Collector {
    pub(super) fn new(
        name: &str,
        bridge: Arc<Bridge>,
        publisher: watch::Sender<Arc<Snapshot>>,
    ) -> Self {
        Collector {
            name: name.to_owned(),
            bridge,
            publisher,
            ages: Ages::default(),
            sampled_at: None,
        }
    }

    pub(super) async fn run(mut self, interval: Duration, poll_now: Arc<Notify>) {
        loop {
            let started = Instant::now();
            let previous = Arc::clone(&self.publisher.borrow());
            let mut interval = interval;
            let snapshot = self.poll(Arc::clone(&previous)).await;
            let snapshot = snapshot.unwrap_or_else(|error| {
                interval = interval.min(RETRY_INTERVAL);
                Snapshot {
                    error: Some(error.to_string()),
                    ..Snapshot::clone(&previous)
                }
            });
            match (&previous.error, &snapshot.error) {
                (None, Some(error)) => tracing::warn!("cluster `{}` is down: {error}", self.name),
                (Some(_), None) => tracing::info!("cluster `{}` is up again", self.name),
                _ => {}
            }
            drop(previous);
            self.publisher.send_replace(Arc::new(snapshot));
            // A slow cluster gets a pause of at least half the interval.
            let pause = interval.saturating_sub(started.elapsed()).max(interval / 2);
            _ = timeout(pause, poll_now.notified()).await;
        }
    }

    async fn poll(&mut self, previous: Arc<Snapshot>) -> Result<Snapshot, KafkaError> {
        let bridge = &*self.bridge;
        let (mut snapshot, topics) = metadata(bridge).await?;
        let nodes: Vec<NodeId> = snapshot.brokers.keys().copied().collect();
        let mut led = led_partitions(&topics);
        let polls = async {
            // Committed offsets come first, so that none is newer than its end offset.
            let groups = nodes.iter().map(|&node| groups_of(bridge, node, &previous));
            let groups = join_all(groups.collect::<Vec<_>>()).await;
            let (groups, timeouts): (Vec<_>, Vec<_>) = groups.into_iter().unzip();
            let sampled_at = Instant::now();
            let mut logs = Vec::new();
            for (&node, timeout) in nodes.iter().zip(timeouts) {
                let led = led.remove(&node).unwrap_or_default();
                logs.push(logs_of(bridge, node, led, timeout));
            }
            (groups, sampled_at, join_all(logs).await)
        };
        let ((groups, sampled_at, logs), reassignments) =
            join(polls, from_controller(bridge, &mut snapshot, &previous)).await;
        let responses = Responses {
            topics,
            logs: nodes.iter().copied().zip(logs).collect(),
            groups: nodes.iter().copied().zip(groups).collect(),
            reassignments,
        };
        let earlier = self.sampled_at.replace(sampled_at);
        let seconds = earlier.map_or(0.0, |earlier| (sampled_at - earlier).as_secs_f64());
        snapshot.taken_at = now();
        let build = move || {
            topics::build(&mut snapshot, &responses, &previous, seconds);
            groups::build(&mut snapshot, responses.groups, &previous, seconds);
            snapshot
        };
        let built = tokio::task::spawn_blocking(build).await;
        let mut snapshot = built.map_err(|error| KafkaError::Unavailable(error.to_string()))?;
        self.ages.measure(bridge, &mut snapshot).await;
        groups::summarize(&mut snapshot);
        Ok(snapshot)
    }
}

/// Returns a snapshot with only the live brokers, and all topics.
async fn metadata(bridge: &Bridge) -> Result<(Snapshot, Vec<TopicView>), KafkaError> {
    let view = bridge.describe_cluster().await?;
    let brokers = view.brokers.iter().map(|(&id, address)| Broker {
        id,
        address: address.to_string(),
        is_up: true,
        ..Broker::default()
    });
    let snapshot = Snapshot {
        cluster_id: view.cluster_id.clone(),
        brokers: brokers.map(|broker| (broker.id, broker)).collect(),
        ..Snapshot::default()
    };
    let read = |client: Client| async move { Admin::new(&client).describe_topics(None).await };
    Ok((snapshot, bridge.run(read).await?))
}

/// Adds racks, fenced brokers and the quorum, and returns the reassignments.
async fn from_controller(
    bridge: &Bridge,
    snapshot: &mut Snapshot,
    previous: &Snapshot,
) -> Option<BTreeMap<TopicPartition, Reassignment>> {
    let read = |client: Client| async move {
        let (admin, reactor) = (Admin::new(&client), client.reactor());
        let results = join3(
            reactor.timeout(CONTROLLER_TIMEOUT, admin.describe_brokers()),
            reactor.timeout(CONTROLLER_TIMEOUT, admin.describe_quorum()),
            reactor.timeout(CONTROLLER_TIMEOUT, admin.list_reassignments()),
        );
        Ok::<_, ClientError>(results.await)
    };
    let (brokers, quorum, reassignments) = bridge.run(read).await.unwrap_or_default();
    for broker in snapshot.brokers.values_mut() {
        if let Some(earlier) = previous.brokers.get(&broker.id) {
            broker.rack.clone_from(&earlier.rack);
            broker.is_degraded = earlier.is_degraded;
        }
    }
    for view in brokers.into_iter().flatten().flatten() {
        let broker = snapshot.brokers.entry(view.node_id).or_default();
        (broker.id, broker.rack) = (view.node_id, view.rack);
        broker.address = view.address.to_string();
        broker.is_up = !view.is_fenced;
        broker.is_degraded = view.is_degraded;
    }
    match quorum {
        Some(Ok(view)) => snapshot.quorum = Some(quorum_of(&view)),
        // The cluster uses ZooKeeper, or denies the request.
        Some(Err(error)) if !error.is_retriable() => {}
        _ => {
            snapshot.controller_failures = previous.controller_failures.saturating_add(1);
            let warning = "metadata quorum: it has no leader that responds".to_owned();
            snapshot.warnings.push(warning);
        }
    }
    reassignments.and_then(Result::ok)
}

fn quorum_of(view: &QuorumView) -> Quorum {
    let voters = view.voters.iter().map(|member| (member, true));
    let observers = view.observers.iter().map(|member| (member, false));
    let nodes = voters.chain(observers).map(|(member, is_voter)| {
        let end = member.log_end_offset;
        QuorumNode {
            id: member.node_id,
            is_voter,
            address: member.address.as_ref().map(ToString::to_string),
            log_end_offset: end,
            lag: end.map(|end| (view.high_watermark - end).max(0)),
            last_fetch: member.last_fetch,
        }
    });
    Quorum {
        leader: view.leader_id,
        epoch: view.leader_epoch,
        high_watermark: view.high_watermark,
        nodes: nodes.collect(),
    }
}

fn led_partitions(topics: &[TopicView]) -> BTreeMap<NodeId, Led> {
    let mut leaders: BTreeMap<NodeId, Led> = BTreeMap::new();
    for topic in topics {
        for partition in &topic.partitions {
            let Some(leader) = partition.leader else {
                continue;
            };
            let key = TopicPartition::new(Arc::clone(&topic.name), partition.partition);
            leaders.entry(leader).or_default().push(key);
        }
    }
    leaders
}

/// Also returns the error if it was slow to arrive, so that the poll waits for a broker only once.
async fn groups_of(
    bridge: &Bridge,
    node: NodeId,
    previous: &Snapshot,
) -> (Result<Vec<groups::Listed>, KafkaError>, Option<KafkaError>) {
    let started = Instant::now();
    let groups = groups::read(bridge, node, previous).await;
    let is_slow = started.elapsed() >= SLOW_FAILURE;
    let timeout = groups.as_ref().err().filter(|_| is_slow).cloned();
    (groups, timeout)
}

async fn logs_of(bridge: &Bridge, node: NodeId, led: Led, timeout: Option<KafkaError>) -> Logs {
    if let Some(error) = timeout {
        return Logs {
            starts: Err(error.clone()),
            local_starts: None,
            ends: Err(error.clone()),
            directories: Err(error),
        };
    }
    let route = (node, Lane::Collector);
    let all_directories = |_| {
        let request = DescribeLogDirsRequest::default().with_topics(None);
        request.with_unknown_tagged_fields(LogDirUsage::request_tags())
    };
    let (starts, ends, directories) = join3(
        bridge.list_offsets(route, led.clone(), OffsetSpec::EarliestIfKnown),
        bridge.list_offsets(route, led.clone(), OffsetSpec::Latest),
        bridge.request(route, i16::MAX, all_directories),
    )
    .await;
    // A broker that denies the request returns no directories, which must not look like no data.
    let directories = directories.and_then(|response| {
        KafkaError::check(response.error_code, || "DescribeLogDirs request".to_owned())?;
        Ok(response)
    });
    let tiered = directories.as_ref().map(|it| tiered_partitions(led, it));
    let mut local_starts = None;
    if let Some(tiered) = tiered.ok().filter(|it| !it.is_empty()) {
        let listed = bridge.list_offsets(route, tiered, OffsetSpec::EarliestLocal);
        local_starts = Some(listed.await);
    }
    Logs {
        starts,
        local_starts,
        ends,
        directories,
    }
}

/// Keeps the topics that a broker reports as tiered.
fn tiered_partitions(mut led: Led, response: &DescribeLogDirsResponse) -> Led {
    let mut tiered = BTreeSet::new();
    for topic in response.results.iter().flat_map(|it| &it.topics) {
        let mut tags = topic.partitions.iter().map(|it| &it.unknown_tagged_fields);
        if tags.any(|it| RemoteLog::from_tags(it).is_some()) {
            tiered.insert(topic.name.as_str());
        }
    }
    led.retain(|key| tiered.contains(&*key.topic));
    led
}

fn now() -> Timestamp {
    let elapsed = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    Timestamp::try_from(elapsed.as_millis()).unwrap_or(Timestamp::MAX)
}
