//! `ringlog group describe`: a group's state, coordinator placement, members, lag and its cause.

use std::collections::BTreeMap;
use std::io::Write;
use std::time::Duration;

use anyhow::Result;
use clap::Args;
use ringlog_broker::profile::{GroupVerdict, Trend, explain_group};
use ringlog_client::client::{
    Admin, ConfigTarget, GroupDescription, GroupError, GroupMember, PartitionLag, TopicView,
};
use ringlog_io::http::Url;
use ringlog_node_cli::terminal::escapes::escape_control;
use ringlog_node_cli::terminal::output::Output;
use ringlog_node_cli::terminal::text::{Failures, or_dash, write_json, write_table};
use ringlog_protocol::coordinator_partition;
use ringlog_protocol::types::{NodeId, PartitionIndex, TopicPartition};
use ringlog_state::metadata::{GROUP_METADATA_TOPIC, owner_shard};
use serde_json::{Value, json};

use super::share::{self, Figures};
use super::total::{TotalLag, total_text};
use crate::profile::OLDER_COORDINATOR;

#[derive(Args, Clone, Debug)]
pub(super) struct DescribeArgs {
    /// IDs of the groups to describe [default: all]
    groups: Vec<String>,
    /// Metrics listeners of the brokers, separated by commas, for the figures of share groups
    /// [default: from the brokers' metrics.listener]
    #[arg(long, value_name = "URL", value_delimiter = ',')]
    metrics_url: Vec<Url>,
    /// Print one JSON object per group
    #[arg(long)]
    json: bool,
}

/// Everything that is shown about one group.
struct Report {
    group: GroupDescription,
    lags: BTreeMap<TopicPartition, PartitionLag>,
    total: TotalLag,
    /// The group's partition of `__consumer_offsets`.
    partition: Option<PartitionIndex>,
    /// The shard that owns that partition, if the coordinator is a Ringlog broker.
    core: Option<u16>,
    /// Set for a share group.
    figures: Option<Figures>,
    /// Why the group lags, or why that is not known.
    verdict: Result<GroupVerdict, String>,
}

pub(super) async fn run(admin: &Admin, args: &DescribeArgs, out: &mut Output) -> Result<()> {
    let mut ids = args.groups.clone();
    if ids.is_empty() {
        ids.extend(admin.list_groups().await?.into_iter().map(|it| it.group_id));
    }
    let mut placement = Placement {
        metrics_urls: (!args.metrics_url.is_empty()).then(|| args.metrics_url.clone()),
        ..Placement::default()
    };
    let mut failures = Failures::default();
    let mut separator = "";
    for id in &ids {
        let object = match Report::fetch(admin, id, &mut placement).await {
            Ok(report) => {
                if !args.json {
                    write!(out, "{}", std::mem::replace(&mut separator, "\n"))?;
                    report.write_text(out)?;
                }
                report.json(&mut failures)
            }
            // A listed group was deleted since, or is of an unknown type.
            Err(GroupError::NotFound(_)) if args.groups.is_empty() => continue,
            // The remaining groups would each wait for the same timeout.
            Err(GroupError::Client(error)) if error.is_retriable() => return Err(error.into()),
            Err(error) => {
                let mut object = json!({ "group": id });
                failures.record(Some(error), &mut object);
                object
            }
        };
        if args.json {
            write_json(out, &object)?;
        }
        out.flush()?;
    }
    failures.into_result()
}

/// Caches what is needed to locate coordinators. A value is `None` if the cluster withholds it.
#[derive(Default)]
struct Placement {
    offsets_topic: Option<TopicView>,
    shard_counts: BTreeMap<NodeId, Option<u16>>,
    metrics_urls: Option<Vec<Url>>,
}

impl Placement {
    async fn offsets_topic(&mut self, admin: &Admin) -> Option<&TopicView> {
        if self.offsets_topic.is_none() {
            let topic = admin
                .describe_topics(Some(&[GROUP_METADATA_TOPIC]))
                .await
                .ok()?
                .pop();
            self.offsets_topic = topic.filter(|topic| !topic.partitions.is_empty());
        }
        self.offsets_topic.as_ref()
    }

    /// Ringlog describes `shards` with the number that it runs. Other brokers have no such key.
    async fn shard_count(&mut self, admin: &Admin, node: NodeId) -> Option<u16> {
        if let Some(known) = self.shard_counts.get(&node) {
            return *known;
        }
        let broker = ConfigTarget::Broker(node);
        let entries = admin.describe_configs(&broker, Some(&["shards"])).await;
        let entry = entries.into_iter().flatten().find(|it| it.name == "shards");
        let count = entry.and_then(|entry| entry.value?.parse().ok());
        let count = count.filter(|count: &u16| *count > 0);
        self.shard_counts.insert(node, count);
        count
    }
}

impl Report {
    async fn fetch(admin: &Admin, id: &str, cache: &mut Placement) -> Result<Report, GroupError> {
        let group = share::describe_any(admin, id).await?;
        let verdict = explain_group(admin, id).await.map_err(|it| it.to_string());
        let verdict = verdict.and_then(|it| it.ok_or_else(|| OLDER_COORDINATOR.to_owned()));
        let lags = admin.group_lag(&group).await?;
        let mut figures = None;
        if group.is_share() {
            if cache.metrics_urls.is_none() {
                cache.metrics_urls = Some(share::find_metrics_urls(admin).await);
            }
            let urls = cache.metrics_urls.get_or_insert_default();
            figures = Some(Figures::read(urls, id));
        }
        let shard_count = cache.shard_count(admin, group.coordinator).await;
        let (mut partition, mut core) = (None, None);
        if let Some(topic) = cache.offsets_topic(admin).await {
            let index = coordinator_partition(id, topic.partitions.len() as i32);
            partition = Some(index);
            if let Some(count) = shard_count {
                let computed = owner_shard(topic.topic_id, index, count).0;
                let reported = admin.coordinator_shard(group.coordinator, id).await;
                core = reported.ok().map(|it| it.unwrap_or(computed));
            }
        }
        Ok(Report {
            group,
            total: TotalLag::of(lags.values()),
            lags,
            partition,
            core,
            figures,
            verdict,
        })
    }

    /// Returns the main cause of the lag in one line, unless the group keeps up.
    fn cause_text(&self) -> Option<String> {
        match &self.verdict {
            Ok(verdict) => {
                let warnings = verdict.warnings.iter().map(|it| format!("; {it}"));
                Some(verdict.main_cause()?.to_string() + &String::from_iter(warnings))
            }
            Err(reason) => {
                (self.total.records.value > Some(0)).then(|| format!("unknown: {reason}"))
            }
        }
    }

    fn owners(&self) -> BTreeMap<&TopicPartition, &str> {
        let owned = self.group.members.iter().flat_map(|member| {
            let partitions = member.assignment.iter();
            partitions.map(|key| (key, member.member_id.as_str()))
        });
        owned.collect()
    }

    fn json(&self, failures: &mut Failures) -> Value {
        let (group, owners) = (&self.group, self.owners());
        let mut coordinator = json!({
            "node": group.coordinator,
            "address": group.coordinator_address.to_string(),
            "partition": self.partition,
        });
        if let Some(core) = self.core {
            coordinator["core"] = core.into();
        }
        let partitions = self.lags.iter().map(|(key, lag)| {
            let mut object = match &self.figures {
                Some(figures) => figures.json(key, lag),
                None => json!({
                    "topic": &*key.topic,
                    "partition": key.partition,
                    "committed_offset": lag.committed_offset,
                    "end_offset": lag.end_offset,
                    "lag_records": lag.record_count(),
                    "lag_seconds": lag.age.map(seconds),
                    "member_id": owners.get(key),
                }),
            };
            failures.record(lag.error.as_ref(), &mut object);
            object
        });
        let partitions: Value = partitions.collect();
        let verdict = self.verdict.as_ref().ok();
        json!({
            "group": group.group_id,
            "state": group.state,
            "type": group.group_type,
            "protocol_type": group.protocol_type,
            "assignor": group.assignor,
            "epoch": group.epoch,
            "coordinator": coordinator,
            "lag_records": self.total.records.value,
            "is_lag_partial": self.total.records.is_partial,
            "lag_seconds": self.total.age.value.map(seconds),
            "is_age_partial": self.total.age.is_partial,
            "trend": verdict.map_or(Trend::Unknown, |it| it.trend),
            "main_cause": verdict.and_then(GroupVerdict::main_cause),
            "members": group.members.iter().map(member_json).collect::<Value>(),
            "partitions": partitions,
        })
    }

    fn write_text(&self, out: &mut impl Write) -> std::io::Result<()> {
        self.write_summary(out)?;
        if let Some(figures) = self.figures.as_ref().filter(|_| !self.lags.is_empty()) {
            writeln!(out)?;
            figures.write_table(out, &self.lags)?;
        } else if !self.lags.is_empty() {
            let owners = self.owners();
            let rows = self.lags.iter().map(|(key, lag)| {
                [
                    key.topic.to_string(),
                    key.partition.to_string(),
                    or_dash(lag.committed_offset),
                    or_dash(lag.end_offset),
                    or_dash(lag.record_count()),
                    seconds_text(lag.age),
                    or_dash(owners.get(key)),
                ]
            });
            let titles = [
                "TOPIC",
                "PARTITION",
                "COMMITTED",
                "END",
                "LAG",
                "LAG-SECONDS",
                "MEMBER",
            ];
            writeln!(out)?;
            write_table(out, titles, rows)?;
        }
        if !self.group.members.is_empty() {
            let rows = self.group.members.iter().map(|member| {
                [
                    member.member_id.clone(),
                    or_dash(member.instance_id.as_ref()),
                    member.client_id.clone(),
                    member.host.clone(),
                    assignment_text(member),
                ]
            });
            let titles = ["MEMBER", "INSTANCE", "CLIENT", "HOST", "ASSIGNMENT"];
            writeln!(out)?;
            write_table(out, titles, rows)?;
        }
        Ok(())
    }

    fn write_summary(&self, out: &mut impl Write) -> std::io::Result<()> {
        let group = &self.group;
        let state = vec![
            format!("Group: {}", group.group_id),
            format!("State: {}", group.state),
            format!("Type: {}", group.group_type),
            format!("ProtocolType: {}", or_dash(group.protocol_type.as_ref())),
            format!("Assignor: {}", or_dash(group.assignor.as_ref())),
        ];
        let (node, address) = (group.coordinator, &group.coordinator_address);
        let mut placement = vec![format!("Coordinator: {node} ({address})")];
        placement.extend(
            self.partition
                .map(|it| format!("Partition: {GROUP_METADATA_TOPIC}-{it}")),
        );
        placement.extend(self.core.map(|core| format!("Core: {core}")));
        let records = total_text(self.total.records, |it| it.to_string());
        let age = total_text(self.total.age, |it| seconds_text(Some(it)));
        let totals = vec![
            format!("Members: {}", group.members.len()),
            format!("Lag: {}", or_dash(records)),
            format!("LagSeconds: {}", or_dash(age)),
        ];
        for fields in [state, placement, totals] {
            let fields: Vec<_> = fields.iter().map(|field| escape_control(field)).collect();
            writeln!(out, "{}", fields.join("\t"))?;
        }
        if let Some(cause) = self.cause_text() {
            writeln!(out, "Cause: {}", escape_control(&cause))?;
        }
        Ok(())
    }
}

fn seconds(age: Duration) -> f64 {
    age.as_millis() as f64 / 1000.0
}

pub(super) fn seconds_text(age: Option<Duration>) -> String {
    or_dash(age.map(|age| format!("{:.1}", seconds(age))))
}

fn by_topic(partitions: &[TopicPartition]) -> BTreeMap<&str, Vec<PartitionIndex>> {
    let mut topics: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    for key in partitions {
        topics.entry(&key.topic).or_default().push(key.partition);
    }
    topics
}

fn member_json(member: &GroupMember) -> Value {
    json!({
        "member_id": member.member_id,
        "instance_id": member.instance_id,
        "client_id": member.client_id,
        "host": member.host,
        "epoch": member.epoch,
        "assignment": by_topic(&member.assignment),
        "target_assignment": member.target_assignment.as_deref().map(by_topic),
    })
}

/// Returns `events:0,1 orders:2`, followed by the target assignment while that differs.
fn assignment_text(member: &GroupMember) -> String {
    let text = |partitions: &[TopicPartition]| {
        let topics = by_topic(partitions).into_iter().map(|(topic, indexes)| {
            let indexes: Vec<_> = indexes.iter().map(i32::to_string).collect();
            format!("{topic}:{}", indexes.join(","))
        });
        let text = topics.collect::<Vec<_>>().join(" ");
        or_dash((!text.is_empty()).then_some(text))
    };
    match &member.target_assignment {
        Some(target) if *target != member.assignment => {
            format!("{} (target: {})", text(&member.assignment), text(target))
        }
        _ => text(&member.assignment),
    }
}
