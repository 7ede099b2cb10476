//! `bench groups members`: the broker memory that classic groups take. Each member has its own
//! connection, is assigned one partition and commits an offset for it.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use bytes::{BufMut, Bytes};
use clap::{Args, value_parser};
use ringlog_client::client::Connection;
use ringlog_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use ringlog_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use ringlog_protocol::messages::{
    HeartbeatRequest, JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, SyncGroupRequest,
};
use ringlog_protocol::types::KafkaErrorCode;
use ringlog_protocol::{Api, StrBytes};

use super::command::Figures;
use super::requests::{Cluster, commit_request, is_served, text};

/// The defaults of Kafka's consumer.
const SESSION_TIMEOUT_MS: i32 = 45_000;
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(3);

#[derive(Args, Clone, Debug)]
pub(super) struct MembersArgs {
    /// Number of groups
    #[arg(long, value_name = "N", default_value_t = 1000)]
    groups: u16,
    /// Number of members of each group
    #[arg(long, value_name = "N", default_value_t = 3)]
    #[arg(value_parser = value_parser!(u16).range(1..))]
    pub(super) members: u16,
    /// Process ID of the broker, which must run on this machine
    #[arg(long, value_name = "PID")]
    broker_pid: u32,
}

/// What the members share with the task that measures.
struct Progress {
    /// Each member's generation, once it has its assignment and has committed; in group order.
    generations: Vec<Cell<Option<i32>>>,
    is_over: Cell<bool>,
}

pub(super) async fn run(cluster: &Cluster, args: &MembersArgs, topic: &str) -> Result<Figures> {
    let before = resident_mb(args.broker_pid)?;
    let group_size = usize::from(args.members);
    let progress = Rc::new(Progress {
        generations: vec![Cell::new(None); usize::from(args.groups) * group_size],
        is_over: Cell::new(false),
    });
    // One connection at a time, because a burst overflows Kafka's listen backlog.
    let mut members = Vec::new();
    for index in 0..progress.generations.len() {
        cluster.check_interrupt()?;
        let group_id = format!("{topic}-{}", index / group_size);
        members.push(Member {
            cluster: cluster.clone(),
            connection: cluster.open(&cluster.coordinator(&group_id).await?).await?,
            group_id: text(&group_id),
            member_id: StrBytes::default(),
            topic: topic.to_owned(),
            index,
        });
    }
    let spawn = |member: Member| cluster.reactor.spawn(member.run(Rc::clone(&progress)));
    let mut tasks: Vec<_> = members.into_iter().map(spawn).collect();
    let stable = cluster.until("the groups to become stable", async || {
        if let Some(index) = tasks.iter().position(|task| task.is_finished()) {
            tasks.swap_remove(index).await?;
        }
        let mut groups = progress.generations.chunks(group_size);
        let is_stable = |group: &[Cell<Option<i32>>]| {
            group[0].get().is_some() && group.iter().all(|member| *member == group[0])
        };
        Ok(groups.all(is_stable).then_some(()))
    });
    stable.await?;
    let after = resident_mb(args.broker_pid)?;
    progress.is_over.set(true);
    for task in tasks {
        task.await?;
    }
    let figures = [
        ("members", progress.generations.len() as f64),
        ("resident_before_mb", before),
        ("resident_extra_mb", after - before),
    ];
    Ok(Figures(figures.into()))
}

pub(crate) fn resident_mb(pid: u32) -> Result<f64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))
        .with_context(|| format!("--broker-pid {pid}: no such process"))?;
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kibibytes = line.and_then(|line| line.split_whitespace().next()?.parse::<f64>().ok());
    Ok(kibibytes.with_context(|| format!("process {pid} has no resident size"))? * 1024.0 / 1e6)
}

struct Member {
    cluster: Cluster,
    connection: Connection,
    group_id: StrBytes,
    member_id: StrBytes,
    topic: String,
    index: usize,
}

impl Member {
    async fn run(mut self, progress: Rc<Progress>) -> Result<()> {
        let generation = &progress.generations[self.index];
        while !progress.is_over.get() {
            let Some(current) = generation.get() else {
                generation.set(self.rebalance().await?);
                continue;
            };
            self.cluster.reactor.sleep(HEARTBEAT_INTERVAL).await;
            if !self.heartbeat(current).await? {
                generation.set(None);
            }
        }
        let request = LeaveGroupRequest::default()
            .with_group_id(self.group_id.into())
            .with_member_id(self.member_id);
        let version = self.connection.version(Api::LeaveGroup, 2)?;
        let left = self.connection.call(version, &request).await?;
        is_served(Api::LeaveGroup, left.error_code).map(drop)
    }

    /// Joins, synchronizes and commits. Returns the generation, or `None` to try again.
    async fn rebalance(&mut self) -> Result<Option<i32>> {
        let joined = self.join().await?;
        self.member_id = joined.member_id.clone();
        if joined.error_code == KafkaErrorCode::MEMBER_ID_REQUIRED.code()
            || !succeeded(Api::JoinGroup, joined.error_code)?
        {
            return Ok(None);
        }
        let assignments = (0..).zip(&joined.members).map(|(partition, member)| {
            SyncGroupRequestAssignment::default()
                .with_member_id(member.member_id.clone())
                .with_assignment(consumer_message(&self.topic, Some(partition)))
        });
        let request = SyncGroupRequest::default()
            .with_group_id(self.group_id.clone().into())
            .with_generation_id(joined.generation_id)
            .with_member_id(self.member_id.clone())
            .with_assignments(assignments.collect());
        let version = self.connection.version(Api::SyncGroup, 4)?;
        let synced = self.connection.call(version, &request).await?;
        if !succeeded(Api::SyncGroup, synced.error_code)? {
            return Ok(None);
        }
        // The partition stands before the null user data, at the end.
        let Some(&[a, b, c, d, ..]) = synced.assignment.last_chunk::<8>() else {
            bail!("the broker returned a truncated assignment");
        };
        let offsets = std::iter::once((i32::from_be_bytes([a, b, c, d]), 1));
        let request = commit_request(&self.group_id, &self.topic, offsets)
            .with_generation_id_or_member_epoch(joined.generation_id)
            .with_member_id(self.member_id.clone());
        self.cluster.commit(&self.connection, &request).await?;
        Ok(Some(joined.generation_id))
    }

    async fn join(&self) -> Result<JoinGroupResponse> {
        let protocol = JoinGroupRequestProtocol::default()
            .with_name(text("range"))
            .with_metadata(consumer_message(&self.topic, None));
        let request = JoinGroupRequest::default()
            .with_group_id(self.group_id.clone().into())
            .with_member_id(self.member_id.clone())
            .with_session_timeout_ms(SESSION_TIMEOUT_MS)
            .with_rebalance_timeout_ms(SESSION_TIMEOUT_MS)
            .with_protocol_type(text("consumer"))
            .with_protocols(vec![protocol]);
        let version = self.connection.version(Api::JoinGroup, 7)?;
        let joined = self.cluster.until("the coordinator to load", async || {
            let joined = self.connection.call(version, &request).await?;
            let is_loading = matches!(is_served(Api::JoinGroup, joined.error_code), Ok(false));
            Ok((!is_loading).then_some(joined))
        });
        joined.await
    }

    /// Returns false if the member must rejoin.
    async fn heartbeat(&self, generation: i32) -> Result<bool> {
        let request = HeartbeatRequest::default()
            .with_group_id(self.group_id.clone().into())
            .with_generation_id(generation)
            .with_member_id(self.member_id.clone());
        let version = self.connection.version(Api::Heartbeat, 4)?;
        let response = self.connection.call(version, &request).await?;
        succeeded(Api::Heartbeat, response.error_code)
    }
}

fn succeeded(api: Api, error_code: i16) -> Result<bool> {
    Ok(error_code != KafkaErrorCode::REBALANCE_IN_PROGRESS.code() && is_served(api, error_code)?)
}

/// Encodes version 0 of the consumer protocol: a subscription to `topic`, or with `partition` an
/// assignment.
fn consumer_message(topic: &str, partition: Option<i32>) -> Bytes {
    let mut out = Vec::new();
    out.put_i16(0);
    out.put_i32(1);
    out.put_i16(topic.len() as i16);
    out.put_slice(topic.as_bytes());
    if let Some(partition) = partition {
        out.put_i32(1);
        out.put_i32(partition);
    }
    out.put_i32(-1);
    out.into()
}
