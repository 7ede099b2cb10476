//! Loads on topics that retention bounds, and the fill that precedes a steady state.
//!
//! Such a load may write more than the disk holds, so its limit is on the data that remains.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Formatter};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ringlog_client::client::{Client, ClientRole};
use ringlog_io::{Reactor, Shards};
use ringlog_node_cli::units::binary_size;

use crate::clients::{self, bounds};
use crate::environment::host;
use crate::environment::workspace::free_bytes;
use crate::load::producer::ProducePlan;
use crate::options::ProduceArgs;

/// For brokers that `bench` starts. With the default of five minutes, the disk would fill first.
pub(crate) const CHECK_SETTING: &str = "log.retention.check.interval.ms=3000";
pub(crate) const FILL_TIME_MAX: Duration = Duration::from_secs(3600);
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
const DELETE_DELAY_MS: u64 = 1000;
const SEGMENTS_PER_PARTITION: u64 = 4;
const SEGMENT_MIB_MAX: u64 = 1024;
/// A load ends when only one in this many of the bytes that were free is left.
const RESERVE_SHARE: u64 = 10;
/// A small disk keeps this much, or half, so that the broker's own reserve is not reached first.
const RESERVE_SIZE_MIN: u64 = 1 << 30;

/// Returns the bytes that `--steady` writes before the warm-up.
pub(crate) fn fill_size(args: &ProduceArgs) -> Result<Option<u64>> {
    let unknown = "cannot read vm.dirty_ratio; specify --steady BYTES";
    args.steady
        .map(|size| size.or_else(host::dirty_bytes_max).context(unknown))
        .transpose()
}

/// Returns the topic settings with which the partitions together retain `size` bytes.
pub(crate) fn steady_settings(size: u64, partition_count: usize) -> [(&'static str, u64); 3] {
    let retained = size.div_ceil(partition_count as u64);
    let segment_mib = ((retained / SEGMENTS_PER_PARTITION) >> 20).clamp(1, SEGMENT_MIB_MAX);
    [
        ("retention.bytes", retained),
        ("segment.bytes", segment_mib << 20),
        ("file.delete.delay.ms", DELETE_DELAY_MS),
    ]
}

/// Returns the total of `retention.bytes`, if the settings have it.
pub(crate) fn retained_size(
    settings: &BTreeMap<String, String>,
    partition_count: usize,
) -> Option<u64> {
    let each: u64 = settings.get("retention.bytes")?.parse().ok()?;
    Some(each.saturating_mul(partition_count as u64))
}

/// Returns a warning if a broker on this machine need not write the retained data.
pub(crate) fn cache_warning(retained_size: u64) -> Option<String> {
    let dirty_size = host::dirty_bytes_max().filter(|it| *it > retained_size)?;
    let [retained, dirty] = [retained_size, dirty_size].map(binary_size);
    Some(format!(
        "retention keeps {retained} and the page cache may hold {dirty} dirty, so records that are \
         not flushed can expire unwritten"
    ))
}

/// What was written before the warm-up of a steady run.
#[derive(Clone, Copy, Debug, PartialEq, serde::Serialize)]
pub(crate) struct Fill {
    pub(crate) fill_s: f64,
    fill_bytes: u64,
}

impl Display for Fill {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let (size, seconds) = (binary_size(self.fill_bytes), self.fill_s);
        write!(f, "at the retention limit after {size} in {seconds:.1} s")
    }
}

/// What ends a load whose data retention does not delete fast enough.
#[derive(Clone, Debug)]
pub(crate) enum SpaceLimit {
    /// The free space of this directory.
    Disk(PathBuf),
    /// The bytes of values that the topics may hold.
    Retained(u64),
}

#[derive(Default)]
pub(crate) struct Outcome {
    pub(crate) fill: Option<Fill>,
    pub(crate) ended_by: Option<String>,
}

/// A thread that ends the fill, and stops the load at its [`SpaceLimit`].
pub(crate) struct RetentionWatch(Shards<Result<Outcome>>);

impl RetentionWatch {
    /// Call it before the load starts. With `fill_size`, the warm-up is postponed until that much
    /// is written and retention has deleted from every partition in use.
    pub(crate) fn start(
        plan: &Arc<ProducePlan>,
        fill_size: Option<u64>,
        limit: SpaceLimit,
    ) -> Result<RetentionWatch> {
        if fill_size.is_some() {
            plan.state.begin_fill();
        }
        let plan = Arc::clone(plan);
        let thread = clients::start(1, move |reactor| {
            let (plan, limit) = (Arc::clone(&plan), limit.clone());
            async move {
                let outcome = watch(&reactor, &plan, fill_size, &limit).await;
                plan.state.stop();
                outcome
            }
        });
        thread.map(RetentionWatch)
    }

    pub(crate) fn join(self) -> Result<Outcome> {
        self.0
            .join()
            .pop()
            .context("the retention watch returned no result")??
    }
}

async fn watch(
    reactor: &Reactor,
    plan: &ProducePlan,
    mut fill_size: Option<u64>,
    limit: &SpaceLimit,
) -> Result<Outcome> {
    let client = clients::connect(reactor, &plan.properties, ClientRole::Admin).await?;
    let (state, deadline) = (&plan.state, reactor.now() + FILL_TIME_MAX);
    let (mut outcome, mut reserve, mut deleted_size) = (Outcome::default(), None, 0);
    while !state.is_released() && !state.must_stop() && outcome.ended_by.is_none() {
        let written = state.bytes();
        if fill_size.is_some_and(|it| written >= it) && deleted(&client, plan).await?.is_everywhere
        {
            fill_size = None;
            outcome.fill = Some(Fill {
                fill_s: state.end_fill().as_secs_f64(),
                fill_bytes: state.bytes(),
            });
        }
        outcome.ended_by = match limit {
            _ if fill_size.is_some() && reactor.now() > deadline => {
                Some(format!("the limit of {FILL_TIME_MAX:?}"))
            }
            SpaceLimit::Disk(path) => {
                let free = free_bytes(path)?;
                let size = (free / RESERVE_SHARE).max(RESERVE_SIZE_MIN.min(free / 2));
                let is_full = free <= *reserve.get_or_insert(size);
                is_full.then(|| "a nearly full disk".to_owned())
            }
            SpaceLimit::Retained(size) if written.saturating_sub(deleted_size) > *size => {
                deleted_size = deleted(&client, plan).await?.size;
                let is_full = written.saturating_sub(deleted_size) > *size;
                is_full.then(|| {
                    format!(
                        "{} of retained records (see --max-bytes)",
                        binary_size(*size)
                    )
                })
            }
            SpaceLimit::Retained(_) => None,
        };
        if outcome.ended_by.is_none() {
            reactor.sleep(CHECK_INTERVAL).await;
        }
    }
    ensure!(
        fill_size.is_none(),
        "--steady: {} ended the run after {}, before its steady state; check the topic's retention \
         and the broker's log.retention.check.interval.ms",
        outcome
            .ended_by
            .as_deref()
            .unwrap_or("--max-bytes, --records or Ctrl-C"),
        binary_size(state.bytes())
    );
    Ok(outcome)
}

struct Deleted {
    /// In bytes of values.
    size: u64,
    /// Whether every partition that has had records has lost some.
    is_everywhere: bool,
}

async fn deleted(client: &Client, plan: &ProducePlan) -> Result<Deleted> {
    let mut parts = Vec::new();
    for (index, topic) in plan.topics.iter().enumerate() {
        let indexes = Vec::from_iter(0..plan.partitions_in(index) as i32);
        parts.extend(bounds(client, topic, &indexes).await?.into_values());
    }
    let count: u64 = parts.iter().map(|it| it.position.unsigned_abs()).sum();
    Ok(Deleted {
        size: count.saturating_mul(plan.record_size as u64),
        is_everywhere: count > 0 && parts.iter().all(|it| it.position > 0 || it.end == 0),
    })
}
