//! `bench groups commits`: each connection commits for its own group, one request at a time, as a
//! consumer with synchronous commits does.

use std::ops::Range;
use std::time::Duration;

use anyhow::Result;
use clap::{Args, value_parser};
use ringlog_client::client::Connection;
use ringlog_protocol::types::Monotonic;

use super::command::Figures;
use super::requests::{Cluster, commit_request};
use crate::measurement::latency_log::LatencyLog;
use crate::options::seconds;

#[derive(Args, Clone, Debug)]
pub(super) struct CommitsArgs {
    /// Number of groups, each with its own connection
    #[arg(long, value_name = "N", default_value_t = 64)]
    #[arg(value_parser = value_parser!(u16).range(1..))]
    groups: u16,
    /// Number of partitions in each commit
    #[arg(long, value_name = "N", default_value_t = 1)]
    #[arg(value_parser = value_parser!(u16).range(1..))]
    pub(super) partitions: u16,
    /// Length of the measurement: seconds, or a duration such as 5m
    #[arg(long, value_name = "TIME", default_value_t = 5.0, value_parser = seconds)]
    seconds: f64,
    /// Length of the warm-up, which is not measured
    #[arg(long, value_name = "TIME", default_value_t = 2.0, value_parser = seconds)]
    warmup_seconds: f64,
}

pub(super) async fn run(cluster: &Cluster, args: &CommitsArgs, topic: &str) -> Result<Figures> {
    let mut committers = Vec::new();
    for index in 0..args.groups {
        let group_id = format!("ringlog-bench-commits-{index}");
        let committer = Committer {
            cluster: cluster.clone(),
            connection: cluster.open(&cluster.coordinator(&group_id).await?).await?,
            group_id,
            topic: topic.to_owned(),
            partition_count: args.partitions.into(),
        };
        committer.commit(0).await?;
        committers.push(committer);
    }
    let start = cluster.reactor.now() + Duration::from_secs_f64(args.warmup_seconds);
    let window = start..start + Duration::from_secs_f64(args.seconds);
    let spawn = |committer: Committer| cluster.reactor.spawn(committer.run(window.clone()));
    let tasks: Vec<_> = committers.into_iter().map(spawn).collect();
    let mut latencies = LatencyLog::new();
    for task in tasks {
        latencies.merge(&task.await?);
    }
    let latency = latencies.summary();
    let figures = [
        ("commits_per_s", latency.count as f64 / args.seconds),
        ("commit_p50_ms", latency.p50 / 1e3),
        ("commit_p99_ms", latency.p99 / 1e3),
    ];
    Ok(Figures(figures.into()))
}

struct Committer {
    cluster: Cluster,
    connection: Connection,
    group_id: String,
    topic: String,
    partition_count: i32,
}

impl Committer {
    async fn commit(&self, offset: i64) -> Result<()> {
        let offsets = (0..self.partition_count).map(|partition| (partition, offset));
        let request = commit_request(&self.group_id, &self.topic, offsets);
        self.cluster.commit(&self.connection, &request).await
    }

    /// Returns the latencies of the commits that were acknowledged within `window`.
    async fn run(self, window: Range<Monotonic>) -> Result<LatencyLog> {
        let mut latencies = LatencyLog::new();
        let (mut offset, mut sent) = (0, self.cluster.reactor.now());
        while sent < window.end {
            offset += 1;
            self.commit(offset).await?;
            let now = self.cluster.reactor.now();
            if window.contains(&now) {
                latencies.record(now - sent);
            }
            sent = now;
        }
        Ok(latencies)
    }
}
