//! Builds a record batch for a dead-letter topic, with Kafka's context headers.

use bytes::Bytes;
use ringlog_protocol::batch::{
    BatchBuilder, BatchError, BatchOptions, BatchView, Codec, DECOMPRESSED_SIZE_MAX, Decompressor,
    Header, Record, RecordIter,
};
use ringlog_protocol::types::{Offset, PartitionIndex, Timestamp};
use ringlog_state::share_partition::DeadRange;

/// Bytes of a batch with more than one record.
const BATCH_SIZE_MAX: usize = 1 << 20;

const HEADER_PREFIX: &[u8] = b"__dlq.errors.";

/// What the dead letters of one batch have in common.
pub(super) struct Context {
    pub(super) group_id: String,
    pub(super) topic: String,
    pub(super) partition: PartitionIndex,
    pub(super) now: Timestamp,
    /// The dead-letter topic's `max.message.bytes`. The first record may exceed it.
    pub(super) size_max: usize,
    /// The dead-letter topic is compacted, so each record needs a key.
    pub(super) is_compacted: bool,
}

/// How dead letters are written. All forms but the first have a single record.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Form {
    Batch,
    Alone,
    /// With gzip, which every client can read.
    Compressed,
    WithoutValue,
    WithoutCopy,
    /// Without a copy, because the source batch is corrupt.
    Unreadable,
}

impl Form {
    /// Returns the form to try if the topic rejects this one.
    pub(super) fn smaller(self) -> Option<Form> {
        match self {
            Form::Batch => Some(Form::Alone),
            Form::Alone => Some(Form::Compressed),
            Form::Compressed => Some(Form::WithoutValue),
            Form::WithoutValue => Some(Form::WithoutCopy),
            Form::WithoutCopy | Form::Unreadable => None,
        }
    }

    /// Returns what the dead letter lacks, and why.
    pub(super) fn omission(self) -> Option<&'static str> {
        match self {
            Form::Batch | Form::Alone | Form::Compressed => None,
            Form::WithoutValue => Some("value too large"),
            Form::WithoutCopy => Some("record too large"),
            Form::Unreadable => Some("record corrupt"),
        }
    }
}

/// The records to copy. An offset below `end_offset` that they lack gets only the headers.
pub(super) struct Originals {
    pub(super) batches: Bytes,
    pub(super) end_offset: Offset,
}

struct Letters<'a> {
    context: &'a Context,
    form: Form,
    builder: BatchBuilder,
    /// The offset after that of the last dead letter.
    end_offset: Offset,
    is_full: bool,
}

/// Returns a batch with a dead letter for each offset of `ranges` below the returned offset. The
/// originals must end after the first one.
pub(super) fn build(
    context: &Context,
    ranges: &[DeadRange],
    originals: &Originals,
    form: Form,
) -> Result<(Bytes, Offset), BatchError> {
    let mut options = BatchOptions::default();
    if form == Form::Compressed {
        options.compression = Codec::Gzip.into();
    }
    let mut letters = Letters {
        context,
        form,
        builder: BatchBuilder::new(options, 0),
        end_offset: 0,
        is_full: false,
    };
    let due = ranges
        .iter()
        .flat_map(|range| range.offsets.clone().map(move |it| (it, range)));
    let mut due = due.take_while(|it| it.0 < originals.end_offset).peekable();
    let (mut rest, mut decompressor) = (&originals.batches[..], Decompressor::new());
    while form < Form::WithoutCopy && !rest.is_empty() && !letters.is_full {
        let batch = BatchView::parse(rest)?;
        rest = &rest[batch.bytes().len()..];
        if due
            .peek()
            .is_none_or(|it| it.0 >= batch.header().next_offset())
        {
            continue;
        }
        // The copy gets a new checksum, which would hide corruption.
        batch.check_crc()?;
        let records = decompressor.records(&batch, DECOMPRESSED_SIZE_MAX)?;
        for record in RecordIter::new(batch.header(), &records) {
            let record = record?;
            while !letters.is_full
                && let Some((offset, range)) = due.next_if(|it| it.0 <= record.offset)
            {
                letters.add(offset, range, (offset == record.offset).then_some(&record));
            }
            if letters.is_full {
                break;
            }
        }
    }
    while !letters.is_full
        && let Some((offset, range)) = due.next()
    {
        letters.add(offset, range, None);
    }
    Ok((letters.builder.close(), letters.end_offset))
}

impl Letters<'_> {
    /// Appends a dead letter, or marks the batch as full.
    fn add(&mut self, offset: Offset, range: &DeadRange, original: Option<&Record<'_>>) {
        let context = self.context;
        let cause = if range.is_rejected {
            "Offset rejected by client."
        } else {
            "Offset delivery count exceeded the threshold."
        };
        let fields: [(&str, &str); 6] = [
            ("__dlq.errors.topic", &context.topic),
            ("__dlq.errors.partition", &context.partition.to_string()),
            ("__dlq.errors.offset", &offset.to_string()),
            ("__dlq.errors.group", &context.group_id),
            (
                "__dlq.errors.delivery.count",
                &range.delivery_count.to_string(),
            ),
            ("__dlq.errors.message", cause),
        ];
        let mut headers = Vec::from(fields.map(|(key, value)| Header {
            key: key.as_bytes(),
            value: Some(value.as_bytes()),
        }));
        headers.extend(self.form.omission().map(|reason| Header {
            key: b"__dlq.errors.omitted",
            value: Some(reason.as_bytes()),
        }));
        if let Some(record) = original {
            // A producer must not be able to forge the context.
            for header in record
                .headers
                .filter(|it| !it.key.starts_with(HEADER_PREFIX))
            {
                headers.push(header);
            }
        }
        let copied = original.filter(|_| self.form < Form::WithoutValue);
        let (mut key, mut value) = (
            original.and_then(|it| it.key),
            copied.and_then(|it| it.value),
        );
        let source;
        if context.is_compacted {
            source = format!("{}-{}@{offset}", context.topic, context.partition);
            key = key.or(Some(source.as_bytes()));
            if copied.is_none() {
                // A null value would be a tombstone.
                value = Some(&[]);
            }
        }
        let size = self.builder.size_with(context.now, key, value, &headers);
        self.is_full = size > context.size_max.min(BATCH_SIZE_MAX) && !self.builder.is_empty();
        if !self.is_full {
            self.builder.append(context.now, key, value, &headers);
            self.end_offset = offset + 1;
            self.is_full = self.form != Form::Batch;
        }
    }
}
