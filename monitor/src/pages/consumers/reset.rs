//! Resets a group's offsets. The preview computes them, and applying it commits exactly those.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use askama::Template;
use axum::response::Response;
use futures_util::future::try_join_all;
use ringlog_client::client::{Admin, GroupOffset, OffsetSpec};
use ringlog_protocol::types::{Offset, PartitionIndex, TopicPartition};
use serde::{Deserialize, Serialize};

use super::views::group;
use crate::cluster::{Group, Snapshot, Topic};
use crate::pages::shared;
use crate::pages::version::{check_version, version_of};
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
    /// Without it, all topics for which the group has offsets or assignments.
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
    /// The partitions without a committed offset, which a shift omits.
    uncommitted: usize,
    /// How the parameter `time` was read.
    time_ms: Option<i64>,
    /// The fields of the same names that apply this preview.
    offsets: String,
    version: String,
}

type Committed = BTreeMap<TopicPartition, GroupOffset>;

#[derive(Default)]
struct Preview {
    steps: Vec<Step>,
    uncommitted: usize,
    time_ms: Option<i64>,
    committed: Committed,
}

impl ResetPage<'_> {
    fn is_chosen(&self, topic: &str) -> bool {
        topic == self.cx.param("topic")
    }

    fn summary(&self, steps: &Table<Step>) -> String {
        let [skipped, repeated] = [self.skipped, self.repeated].map(format::count);
        let count = format::count(steps.total);
        let summary = self
            .cx
            .t3("consumers.reset_summary", count, skipped, repeated);
        let key = match self.cx.param("to") {
            _ if self.uncommitted == 0 => return summary,
            "shift" => "consumers.not_shifted",
            _ => "consumers.uncommitted",
        };
        format!("{summary} {}", self.cx.t1(key, self.uncommitted))
    }
}

impl Request {
    fn target(&self, strategy: Strategy) -> Result<Target> {
        let missing = |field| Error::invalid("consumers.target_rule").at(field);
        Ok(match strategy {
            Strategy::Earliest => Target::Offset(0),
            Strategy::Latest => Target::Offset(Offset::MAX),
            Strategy::Time => {
                let time = parse_time(self.time.as_deref().ok_or(missing("time"))?);
                Target::Time(time.ok_or(Error::invalid("ui.time_rule").at("time"))?)
            }
            Strategy::Offset => Target::Offset(self.offset.ok_or(missing("offset"))?),
            Strategy::Shift => Target::Shift(self.shift.ok_or(missing("shift"))?),
        })
    }

    /// Returns the topics to reset, with their current partitions.
    async fn topics(
        &self,
        cx: &Context,
        group: &Group,
        committed: &Committed,
    ) -> Result<Vec<Topic>> {
        if let Some(name) = &self.topic {
            shared::topic(&cx.cluster.snapshot(), name).map_err(|it| it.at("topic"))?;
            return Ok(vec![cx.cluster.current_topic(name).await?]);
        }
        let mut names = BTreeSet::from_iter(group.topics.iter().cloned());
        names.extend(committed.keys().map(|key| key.topic.clone()));
        names.retain(|name| cx.cluster.rights.sees(name));
        let names = Vec::from_iter(names);
        Ok(cx.cluster.current_topics(Some(names)).await?)
    }
}

async fn committed_offsets(cx: &Context, id: Arc<str>) -> Result<Committed> {
    let fetch = async move |admin: Admin| admin.group_offsets(&id).await;
    Ok(cx.cluster.admin(fetch).await?)
}

/// Returns the offsets that a reset of these partitions starts from.
fn starts(
    keys: impl Iterator<Item = TopicPartition>,
    committed: &Committed,
) -> Vec<Option<Offset>> {
    let keys = BTreeSet::from_iter(keys).into_iter();
    keys.map(|key| Some(committed.get(&key)?.offset)).collect()
}

/// Returns the group of the request, unless it is a share group, which has no committed offsets.
fn consumer_group<'a>(cx: &Context, snapshot: &'a Snapshot) -> Result<&'a Group> {
    let group = Some(group(cx, snapshot)?).filter(|group| !group.is_share());
    group.ok_or(Error::invalid("consumers.share_reset"))
}

pub(super) async fn preview(cx: Context) -> Result<Response> {
    let snapshot = cx.cluster.snapshot();
    let group = consumer_group(&cx, &snapshot)?;
    let preview = cx.keep_form(compute(&cx, group).await)?.flatten();
    let has_preview = preview.is_some();
    let preview = preview.unwrap_or_default();
    let steps = preview.steps;
    let changes = || steps.iter().filter_map(|step| step.change);
    let skipped = changes().fold(0, |sum: i64, it| sum.saturating_add(it.max(0)));
    let repeated = changes().fold(0, |sum: i64, it| sum.saturating_sub(it.min(0)));
    let offsets = steps.iter();
    let offsets = offsets.map(|it| format!("{}:{}:{}", it.topic, it.partition, it.new_offset));
    let offsets = offsets.collect::<Vec<_>>().join(",");
    let keys = (steps.iter()).map(|it| TopicPartition::new(it.topic.clone(), it.partition));
    let version = version_of(&starts(keys, &preview.committed));
    let steps = Table::new(&cx, steps, "topic", |step, _| Key::Text(&step.topic));
    cx.render(&ResetPage {
        cx: &cx,
        group,
        steps: has_preview.then_some(steps),
        skipped,
        repeated,
        uncommitted: preview.uncommitted,
        time_ms: preview.time_ms,
        offsets,
        version,
    })
}

/// Returns `None` if the request has no target yet.
async fn compute(cx: &Context, group: &Group) -> Result<Option<Preview>> {
    let request = cx.params::<Request>()?;
    let Some(strategy) = request.to else {
        return Ok(None);
    };
    let target = request.target(strategy)?;
    let committed = committed_offsets(cx, group.id.clone()).await?;
    let topics = request.topics(cx, group, &committed).await?;
    let mut plans = Vec::new();
    let mut uncommitted = 0;
    for topic in &topics {
        let mut partitions = Vec::from_iter(topic.partitions.iter().map(|it| it.index));
        partitions.retain(|index| request.partition.is_none_or(|only| only == *index));
        for &index in &partitions {
            let key = TopicPartition::new(topic.name.clone(), index);
            uncommitted += usize::from(!committed.contains_key(&key));
        }
        plans.push(plan(cx, topic, partitions, target, &committed));
    }
    let steps = try_join_all(plans).await?.into_iter().flatten().collect();
    Ok(Some(Preview {
        steps,
        uncommitted,
        time_ms: match target {
            Target::Time(time) => Some(time),
            _ => None,
        },
        committed,
    }))
}

async fn plan(
    cx: &Context,
    topic: &Topic,
    partitions: Vec<PartitionIndex>,
    target: Target,
    committed: &Committed,
) -> Result<Vec<Step>> {
    let reader = cx.reader(topic, false);
    let by_time = match target {
        Target::Time(time) => {
            reader
                .offsets(&partitions, OffsetSpec::Timestamp(time))
                .await?
        }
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
    /// From the preview. With it, the reset fails if the group has committed since.
    version: Option<String>,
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
    let names = BTreeSet::from_iter(offsets.keys().map(|key| key.topic.clone()));
    for name in &names {
        cx.require_change(name).await?;
    }
    let topics = cx
        .cluster
        .current_topics(Some(Vec::from_iter(names)))
        .await?;
    let topics = BTreeMap::from_iter(topics.iter().map(|it| (&*it.name, it)));
    for key in offsets.keys() {
        let topic = topics.get(&*key.topic);
        let partition = topic.and_then(|it| it.partition(key.partition));
        partition.ok_or_else(|| Error::not_found(key))?;
    }
    let committed = committed_offsets(&cx, id.clone()).await?;
    let current = starts(offsets.keys().cloned(), &committed);
    check_version(reset.version.as_deref(), &current)?;
    let (group_id, wanted) = (id.clone(), offsets.clone());
    let commit = async move |admin: Admin| admin.alter_group_offsets(&group_id, &wanted).await;
    let commit = async { shared::all_changed(cx.cluster.admin(commit).await?.into_values()) };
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
