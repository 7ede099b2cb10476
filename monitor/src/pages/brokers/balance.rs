//! Leader balance, the controller's plan, partitions that need attention, and reassignments.

use std::collections::BTreeMap;
use std::time::Duration;

use askama::Template;
use axum::Json;
use axum::response::{IntoResponse, Response};
use ringlog_client::client::{Admin, Election};
use ringlog_node_cli::names;
use ringlog_protocol::types::{NodeId, PartitionIndex, TopicPartition};
use ringlog_protocol::{BalanceView, BrokerLoadView};
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::cluster::{Broker, Move, Partition, Snapshot, Topic};
use crate::pages::{shared, version};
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
    /// Without one, the leaders, ISRs and reassignments can be out of date.
    #[serde(skip)]
    has_controller: bool,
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

    fn is_degraded(&self, load: &BrokerLoadView) -> bool {
        (self.brokers.iter()).any(|it| it.id == load.node_id && it.is_degraded)
    }

    fn shown_moves(&self) -> &[Move] {
        &self.reassignments[..self.reassignments.len().min(MOVES_SHOWN_MAX)]
    }
}

fn partitions<'a>(topics: impl Iterator<Item = &'a Topic>) -> impl Iterator<Item = Flagged<'a>> {
    topics.flat_map(|topic| {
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

fn electable<'a>(topics: impl Iterator<Item = &'a Topic>) -> Vec<TopicPartition> {
    let all = partitions(topics).filter(|it| it.partition.is_electable());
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
    let flagged = partitions(snapshot.topics.values()).filter(|it| severity(it.partition) > 0);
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
        electable: electable(snapshot.topics.values()).len(),
        balancer,
        reassignments: &snapshot.moves,
        partitions: flagged,
        topics: shared::topic_names(&snapshot),
        has_controller: snapshot.taken_at > 0
            && snapshot.error.is_none()
            && snapshot.controller_failures == 0,
    })
}

pub(super) async fn elect(cx: Context) -> Result<Response> {
    let partitions = electable(cx.cluster.current_topics(None).await?.iter());
    if partitions.is_empty() {
        return cx.unchanged(cx.link(PAGE), cx.t("cluster.none_elected"));
    }
    let detail = format!("{} partitions", partitions.len());
    let elect = async move |admin: Admin| {
        (admin.elect_leaders(Election::Preferred, Some(&partitions))).await
    };
    let elect = async { shared::all_changed(cx.cluster.admin(elect).await?.into_values()) };
    let changes = cx.audited("leaders.elect", "", &detail, elect).await?;
    let is_balanced = |it: &Snapshot| electable(it.topics.values()).is_empty();
    cx.cluster.refresh_until(is_balanced).await;
    match changes.into_iter().filter(|has_moved| *has_moved).count() {
        0 => cx.unchanged(cx.link(PAGE), cx.t("cluster.none_elected")),
        moved => cx.done(cx.link(PAGE), cx.t1("cluster.elected", moved)),
    }
}

#[derive(Deserialize)]
pub(super) struct Reassignment {
    topic: String,
    partition: PartitionIndex,
    /// Broker IDs. The first is the preferred leader. A cancellation can name those of its move.
    replicas: Option<String>,
    #[serde(default)]
    confirm: String,
}

impl Reassignment {
    fn key(&self) -> TopicPartition {
        TopicPartition::new(self.topic.as_str(), self.partition)
    }

    fn replicas(&self) -> Result<Vec<NodeId>> {
        let text = self.replicas.as_deref().unwrap_or_default();
        let ids = names::list(text).flat_map(str::split_whitespace);
        let ids: Option<Vec<NodeId>> = ids.map(|id| id.parse().ok()).collect();
        let ids = ids.filter(|ids| !ids.is_empty());
        ids.ok_or(Error::invalid("cluster.replicas_rule").at("replicas"))
    }
}

/// A partition's replicas as the cluster reports them now.
struct Placement {
    /// Without those that a reassignment is adding.
    replicas: Vec<NodeId>,
    /// Of the reassignment in progress.
    target: Option<Vec<NodeId>>,
}

async fn placement(cx: &Context, key: &TopicPartition) -> Result<Placement> {
    if !cx.cluster.rights.sees(&key.topic) {
        return Err(Error::not_found(key));
    }
    // A move that ends in between is then no longer in the metadata either.
    let list = async |admin: Admin| admin.list_reassignments().await;
    if let Some(running) = cx.cluster.admin(list).await?.get(key) {
        return Ok(Placement {
            replicas: running.original(),
            target: Some(running.target()),
        });
    }
    let topics = cx.cluster.current_topics(Some(vec![key.topic.clone()]));
    let topics = topics.await?;
    let partition = topics.first().and_then(|it| it.partition(key.partition));
    let partition = partition.ok_or_else(|| Error::not_found(key).at("partition"))?;
    Ok(Placement {
        replicas: partition.replicas.clone(),
        target: None,
    })
}

/// Returns a partition's current replicas, for the dialog that changes them.
pub(super) async fn replicas(cx: Context) -> Result<Response> {
    let key = cx.params::<Reassignment>()?.key();
    let Placement { replicas, target } = placement(&cx, &key).await?;
    let current = shared::list(&replicas);
    let message = match &target {
        Some(target) => cx.t2("cluster.moving_replicas", current, shared::list(target)),
        None => cx.t1("cluster.current_replicas", current),
    };
    let body = json!({ "message": message, "replicas": replicas, "target": target });
    Ok(Json(body).into_response())
}

/// Returns whether the controller has changed anything.
async fn alter(cx: &Context, key: &TopicPartition, to: Option<Vec<NodeId>>) -> Result<bool> {
    let (action, detail) = match &to {
        Some(replicas) => ("partition.reassign", shared::list(replicas)),
        None => ("partition.cancel_reassignment", String::new()),
    };
    let targets = BTreeMap::from([(key.clone(), to)]);
    let alter = async move |admin: Admin| admin.alter_reassignments(&targets).await;
    let alter = async { shared::all_changed(cx.cluster.admin(alter).await?.into_values()) };
    let changes = cx.audited(action, &key.to_string(), &detail, alter).await?;
    Ok(changes.contains(&true))
}

pub(super) async fn reassign(cx: Context, Input(input): Input<Reassignment>) -> Result<Response> {
    let key = input.key();
    let ids = input.replicas()?;
    let current = placement(&cx, &key).await?;
    if ids == *current.target.as_ref().unwrap_or(&current.replicas) {
        let message = cx.t2("cluster.same_replicas", &key, shared::list(&ids));
        return cx.unchanged(cx.link(PAGE), message);
    }
    // Fewer replicas lose copies of the data.
    if ids.len() < current.replicas.len() && input.confirm != input.topic {
        let error = Error::invalid("cluster.confirm_fewer").with(&input.topic);
        return Err(error.at("confirm"));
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
    let key = input.key();
    let is_cancelled = match placement(&cx, &key).await?.target {
        Some(target) if input.replicas.is_some() && input.replicas()? != target => {
            return Err(version::stale_form());
        }
        Some(_) => alter(&cx, &key, None).await?,
        None => false,
    };
    let is_it = |it: &Move| it.topic == key.topic && it.partition == key.partition;
    let has_ended = |snapshot: &Snapshot| !snapshot.moves.iter().any(is_it);
    cx.cluster.refresh_until(has_ended).await;
    if is_cancelled {
        cx.done(cx.link(PAGE), cx.t1("cluster.cancelled", &key))
    } else {
        cx.unchanged(cx.link(PAGE), cx.t1("cluster.not_cancelled", &key))
    }
}
