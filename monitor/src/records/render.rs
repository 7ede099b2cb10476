//! Converts stored records to what users see.
//!
//! **Invariant:** Messages, filters, the live tail, downloads, exports and SQL get records only
//! from [`Renderer::render`].

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use ringlog_protocol::types::{Offset, PartitionIndex, Timestamp};

use super::Payload;
use crate::access::{ClusterRights, Mask};
use crate::cluster::Record;
use crate::decode::{Codecs, Decoded, Decoding, TopicDecoder};

/// After rendering one fetch for this long, a reader takes one more record of each partition and
/// then checks its own deadline.
pub(crate) const RENDER_TIME_MAX: Duration = Duration::from_secs(2);

/// One request decodes the dead letters of this many masked topics, and leaves others undecoded.
const SOURCE_COUNT_MAX: usize = 64;

/// Renders the records of one topic for one request.
pub(crate) struct Renderer {
    codecs: Arc<Codecs>,
    topic: String,
    rights: ClusterRights,
    decoder: TopicDecoder,
    mask: Option<Mask>,
    source_decoders: Mutex<BTreeMap<(String, bool), Arc<TopicDecoder>>>,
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
    pub(crate) is_masked: bool,
}

/// A key or a value.
#[derive(Clone, Debug, Default)]
pub(crate) struct Part {
    /// As stored, unless the part is masked.
    pub(crate) bytes: Vec<u8>,
    pub(crate) decoding: Decoding,
}

/// Returns whether a mask names the field that has a decimal's digits.
fn can_hide_digits(mask: &Mask) -> bool {
    mask.names("value")
}

impl Renderer {
    pub(crate) fn new(codecs: &Arc<Codecs>, topic: &str, rights: &ClusterRights) -> Renderer {
        let mask = rights.mask(topic);
        let mut decoder = TopicDecoder::new(codecs, topic);
        decoder.keeps_decimal_fields = mask.as_ref().is_some_and(can_hide_digits);
        Renderer {
            codecs: Arc::clone(codecs),
            topic: topic.to_owned(),
            rights: rights.clone(),
            decoder,
            mask,
            source_decoders: Mutex::default(),
        }
    }

    /// Can wait for the schema registry, so it must run on a blocking thread.
    pub(crate) fn render(
        &self,
        partition: PartitionIndex,
        record: &ringlog_protocol::batch::Record<'_>,
    ) -> Rendered {
        let record = Record::copy(partition, record);
        let Some(inherited) = self.rights.inherited_mask(&self.topic, &record.headers) else {
            return Rendered::new(record, Some(&self.decoder), self.mask.as_ref());
        };
        // The dead-letter topic's own format could give the masked fields other names.
        let decoder = inherited
            .source
            .and_then(|it| self.source_decoder(it, &inherited.mask));
        let mask = inherited.mask;
        Rendered::new(record, decoder.as_deref(), Some(&mask))
    }

    fn source_decoder(&self, topic: &str, mask: &Mask) -> Option<Arc<TopicDecoder>> {
        let key = (topic.to_owned(), can_hide_digits(mask));
        let mut decoders = self
            .source_decoders
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if !decoders.contains_key(&key) && decoders.len() < SOURCE_COUNT_MAX {
            let mut decoder = TopicDecoder::new(&self.codecs, topic);
            decoder.keeps_decimal_fields = key.1;
            decoders.insert(key.clone(), Arc::new(decoder));
        }
        decoders.get(&key).cloned()
    }
}

impl Rendered {
    fn new(record: Record, decoder: Option<&TopicDecoder>, mask: Option<&Mask>) -> Rendered {
        let (key, value) = decoder.map(|it| it.decode(&record)).unwrap_or_default();
        let part = |bytes: Option<Vec<u8>>, decoding| bytes.map(|bytes| Part { bytes, decoding });
        let mut rendered = Rendered {
            partition: record.partition,
            offset: record.offset,
            timestamp: record.timestamp,
            key: part(record.key, key),
            value: part(record.value, value),
            headers: record.headers,
            is_masked: mask.is_some(),
        };
        if let Some(mask) = mask {
            rendered.apply(mask, decoder);
        }
        rendered
    }

    fn apply(&mut self, mask: &Mask, decoder: Option<&TopicDecoder>) {
        if let Some(key) = &mut self.key {
            // A short key with fields can have the size of a number.
            if key
                .decoded()
                .zip(decoder)
                .is_some_and(|(key, decoder)| decoder.is_guessed_key(key))
            {
                key.decoding = Decoding::Plain;
            }
            key.replace(mask.key(key.text()));
        }
        if let Some(value) = &mut self.value
            && let Some(masked) = mask.value(value.text())
        {
            value.replace(masked);
        }
        mask.apply_to_headers(&mut self.headers);
    }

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
