//! Converts stored records to what users see.
//!
//! **Invariant:** Messages, filters, the live tail, downloads, exports and SQL get records only
//! from [`Renderer::render`].

use std::time::Duration;

use ringlog::types::{Offset, PartitionIndex, Timestamp};

use super::Payload;
use crate::access::Mask;
use crate::cluster::Record;
use crate::decode::{Decoded, Decoding, TopicDecoder};

/// After rendering one fetch for this long, a reader takes one more record of each partition and
/// then checks its own deadline.
pub(crate) const RENDER_TIME_MAX: Duration = Duration::from_secs(2);

/// Renders the records of one topic for one request.
pub(crate) struct Renderer {
    decoder: TopicDecoder,
    mask: Option<Mask>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Rendered {
    pub(crate) partition: PartitionIndex,
    pub(crate) offset: Offset,
    /// Negative if the record has none.
    pub(crate) timestamp: Timestamp,
    pub(crate) key: Option<Part>,
    pub(crate) value: Option<Part>,
    pub(crate) headers: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

/// A key or a value.
#[derive(Clone, Debug, Default)]
pub(crate) struct Part {
    /// As stored, unless the part is masked.
    pub(crate) bytes: Vec<u8>,
    pub(crate) decoding: Decoding,
}

impl Renderer {
    pub(crate) fn new(mut decoder: TopicDecoder, mask: Option<Mask>) -> Renderer {
        // A mask can name the field that has a decimal's digits.
        decoder.keeps_decimal_fields = mask.as_ref().is_some_and(|it| it.names("value"));
        Renderer { decoder, mask }
    }

    /// Can wait for the schema registry, so it must run on a blocking thread.
    pub(crate) fn render(
        &self,
        partition: PartitionIndex,
        record: &ringlog::batch::Record<'_>,
    ) -> Rendered {
        let record = Record::copy(partition, record);
        let (key, value) = self.decoder.decode(&record);
        let part = |bytes: Option<Vec<u8>>, decoding| bytes.map(|bytes| Part { bytes, decoding });
        let mut rendered = Rendered {
            partition,
            offset: record.offset,
            timestamp: record.timestamp,
            key: part(record.key, key),
            value: part(record.value, value),
            headers: record.headers,
        };
        if let Some(mask) = &self.mask {
            self.apply(mask, &mut rendered);
        }
        rendered
    }

    fn apply(&self, mask: &Mask, record: &mut Rendered) {
        if let Some(key) = &mut record.key {
            // A short key with fields can have the size of a number.
            if key
                .decoded()
                .is_some_and(|it| self.decoder.is_guessed_key(it))
            {
                key.decoding = Decoding::Plain;
            }
            key.replace(mask.key(key.text()));
        }
        if let Some(value) = &mut record.value
            && let Some(masked) = mask.value(value.text())
        {
            value.replace(masked);
        }
        mask.apply_to_headers(&mut record.headers);
    }
}

impl Rendered {
    /// Returns the stored size of the key, the value and the headers.
    pub(crate) fn data_size(&self) -> usize {
        let headers = self.headers.iter();
        let headers = headers.map(|(key, value)| key.len() + value.as_ref().map_or(0, Vec::len));
        self.parts().map(|it| it.bytes.len()).chain(headers).sum()
    }

    /// Returns the approximate memory that the record takes.
    pub(crate) fn size(&self) -> usize {
        let decoded = self.parts().filter_map(Part::decoded);
        let errors = self.parts().filter_map(Part::error).map(str::len);
        let text: usize = decoded
            .map(|it| it.text.len() + it.type_name.as_ref().map_or(0, String::len))
            .chain(errors)
            .sum();
        size_of::<Rendered>() + size_of_val(self.headers.as_slice()) + self.data_size() + text
    }

    pub(crate) fn parts(&self) -> impl Iterator<Item = &Part> {
        self.key.iter().chain(&self.value)
    }
}

impl Part {
    /// Returns the content if a mask can rely on its field names. Data that does not fit its
    /// schema may have been written with another one, where the same bytes are a masked field.
    fn text(&self) -> Option<&str> {
        let is_ambiguous = self.decoded().is_some_and(|it| it.is_ambiguous);
        Payload::text(self.content()).filter(|_| self.error().is_none() && !is_ambiguous)
    }

    /// Drops the stored bytes, and the reason of a failure, which can quote them.
    fn replace(&mut self, text: String) {
        match &mut self.decoding {
            Decoding::Decoded(decoded) if decoded.problem.is_none() => {
                decoded.text.clone_from(&text)
            }
            other => *other = Decoding::Plain,
        }
        self.bytes = text.into_bytes();
    }

    /// Returns the decoded text, or else the stored bytes.
    pub(crate) fn content(&self) -> &[u8] {
        self.decoded().map_or(&self.bytes, |it| it.text.as_bytes())
    }

    pub(crate) fn decoded(&self) -> Option<&Decoded> {
        match &self.decoding {
            Decoding::Decoded(decoded) => Some(decoded),
            _ => None,
        }
    }

    /// Returns why decoding failed, or is incomplete.
    pub(crate) fn error(&self) -> Option<&str> {
        match &self.decoding {
            Decoding::Failed(reason) => Some(reason),
            Decoding::Decoded(decoded) => decoded.problem.as_deref(),
            Decoding::Plain => None,
        }
    }
}

impl From<Vec<u8>> for Part {
    fn from(bytes: Vec<u8>) -> Part {
        let decoding = Decoding::Plain;
        Part { bytes, decoding }
    }
}
