//! Reads the share group's dead-letter topic after the faults, and compares it with the deliveries.

use std::rc::Rc;

use ringlog_protocol::batch::{
    BatchIter, CrcCheck, DECOMPRESSED_SIZE_MAX, Decompressor, Record, RecordIter,
};
use ringlog_protocol::messages::FetchRequest;
use ringlog_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use ringlog_protocol::types::Offset;

use super::event::Event;
use super::history::{RecordId, Verdict};
use super::link::{Link, Target};
use super::plan::{DEAD_LETTER_TOPIC, Policy};
use super::reader::identify;
use super::world::{Partition, World};
use crate::Invariant;
use crate::wire::topic_name;

const PARTITION: Partition = (DEAD_LETTER_TOPIC, 0);

#[derive(Default)]
pub(super) struct DeadLetters {
    next_offset: Offset,
}

impl DeadLetters {
    /// Checks the new dead letters. Returns one that is still missing.
    pub(super) async fn inspect(&mut self, link: &mut Link) -> Result<(), String> {
        let world = Rc::clone(&link.world);
        if world.plan.dead_letter_topic.is_none() || world.may_lose(PARTITION) {
            return Ok(());
        }
        while self
            .read(link)
            .await
            .ok_or("the dead-letter topic cannot be read")?
        {}
        // Retention and compaction can remove a record before its last delivery ends.
        let is_checked = |it| world.policy(it) == Policy::Keep && !world.may_lose_deliveries(it);
        let deliveries = world.deliveries.borrow();
        let missing = deliveries.without_dead_letter().find(|it| is_checked(it.0));
        missing.map_or(Ok(()), |it| Err(format!("{it:?} has no dead letter")))
    }

    /// Fetches once, and returns whether records arrived.
    async fn read(&mut self, link: &mut Link) -> Option<bool> {
        let partition = FetchPartition::default()
            .with_fetch_offset(self.next_offset)
            .with_partition_max_bytes(64 << 10);
        let topic = FetchTopic::default()
            .with_topic(topic_name(DEAD_LETTER_TOPIC))
            .with_partitions(vec![partition]);
        let (request, target) = (
            FetchRequest::default().with_topics(vec![topic]),
            Target::Leader(PARTITION),
        );
        let node = link.route(target).await?;
        let response = link.call(node, 12, &request).await?;
        let data = response.responses.first()?.partitions.first()?;
        link.result::<FetchRequest>(target, data.error_code, &[])
            .ok()?;
        let (before, mut decompressor) = (self.next_offset, Decompressor::new());
        for batch in BatchIter::new(data.records.as_deref()?, CrcCheck::Verify) {
            let records = decompressor.records(&batch, DECOMPRESSED_SIZE_MAX).ok()?;
            for letter in RecordIter::new(batch.header(), &records) {
                if let Err(violation) = check(&link.world, &letter.ok()?) {
                    link.world.fail(violation);
                }
            }
            self.next_offset = batch.next_offset();
        }
        Some(self.next_offset > before)
    }
}

fn header<'a>(letter: &Record<'a>, name: &str) -> Option<&'a str> {
    let (key, mut headers) = (format!("__dlq.errors.{name}"), letter.headers);
    str::from_utf8(headers.find(|it| it.key == key.as_bytes())?.value?).ok()
}

fn source(world: &World, letter: &Record<'_>) -> Option<(Partition, Offset)> {
    let topic = world.plan.topic(header(letter, "topic")?)?.name;
    let index = header(letter, "partition")?.parse().ok()?;
    Some(((topic, index), header(letter, "offset")?.parse().ok()?))
}

fn check(world: &World, letter: &Record<'_>) -> Verdict {
    let lacks =
        |part| Invariant::Sent.broken(format!("dead letter {} lacks its {part}", letter.offset));
    let record = source(world, letter).ok_or_else(|| lacks("context"))?;
    if world.may_lose_deliveries(record.0) {
        return Ok(());
    }
    match (letter.value, header(letter, "omitted")) {
        (Some(_), _) => world.count(Event::DeadLetterCopy),
        (None, Some("value too large")) => world.count(Event::DeadLetterOmission),
        (None, None) if world.policy(record.0) == Policy::Keep => return Err(lacks("value")),
        (None, _) => {}
    }
    let copied = letter.value.map(|it| identify(it).unwrap_or(RecordId::MAX));
    world.deliveries.borrow_mut().dead_lettered(record, copied)
}
