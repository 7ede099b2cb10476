//! Resets a group's offsets. The preview computes them, and applying it commits exactly those.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use askama::Template;
use axum::response::Response;
use futures_util::future::try_join_all;
use ringlog_client::client::{Admin, GroupError, GroupOffset};
use ringlog_protocol::types::{Offset, PartitionIndex, TopicPartition};
use serde::{Deserialize, Serialize};

use super::views::group;
use crate::cluster::{Group, Snapshot, Topic};
use crate::pages::shared;
use crate::records::parse_time;
use crate::web::{Context, Error, Input, Key, Result, Table, format};

#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Strategy {
    Earliest,
    Latest,
    Time,
    Offset,
    Shift,
}

#[derive(Deserialize)]
struct Request {
    /// Without it, the page has no preview yet.
    to: Option<Strategy>,
    /// Without it, the partitions for which the group has offsets.
    topic: Option<String>,
    partition: Option<PartitionIndex>,
    time: Option<String>,
    offset: Option<Offset>,
    shift: Option<i64>,
}

#[derive(Clone, Copy)]
enum Target {
    Offset(Offset),
    Time(i64),
    Shift(i64),
}

#[derive(Serialize)]
struct Step {
    topic: Arc<str>,
    partition: PartitionIndex,
    committed_offset: Option<Offset>,
    new_offset: Offset,
    /// Positive if records are skipped, and negative if they are read again.
    change: Option<i64>,
    new_lag: i64,
}

#[derive(Template, Serialize)]
#[template(path = "consumers/reset.html")]
struct ResetPage<'a> {
    #[serde(skip)]
    cx: &'a Context,
    group: &'a Group,
    steps: Option<Table<Step>>,
    skipped: i64,
    repeated: i64,
    /// The field of the same name that applies this preview.
    offsets: String,
}

impl ResetPage<'_> {
    fn is_chosen(&self, topic: &str) -> bool {
        topic == self.cx.param("topic")
    }
}

impl Request {
    fn target(&self, strategy: Strategy) -> Result<Target> {
        let target = match strategy {
            Strategy::Earliest => Some(Target::Offset(0)),
            Strategy::Latest => Some(Target::Offset(Offset::MAX)),
            Strategy::Time => match self.time.as_deref().map(parse_time) {
                Some(None) => return Err(Error::invalid("ui.time_rule")),
                time => time.flatten().map(Target::Time),
            },
            Strategy::Offset => self.offset.map(Target::Offset),
            Strategy::Shift => self.shift.map(Target::Shift),
        };
        target.ok_or(Error::invalid("consumers.target_rule"))
    }

    /// Returns the partitions to reset, by topic.
    fn scope<'a>(
        &self,
        snapshot: &'a Snapshot,
        group: &Group,
    ) -> Result<Vec<(&'a Topic, Vec<PartitionIndex>)>> {
        let mut scope = Vec::new();
        if let Some(name) = &self.topic {
            let topic = shared::topic(snapshot, name)?;
            scope.push((topic, topic.partitions.iter().map(|it| it.index).collect()));
        } else {
            for own in group.partitions.chunk_by(|a, b| a.topic == b.topic) {
                let indexes: Vec<_> = own.iter().map(|it| it.partition).collect();
                scope.push((shared::topic(snapshot, &own[0].topic)?, indexes));
            }
        }
        for (_, indexes) in &mut scope {
            indexes.retain(|index| self.partition.is_none_or(|only| only == *index));
        }
        Ok(scope)
    }
}

/// Returns the group of the request, unless it is a share group, which has no committed offsets.
fn consumer_group<'a>(cx: &Context, snapshot: &'a Snapshot) -> Result<&'a Group> {
    let group = Some(group(cx, snapshot)?).filter(|group| !group.is_share());
    group.ok_or(Error::invalid("consumers.share_reset"))
}

pub(super) async fn preview(cx: Context) -> Result<Response> {
    let (snapshot, request) = (cx.cluster.snapshot(), cx.params::<Request>()?);
    let group = consumer_group(&cx, &snapshot)?;
    let mut steps = Vec::new();
    if let Some(strategy) = request.to {
        let (target, id) = (request.target(strategy)?, group.id.clone());
        let fetch = async move |admin: Admin| admin.group_offsets(&id).await;
        let committed = cx.cluster.admin(fetch).await?;
        let mut plans = Vec::new();
        for (topic, partitions) in request.scope(&snapshot, group)? {
            plans.push(plan(&cx, topic, partitions, target, &committed));
        }
        steps.extend(try_join_all(plans).await?.into_iter().flatten());
    }
    let changes = || steps.iter().filter_map(|step| step.change);
    let skipped = changes().fold(0, |sum: i64, it| sum.saturating_add(it.max(0)));
    let repeated = changes().fold(0, |sum: i64, it| sum.saturating_sub(it.min(0)));
    let offsets = steps.iter();
    let offsets = offsets.map(|it| format!("{}:{}:{}", it.topic, it.partition, it.new_offset));
    let offsets = offsets.collect::<Vec<_>>().join(",");
    let steps = Table::new(&cx, steps, "topic", |step, _| Key::Text(&step.topic));
    cx.render(&ResetPage {
        cx: &cx,
        group,
        steps: request.to.map(|_| steps),
        skipped,
        repeated,
        offsets,
    })
}

async fn plan(
    cx: &Context,
    topic: &Topic,
    partitions: Vec<PartitionIndex>,
    target: Target,
    committed: &BTreeMap<TopicPartition, GroupOffset>,
) -> Result<Vec<Step>> {
    let reader = cx.reader(topic, false);
    let by_time = match target {
        Target::Time(time) => reader.offsets(&partitions, time).await?,
        _ => BTreeMap::new(),
    };
    let ranges = reader.ranges(&partitions).await?;
    let steps = ranges
        .into_iter()
        .filter_map(|(partition, Range { start, end })| {
            let key = TopicPartition::new(topic.name.clone(), partition);
            let committed_offset = committed.get(&key).map(|it| it.offset);
            let wanted = match target {
                Target::Offset(offset) => offset,
                Target::Time(_) => by_time.get(&partition).copied().unwrap_or(end),
                Target::Shift(shift) => committed_offset?.saturating_add(shift),
            };
            let new_offset = wanted.max(start).min(end);
            Some(Step {
                topic: key.topic,
                partition,
                committed_offset,
                new_offset,
                change: committed_offset.map(|committed| new_offset - committed),
                new_lag: end - new_offset,
            })
        });
    Ok(steps.collect())
}

#[derive(Deserialize)]
pub(super) struct Reset {
    /// `topic:partition:offset`, separated by commas.
    offsets: String,
    #[serde(default)]
    confirm: String,
}

fn parse_offset(entry: &str) -> Option<(TopicPartition, GroupOffset)> {
    let (topic, rest) = entry.split_once(':')?;
    let (partition, offset) = rest.split_once(':')?;
    let offset = offset.parse().ok().filter(|offset| *offset >= 0)?;
    let key = TopicPartition::new(topic, partition.parse().ok()?);
    Some((key, GroupOffset::new(offset)))
}

pub(super) async fn apply(cx: Context, Input(reset): Input<Reset>) -> Result<Response> {
    let snapshot = cx.cluster.snapshot();
    let id = consumer_group(&cx, &snapshot)?.id.clone();
    cx.confirm(&reset.confirm, &id)?;
    let offsets = reset.offsets.split(',').map(parse_offset);
    let offsets: Option<BTreeMap<_, _>> = offsets.collect();
    let offsets = offsets.ok_or(Error::invalid("consumers.offsets_rule"))?;
    for key in offsets.keys() {
        cx.require_change(&key.topic).await?;
        let partition = snapshot.partition(&key.topic, key.partition);
        partition.ok_or_else(|| shared::missing(&snapshot, key))?;
    }
    let (group_id, wanted) = (id.clone(), offsets.clone());
    let commit = async move |admin: Admin| {
        let results = admin.alter_group_offsets(&group_id, &wanted).await?;
        results.into_values().collect::<Result<(), GroupError>>()
    };
    let commit = async { Ok(cx.cluster.admin(commit).await?) };
    cx.audited("group.reset", &id, &reset.offsets, commit)
        .await?;
    let is_visible = |snapshot: &Snapshot| {
        let group = snapshot.groups.get(&id).into_iter();
        let shown = group.flat_map(|it| &it.partitions).filter(|it| {
            let wanted = offsets.get(&TopicPartition::new(it.topic.clone(), it.partition));
            wanted.is_some_and(|wanted| Some(wanted.offset) == it.committed_offset)
        });
        shown.count() == offsets.len()
    };
    cx.cluster.refresh_until(is_visible).await;
    cx.done(cx.group_link(&id), cx.t1("consumers.was_reset", &id))
}
