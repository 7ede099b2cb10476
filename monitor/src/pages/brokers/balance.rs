//! Leader balance, the controller's plan, partitions that need attention, and reassignments.

use std::collections::BTreeMap;
use std::time::Duration;

use askama::Template;
use axum::response::Response;
use ringlog_client::client::{Admin, ClientError, Election, PartitionChanges};
use ringlog_protocol::BalanceView;
use ringlog_protocol::types::{NodeId, PartitionIndex, TopicPartition};
use serde::{Deserialize, Serialize};

use crate::cluster::{Broker, Move, Partition, Snapshot};
use crate::pages::shared;
use crate::web::{Context, Error, Input, Key, Result, Table, format};

/// Reassignments that the page lists. The JSON has all.
const MOVES_SHOWN_MAX: usize = 100;

/// The page goes without the plan if the cluster has no active controller.
const PLAN_TIME_MAX: Duration = Duration::from_secs(2);

const PAGE: &str = "/brokers/balance";

#[derive(Template, Serialize)]
#[template(path = "brokers/balance.html")]
struct BalancePage<'a> {
    #[serde(skip)]
    cx: &'a Context,
    brokers: Vec<&'a Broker>,
    /// Partitions whose leadership a preferred election would move.
    electable: usize,
    /// Only a Ringlog cluster has one.
    balancer: Option<BalanceView>,
    reassignments: &'a [Move],
    /// Those that are offline, under-replicated or not led by the preferred replica.
    partitions: Table<Flagged<'a>>,
    #[serde(skip)]
    topics: Vec<&'a str>,
}

#[derive(Serialize)]
struct Flagged<'a> {
    topic: &'a str,
    #[serde(flatten)]
    partition: &'a Partition,
}

impl BalancePage<'_> {
    fn leaders_max(&self) -> usize {
        self.brokers.iter().map(|it| it.leaders).fold(1, usize::max)
    }

    fn replicas_max(&self) -> usize {
        let counts = self.brokers.iter().map(|it| it.replicas);
        counts.fold(1, usize::max)
    }

    fn shown_moves(&self) -> &[Move] {
        &self.reassignments[..self.reassignments.len().min(MOVES_SHOWN_MAX)]
    }
}

fn partitions(snapshot: &Snapshot) -> impl Iterator<Item = Flagged<'_>> {
    snapshot.topics.values().flat_map(|topic| {
        let (topic, partitions) = (&*topic.name, topic.partitions.iter());
        partitions.map(move |partition| Flagged { topic, partition })
    })
}

fn severity(partition: &Partition) -> usize {
    match partition.leader {
        None => 3,
        Some(_) if partition.is_under_replicated() => 2,
        Some(_) => usize::from(partition.is_electable()),
    }
}

fn electable(snapshot: &Snapshot) -> Vec<TopicPartition> {
    let all = partitions(snapshot).filter(|it| it.partition.is_electable());
    let keys = all.map(|it| TopicPartition::new(it.topic, it.partition.index));
    keys.collect()
}

async fn plan(cx: &Context) -> Option<BalanceView> {
    let asked = cx
        .cluster
        .admin(async |admin: Admin| admin.describe_balance().await);
    let mut plan = tokio::time::timeout(PLAN_TIME_MAX, asked)
        .await
        .ok()?
        .ok()??;
    plan.moves.retain(|it| cx.cluster.rights.sees(&it.topic));
    cx.cluster.is_visible().then_some(plan)
}

pub(super) async fn show(cx: Context) -> Result<Response> {
    let balancer = plan(&cx).await;
    let snapshot = cx.cluster.snapshot();
    let flagged = partitions(&snapshot).filter(|it| severity(it.partition) > 0);
    let flagged = Table::new(
        &cx,
        flagged.collect(),
        "-state",
        |it, column| match column {
            "state" => Key::number(severity(it.partition)),
            _ => Key::Text(it.topic),
        },
    );
    cx.render(&BalancePage {
        cx: &cx,
        brokers: snapshot.brokers.values().collect(),
        electable: electable(&snapshot).len(),
        balancer,
        reassignments: &snapshot.moves,
        partitions: flagged,
        topics: shared::topic_names(&snapshot),
    })
}

/// Returns the number of changes, or the first error.
fn count(changes: PartitionChanges) -> Result<usize, ClientError> {
    changes.into_values().map(|it| it.map(usize::from)).sum()
}

pub(super) async fn elect(cx: Context) -> Result<Response> {
    let partitions = electable(&cx.cluster.snapshot());
    let detail = format!("{} partitions", partitions.len());
    let elect = async move |admin: Admin| {
        let changes = admin.elect_leaders(Election::Preferred, Some(&partitions));
        count(changes.await?)
    };
    let elect = async { Ok(cx.cluster.admin(elect).await?) };
    let moved = cx.audited("leaders.elect", "", &detail, elect).await?;
    cx.cluster
        .refresh_until(|it| electable(it).is_empty())
        .await;
    cx.done(cx.link(PAGE), cx.t1("cluster.elected", moved))
}

#[derive(Deserialize)]
pub(super) struct Reassignment {
    topic: String,
    partition: PartitionIndex,
    /// Broker IDs, separated by commas or spaces. The first is the preferred leader.
    #[serde(default)]
    replicas: String,
    #[serde(default)]
    confirm: String,
}

async fn alter(cx: &Context, key: &TopicPartition, to: Option<Vec<NodeId>>) -> Result<()> {
    let (action, detail) = match &to {
        Some(replicas) => ("partition.reassign", shared::list(replicas)),
        None => ("partition.cancel_reassignment", String::new()),
    };
    let targets = BTreeMap::from([(key.clone(), to)]);
    let alter = async move |admin: Admin| count(admin.alter_reassignments(&targets).await?);
    let alter = async { Ok(cx.cluster.admin(alter).await?) };
    cx.audited(action, &key.to_string(), &detail, alter).await?;
    Ok(())
}

pub(super) async fn reassign(cx: Context, Input(input): Input<Reassignment>) -> Result<Response> {
    let ids = input.replicas.split([',', ' ']).filter(|id| !id.is_empty());
    let ids: Option<Vec<NodeId>> = ids.map(|id| id.parse().ok()).collect();
    let ids = ids.filter(|ids| !ids.is_empty());
    let ids = ids.ok_or(Error::invalid("cluster.replicas_rule"))?;
    // Fewer replicas lose copies of the data.
    let snapshot = cx.cluster.snapshot();
    let key = TopicPartition::new(input.topic.as_str(), input.partition);
    let current = snapshot.partition(&key.topic, key.partition);
    let current = current.ok_or_else(|| shared::missing(&snapshot, &key))?;
    if ids.len() < current.replicas.len() && input.confirm != input.topic {
        return Err(Error::invalid("cluster.confirm_fewer").with(&input.topic));
    }
    alter(&cx, &key, Some(ids.clone())).await?;
    let has_started = |snapshot: &Snapshot| {
        let partition = snapshot.partition(&key.topic, key.partition);
        partition.is_some_and(|it| it.replicas.starts_with(&ids))
    };
    cx.cluster.refresh_until(has_started).await;
    cx.done(cx.link(PAGE), cx.t1("cluster.reassigning", &key))
}

pub(super) async fn cancel(cx: Context, Input(input): Input<Reassignment>) -> Result<Response> {
    let key = TopicPartition::new(input.topic.as_str(), input.partition);
    alter(&cx, &key, None).await?;
    let is_it = |it: &Move| it.topic == key.topic && it.partition == key.partition;
    let has_ended = |snapshot: &Snapshot| !snapshot.moves.iter().any(is_it);
    cx.cluster.refresh_until(has_ended).await;
    cx.done(cx.link(PAGE), cx.t1("cluster.cancelled", &key))
}
