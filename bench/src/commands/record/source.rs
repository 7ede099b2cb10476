//! Finds the topics of a recording, the offsets of its period, and the groups that read them.

use std::ops::Range;

use anyhow::{Context, Result, ensure};
use ringlog_client::client::{Admin, OffsetSpec, TopicView};
use ringlog_io::Reactor;
use ringlog_protocol::types::{Offset, Timestamp};

use super::reader::INTERRUPTED;
use crate::base::interrupt::Interrupt;
use crate::shape::format::{PARTITION_COUNT_MAX, TOPIC_COUNT_MAX};
use crate::shape::model::Topic;

/// Each group costs two requests.
const GROUP_COUNT_MAX: usize = 10_000;

/// A topic to record.
pub(super) struct Source {
    pub(super) name: String,
    replication_factor: u16,
    /// The offsets of the period, by partition.
    pub(super) ranges: Vec<Range<Offset>>,
    pub(super) log_ends: LogEnds,
    /// Whether a partition's log starts within the period, after records were deleted.
    is_truncated: bool,
    group_count: Option<usize>,
}

/// The high watermarks of a topic at one time.
pub(super) struct LogEnds {
    /// By partition.
    pub(super) offsets: Vec<Offset>,
    /// From the start of the lookup to its end, on this machine's clock.
    pub(super) at: Range<Timestamp>,
}

impl LogEnds {
    pub(super) async fn find(
        admin: &Admin,
        reactor: &Reactor,
        topic: &str,
        partition_count: usize,
    ) -> Result<LogEnds> {
        let specs = Vec::from_iter((0..partition_count as i32).map(|it| (it, OffsetSpec::Latest)));
        let began = reactor.wall_clock();
        let offsets = admin.list_offsets(topic, &specs).await?;
        Ok(LogEnds {
            offsets: offsets.into_iter().map(|it| it.unwrap_or(0)).collect(),
            at: began..reactor.wall_clock(),
        })
    }
}

/// Describes the topics with these names, or all except the internal ones if there is no name.
pub(super) async fn topics(admin: &Admin, names: &[String]) -> Result<Vec<TopicView>> {
    let mut names = Vec::from_iter(names.iter().map(|it| it.trim()));
    names.sort_unstable();
    names.dedup();
    let wanted = (!names.is_empty()).then_some(&names[..]);
    let described = admin.describe_topics(wanted).await;
    let mut views = described.context("cannot describe the topics")?;
    views.retain(|it| wanted.is_some() || !it.is_internal);
    ensure!(
        !views.is_empty(),
        "the cluster has no topic that this user may describe"
    );
    for view in &views {
        let (name, error) = (&view.name, view.error);
        ensure!(
            !view.partitions.is_empty(),
            "cannot record topic `{name}`: {error}"
        );
    }
    let partition_count = views.iter().map(|it| it.partitions.len()).sum();
    for (things, count, max) in [
        ("topics", views.len(), TOPIC_COUNT_MAX),
        ("partitions", partition_count, PARTITION_COUNT_MAX),
    ] {
        ensure!(
            count <= max,
            "a shape holds at most {max} {things}, but there are {count}; name fewer with --topic"
        );
    }
    Ok(views)
}

impl Source {
    /// Looks up the offsets of a period. One that `ends_now` includes the newest records, whatever
    /// their timestamps are.
    pub(super) async fn find(
        admin: &Admin,
        reactor: &Reactor,
        view: &TopicView,
        period: &Range<Timestamp>,
        ends_now: bool,
    ) -> Result<Source> {
        let offsets = async |spec| {
            let specs = Vec::from_iter(view.partitions.iter().map(|it| (it.partition, spec)));
            admin.list_offsets(&view.name, &specs).await
        };
        let log_ends = LogEnds::find(admin, reactor, &view.name, view.partitions.len()).await?;
        let starts = offsets(OffsetSpec::Timestamp(period.start)).await?;
        let log_starts = offsets(OffsetSpec::Earliest).await?;
        let ends = if ends_now {
            vec![None; view.partitions.len()]
        } else {
            offsets(OffsetSpec::Timestamp(period.end)).await?
        };
        let range = |index: usize| {
            let end = ends[index].unwrap_or(log_ends.offsets[index]);
            starts[index].map_or(end, |start| start.min(end))..end
        };
        let mut firsts = starts.iter().zip(&log_starts);
        Ok(Source {
            name: view.name.to_string(),
            replication_factor: view.partitions[0].replicas.len() as u16,
            ranges: (0..view.partitions.len()).map(range).collect(),
            is_truncated: firsts.any(|(start, log_start)| start == log_start && *start > Some(0)),
            log_ends,
            group_count: None,
        })
    }

    /// Returns the topic of a shape, without its flows.
    pub(super) fn topic(&self, has_name: bool) -> Topic {
        Topic {
            name: has_name.then(|| self.name.clone()),
            partitions: self.ranges.len(),
            replication_factor: self.replication_factor,
            groups: self.group_count,
            flows: Vec::new(),
        }
    }
}

pub(super) fn retention_warning(sources: &[Source]) -> Option<String> {
    let truncated = sources.iter().filter(|it| it.is_truncated);
    let names = Vec::from_iter(truncated.map(|it| &*it.name)).join(", ");
    (!names.is_empty()).then(|| format!("retention may have deleted part of the period in {names}"))
}

/// Counts for each topic the groups that have committed an offset after the start of the period.
pub(super) async fn count_groups(
    admin: &Admin,
    sources: &mut [Source],
    interrupt: &Interrupt,
) -> Result<()> {
    let mut groups = admin.list_groups().await?;
    // Share groups and Connect's workers have no committed offsets.
    groups.retain(|it| !matches!(it.protocol_type.as_deref(), Some("share" | "connect")));
    ensure!(
        groups.len() <= GROUP_COUNT_MAX,
        "the cluster has over {GROUP_COUNT_MAX}"
    );
    let mut counts = vec![0; sources.len()];
    for group in groups {
        ensure!(!interrupt.is_set(), INTERRUPTED);
        let offsets = admin.group_offsets(&group.group_id).await?;
        for (source, count) in sources.iter().zip(&mut counts) {
            let mut own = offsets.iter().filter(|it| *it.0.topic == *source.name);
            let has_read = own.any(|(key, committed)| {
                let range = source.ranges.get(key.partition as usize);
                range.is_some_and(|it| committed.offset > it.start)
            });
            *count += usize::from(has_read);
        }
    }
    for (source, count) in sources.iter_mut().zip(counts) {
        source.group_count = Some(count);
    }
    Ok(())
}
