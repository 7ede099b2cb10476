//! Fetches the batches of a period at a limited rate, without a group.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ringlog_client::client::{
    Client, ClientProperties, FetchOptions, FetchedPartition, Fetcher, Isolation, OffsetReset,
    StartOffset,
};
use ringlog_protocol::batch::BatchView;
use ringlog_protocol::types::{Monotonic, Offset};

use super::source::Source;
use crate::base::interrupt::Interrupt;
use crate::base::progress::LoadBar;
use crate::shape::recorder::Recorder;

pub(super) const INTERRUPTED: &str = "interrupted; no file was written";
const INTERRUPT_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The fetcher runs ahead of the throttle by this, and by a response of this size from each broker.
const FETCH_SIZE_MAX: u64 = 1 << 20;

pub(super) struct Reading<'a> {
    pub(super) client: &'a Client,
    pub(super) properties: &'a ClientProperties,
    pub(super) bytes_per_s: u64,
    pub(super) interrupt: &'a Interrupt,
}

impl Reading<'_> {
    /// Passes every batch in the ranges of `sources` to the recorder.
    pub(super) async fn run(&self, sources: &[Source], recorder: &mut Recorder) -> Result<()> {
        let reactor = self.client.reactor();
        let fetcher = Fetcher::new(self.client, self.options()?);
        let topics = sources.iter().map(|it| (it.name.as_str(), &it.ranges[..]));
        let mut unread = assign(&fetcher, topics).await?;
        let ranges = sources.iter().flat_map(|it| &it.ranges);
        let offset_count: i64 = ranges.map(|it| it.end - it.start).sum();
        let (bar, started) = (LoadBar::start("recording"), reactor.now());
        let (mut read_size, mut read_count) = (0, 0);
        while !unread.is_empty() {
            let fetched = self.next(&fetcher).await?;
            let key = (fetched.topic.to_string(), fetched.partition);
            let Some(&topic) = unread.get(&key) else {
                continue;
            };
            let partition = fetched.partition as usize;
            let end = sources[topic].ranges[partition].end;
            for batch in fetched.batches().take_while(|it| it.base_offset < end) {
                let place = || format!("{}-{partition} at offset {}", key.0, batch.base_offset);
                recorder.add(topic, partition, &batch).with_context(place)?;
            }
            if fetched.next_offset >= end {
                fetcher.unassign(&key.0, key.1);
                unread.remove(&key);
            }
            read_size += fetched.records.len();
            read_count += fetched.next_offset.min(end) - fetched.fetch_offset;
            let allowed = Duration::from_secs_f64(read_size as f64 / self.bytes_per_s as f64);
            self.sleep_until(started + allowed).await?;
            let seconds = (reactor.now() - started).as_secs_f64().max(1e-3);
            let (size, count) = (read_size as f64, read_count as f64);
            let share = count / offset_count as f64;
            bar.set(share, size / 1e6 / seconds, count / seconds);
        }
        fetcher.close().await;
        ensure!(!self.interrupt.is_set(), INTERRUPTED);
        Ok(())
    }

    /// Fetches once from the start of each range, and passes its batches with the topic's index.
    pub(super) async fn sample(
        &self,
        topics: &[(&str, Vec<Range<Offset>>)],
        mut take: impl FnMut(usize, &BatchView<'_>),
    ) -> Result<()> {
        let fetcher = Fetcher::new(self.client, self.options()?);
        let mut unread = assign(&fetcher, topics.iter().map(|it| (it.0, &it.1[..]))).await?;
        while !unread.is_empty() {
            let fetched = self.next(&fetcher).await?;
            let pause = fetched.records.len() as f64 / self.bytes_per_s as f64;
            let resume_at = self.client.reactor().now() + Duration::from_secs_f64(pause);
            let key = (fetched.topic.to_string(), fetched.partition);
            if let Some(topic) = unread.remove(&key) {
                fetcher.unassign(&key.0, key.1);
                let end = topics[topic].1[fetched.partition as usize].end;
                let batches = fetched.batches().take_while(|it| it.base_offset < end);
                batches.for_each(|it| take(topic, &it));
            }
            self.sleep_until(resume_at).await?;
        }
        fetcher.close().await;
        Ok(())
    }

    fn options(&self) -> Result<FetchOptions> {
        let size = self.bytes_per_s.min(FETCH_SIZE_MAX);
        let mut options = self.properties.fetch_options(FetchOptions::default())?;
        options.max_bytes = options.max_bytes.min(size as i32);
        options.buffered_size_max = size as usize;
        // Aborted records loaded the broker too.
        options.isolation = Isolation::ReadUncommitted;
        options.reset = OffsetReset::Error;
        Ok(options)
    }

    async fn next(&self, fetcher: &Fetcher) -> Result<FetchedPartition> {
        let (reactor, timeout) = (self.client.reactor(), self.client.options().api_timeout);
        let deadline = reactor.now() + timeout;
        loop {
            ensure!(!self.interrupt.is_set(), INTERRUPTED);
            let next = reactor.timeout(INTERRUPT_CHECK_INTERVAL, fetcher.next());
            if let Some(fetched) = next.await {
                return fetched.context("cannot fetch the period");
            }
            ensure!(
                reactor.now() < deadline,
                "no records arrived for {timeout:?}; check that every partition has a leader"
            );
        }
    }

    pub(super) async fn sleep_until(&self, time: Monotonic) -> Result<()> {
        let reactor = self.client.reactor();
        while reactor.now() < time {
            ensure!(!self.interrupt.is_set(), INTERRUPTED);
            let left = time - reactor.now();
            reactor.sleep(left.min(INTERRUPT_CHECK_INTERVAL)).await;
        }
        Ok(())
    }
}

/// Assigns the partitions whose ranges are not empty. Returns the index of each one's topic.
async fn assign<'a>(
    fetcher: &Fetcher,
    topics: impl Iterator<Item = (&'a str, &'a [Range<Offset>])>,
) -> Result<BTreeMap<(String, i32), usize>> {
    let mut assigned = BTreeMap::new();
    for (index, (name, ranges)) in topics.enumerate() {
        for (partition, range) in (0..).zip(ranges) {
            if !range.is_empty() {
                let start = StartOffset::Offset(range.start);
                fetcher.assign(name, partition, start).await?;
                assigned.insert((name.to_owned(), partition), index);
            }
        }
    }
    Ok(assigned)
}
