//! The group list, one group, and the deletion of a group.

use std::collections::BTreeMap;

use askama::Template;
use axum::response::Response;
use axum::routing::{get, post};
use ringlog_client::client::{Admin, Total};
use ringlog_protocol::types::TopicPartition;
use serde::{Deserialize, Serialize};

use super::cause::Diagnosis;
use super::reset;
use crate::cluster::{Group, GroupPartition, Lag, Member, Snapshot};
use crate::history::{Charts, Deliveries, Metric, backlogs, deliveries};
use crate::pages::shared;
use crate::web::{Chart, Context, Error, Input, Key, Result, Routes, Table, encode, format};

/// Members that the page lists, and topics for each of them. The JSON has all.
const MEMBERS_SHOWN_MAX: usize = 200;
const TOPICS_SHOWN_MAX: usize = 10;

pub(in crate::pages) fn routes() -> Routes {
    let path = |rest: &str| format!("/clusters/{{cluster}}/consumers{rest}");
    Routes::new()
        .route(&path(""), get(list))
        .route(&path("/group"), get(show))
        .route(&path("/reset"), get(reset::preview).post(reset::apply))
        .route(&path("/delete"), post(delete))
}

/// Returns the group that the query parameter `id` names.
pub(super) fn group<'a>(cx: &Context, snapshot: &'a Snapshot) -> Result<&'a Group> {
    let group = snapshot.groups.get(cx.param("id"));
    group.ok_or_else(|| match snapshot.warnings.last() {
        Some(warning) if !snapshot.totals.has_all_groups => Error::unreachable(warning),
        _ => shared::missing(snapshot, cx.param("id")),
    })
}

#[derive(Template, Serialize)]
#[template(path = "consumers/list.html")]
struct GroupsPage<'a> {
    #[serde(skip)]
    cx: &'a Context,
    groups: Table<&'a Group>,
}

async fn list(cx: Context) -> Result<Response> {
    let snapshot = cx.cluster.snapshot();
    let groups = snapshot.groups.values().collect();
    let groups = Table::new(&cx, groups, "-lag", |it: &&Group, column| match column {
        "state" => Key::Text(&it.state),
        "members" => Key::number(it.member_count),
        "lag" => Key::number(it.lag),
        "behind" => Key::number(it.lag_seconds),
        "rate" => Key::number(it.consumed_per_second),
        _ => Key::Text(&it.id),
    });
    cx.render(&GroupsPage { cx: &cx, groups })
}

#[derive(Template, Serialize)]
#[template(path = "consumers/group.html")]
struct GroupPage<'a> {
    #[serde(skip)]
    cx: &'a Context,
    group: &'a Group,
    members: &'a [Member],
    partitions: Table<&'a GroupPartition>,
    /// Only of a share group on Ringlog brokers with metrics URLs.
    deliveries: Vec<Deliveries>,
    #[serde(skip)]
    backlogs: BTreeMap<TopicPartition, i64>,
    charts: Vec<Chart>,
    diagnosis: Diagnosis,
}

impl GroupPage<'_> {
    /// Returns a count of one share partition, if its leader reports it.
    fn count_of(&self, row: &GroupPartition, name: &str) -> Option<i64> {
        let (all, key) = (&self.deliveries, (&*row.topic, row.partition));
        let position = all.binary_search_by(|it| (it.topic.as_str(), it.partition).cmp(&key));
        let counts = all.get(position.ok()?)?;
        match name {
            "backlog" => Some(counts.backlog),
            "in_flight" => Some(counts.in_flight),
            "redelivered" => Some(counts.redelivered),
            "rejected" => Some(counts.rejected),
            "delivery_limit_reached" => Some(counts.delivery_limit_reached),
            "dead_lettered" => Some(counts.dead_lettered),
            "dead_letters_pending" => Some(counts.dead_letters_pending),
            _ => None,
        }
    }

    /// Formats the sum of a count over the share partitions.
    fn sum(&self, count_of: impl Fn(&GroupPartition) -> Option<i64>) -> String {
        let rows = self.group.partitions.iter();
        let counts = rows.map(|row| count_of(row).or(row.is_empty.then_some(0)));
        let total = Total::of(counts, i64::saturating_add);
        format::at_least(format::count(total.value), total.is_partial)
    }

    fn total(&self, name: &str) -> String {
        self.sum(|row| self.count_of(row, name))
    }

    fn has_dead_letters(&self) -> bool {
        let mut all = self.deliveries.iter();
        all.any(|it| it.dead_lettered > 0 || it.dead_letters_pending > 0)
    }

    /// Returns the unfinished records. Where no broker reports them, the lag is an upper bound.
    fn backlog(&self) -> String {
        self.sum(|row| {
            let key = TopicPartition::new(&*row.topic, row.partition);
            let stored = self.backlogs.get(&key).copied();
            self.count_of(row, "backlog").or(stored).or(row.lag)
        })
    }

    fn owner(&self, partition: &GroupPartition) -> Option<&Member> {
        self.members.get(partition.member?)
    }

    /// Returns the members to list, each with the lag of its partitions.
    fn shown_members(&self) -> Vec<(&Member, Lag)> {
        let mut owned = vec![Vec::new(); self.members.len().min(MEMBERS_SHOWN_MAX)];
        for partition in &self.group.partitions {
            if let Some(owned) = partition.member.and_then(|it| owned.get_mut(it)) {
                owned.push(partition);
            }
        }
        let lags = owned.into_iter().map(|it| Lag::of(it.into_iter()));
        self.members.iter().zip(lags).collect()
    }

    fn action(&self, name: &str) -> String {
        let id = encode(&self.group.id);
        self.cx.link(format!("/consumers/{name}?id={id}"))
    }

    /// Returns the link to the records that the group reads next.
    fn next_records(&self, partition: &GroupPartition) -> String {
        let (index, offset) = (partition.partition, partition.committed_offset.unwrap_or(0));
        let link = self.cx.messages_link(&partition.topic);
        format!("{link}&partition={index}&from=offset&offset={offset}&order=oldest")
    }
}

async fn show(cx: Context) -> Result<Response> {
    let snapshot = cx.cluster.snapshot();
    let group = group(&cx, &snapshot)?;
    let line = |key, metric| vec![(cx.t(key), metric, group.id.to_string())];
    let mut charts = Charts::new(&cx);
    charts.add("consumers.lag", line("topics.records", Metric::LAG));
    let behind = line("consumers.oldest_record", Metric::LAG_SECONDS);
    charts.add("consumers.behind", behind);
    let charts = charts.read().await;
    let mut deliveries = if group.is_share() {
        deliveries(&cx, &group.id).await
    } else {
        Vec::new()
    };
    deliveries.retain(|it| cx.cluster.rights.sees(&it.topic));
    let backlogs = if group.is_share() && deliveries.len() < group.partitions.len() {
        backlogs(&cx, &group.id).await
    } else {
        BTreeMap::new()
    };
    let rows: Vec<&GroupPartition> = group.partitions.iter().collect();
    let partitions = Table::new(&cx, rows, "topic", |it, column| match column {
        "lag" => Key::number(it.lag),
        "behind" => Key::number(it.lag_seconds),
        _ => Key::Text(&it.topic),
    });
    let diagnosis = Diagnosis::of(&cx, &group.id).await;
    cx.render(&GroupPage {
        cx: &cx,
        group,
        members: &group.members,
        partitions,
        deliveries,
        backlogs,
        charts,
        diagnosis,
    })
}

#[derive(Deserialize)]
struct Deletion {
    #[serde(default)]
    confirm: String,
}

async fn delete(cx: Context, Input(input): Input<Deletion>) -> Result<Response> {
    let id = group(&cx, &cx.cluster.snapshot())?.id.clone();
    cx.confirm(&input.confirm, &id)?;
    let deleted = id.clone();
    let delete = async move |admin: Admin| admin.delete_group(&deleted).await;
    let delete = async { Ok(cx.cluster.admin(delete).await?) };
    cx.audited("group.delete", &id, "", delete).await?;
    cx.cluster
        .refresh_until(|it| !it.groups.contains_key(&id))
        .await;
    cx.done(cx.link("/consumers"), cx.t1("ui.deleted", &id))
}
