//! The field encodings of coordinator records, which are those of the Kafka protocol.

use bytes::Bytes;
use ringlog_protocol::StrBytes;
use ringlog_protocol::types::{ByteReader, ReadFault};

use super::machine::Unreadable;

const TRUNCATED: Unreadable = Unreadable("the record is truncated");

/// The bytes of a string in a record, which has a 16-bit length.
pub(super) const STRING_SIZE_MAX: usize = i16::MAX as usize;

/// Copies a string out of its request or batch.
pub(super) fn own(text: &str) -> StrBytes {
    if text.is_empty() {
        StrBytes::new()
    } else {
        StrBytes::from_string(text.to_owned())
    }
}

pub(super) struct Writer {
    bytes: Vec<u8>,
    is_flexible: bool,
}

impl Writer {
    /// Starts a key or value with its type or version.
    pub(super) fn new(prefix: i16, is_flexible: bool) -> Writer {
        let bytes = Vec::with_capacity(64);
        let mut writer = Writer { bytes, is_flexible };
        writer.raw(&prefix.to_be_bytes());
        writer
    }

    pub(super) fn finish(self) -> Vec<u8> {
        self.bytes
    }

    pub(super) fn raw(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
    }

    pub(super) fn i32(&mut self, value: i32) {
        self.raw(&value.to_be_bytes());
    }

    pub(super) fn i64(&mut self, value: i64) {
        self.raw(&value.to_be_bytes());
    }

    fn varint(&mut self, mut value: usize) {
        while value >= 0x80 {
            self.bytes.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.bytes.push(value as u8);
    }

    /// Writes the length of an array or byte string.
    pub(super) fn length(&mut self, length: usize) {
        if self.is_flexible {
            self.varint(length + 1)
        } else {
            self.i32(i32::try_from(length).expect("groups are smaller than 2 GiB"))
        }
    }

    /// Writes a null array of a flexible structure.
    pub(super) fn null_array(&mut self) {
        self.varint(0);
    }

    pub(super) fn string(&mut self, text: &str) {
        assert!(
            text.len() <= STRING_SIZE_MAX,
            "requests have no longer strings"
        );
        if self.is_flexible {
            self.varint(text.len() + 1)
        } else {
            self.raw(&(text.len() as i16).to_be_bytes())
        }
        self.raw(text.as_bytes());
    }

    pub(super) fn nullable_string(&mut self, text: Option<&str>) {
        match text {
            Some(text) => self.string(text),
            None if self.is_flexible => self.varint(0),
            None => self.raw(&(-1i16).to_be_bytes()),
        }
    }

    pub(super) fn bytes(&mut self, bytes: &[u8]) {
        self.length(bytes.len());
        self.raw(bytes);
    }

    pub(super) fn strings(&mut self, texts: &[StrBytes]) {
        self.length(texts.len());
        texts.iter().for_each(|text| self.string(text));
    }

    /// Ends a structure that has no tagged fields.
    pub(super) fn end(&mut self) {
        if self.is_flexible {
            self.varint(0);
        }
    }

    /// Ends a flexible structure with one tagged field, whose tag is 0.
    pub(super) fn end_with_tag(&mut self, write: impl FnOnce(&mut Writer)) {
        let mut field = Writer {
            bytes: Vec::new(),
            is_flexible: true,
        };
        write(&mut field);
        self.end_with_tags(&[(0, Some(&field.bytes))]);
    }

    /// Ends a flexible structure with the fields that have a value. Their tags must ascend.
    pub(super) fn end_with_tags(&mut self, fields: &[(usize, Option<&[u8]>)]) {
        let present = fields.iter().filter_map(|&(tag, it)| Some((tag, it?)));
        self.varint(present.clone().count());
        for (tag, field) in present {
            self.varint(tag);
            self.varint(field.len());
            self.raw(field);
        }
    }
}

/// Reads fields. It allocates nothing for a length until it has checked that the bytes exist.
pub(super) struct Reader<'a> {
    rest: &'a [u8],
    is_flexible: bool,
}

impl<'a> ByteReader<'a> for Reader<'a> {
    type Error = Unreadable;

    fn rest(&mut self) -> &mut &'a [u8] {
        &mut self.rest
    }

    fn error(&self, fault: ReadFault) -> Unreadable {
        match fault {
            ReadFault::Truncated => TRUNCATED,
            ReadFault::LongVarint => Unreadable("a length is too long"),
        }
    }
}

impl<'a> Reader<'a> {
    /// Returns a reader for a key, and the record type.
    pub(super) fn key(bytes: &'a [u8]) -> Result<(Reader<'a>, i16), Unreadable> {
        let mut reader = Reader {
            rest: bytes,
            is_flexible: false,
        };
        let prefix = reader.i16()?;
        Ok((reader, prefix))
    }

    /// Returns a reader for a value, and its version. Only `latest` is flexible.
    pub(super) fn value(bytes: &'a [u8], latest: i16) -> Result<(Reader<'a>, i16), Unreadable> {
        let (mut reader, version) = Reader::key(bytes)?;
        reader.is_flexible = version == latest;
        if (0..=latest).contains(&version) {
            Ok((reader, version))
        } else {
            Err(Unreadable("the value has an unknown version"))
        }
    }

    pub(super) fn nullable_length(&mut self) -> Result<Option<usize>, Unreadable> {
        Ok(if self.is_flexible {
            (self.unsigned()? as usize).checked_sub(1)
        } else {
            usize::try_from(self.i32()?).ok()
        })
    }

    fn length(&mut self) -> Result<usize, Unreadable> {
        self.nullable_length()?
            .ok_or(Unreadable("an array is null"))
    }

    pub(super) fn nullable_str(&mut self) -> Result<Option<&'a str>, Unreadable> {
        let length = if self.is_flexible {
            (self.unsigned()? as usize).checked_sub(1)
        } else {
            usize::try_from(self.i16()?).ok()
        };
        let Some(length) = length else {
            return Ok(None);
        };
        let text = std::str::from_utf8(self.take(length)?).ok();
        let text = text.filter(|text| text.len() <= STRING_SIZE_MAX);
        text.map(Some).ok_or(Unreadable("a string is invalid"))
    }

    pub(super) fn str(&mut self) -> Result<&'a str, Unreadable> {
        self.nullable_str()?.ok_or(Unreadable("a string is null"))
    }

    pub(super) fn string(&mut self) -> Result<StrBytes, Unreadable> {
        self.str().map(own)
    }

    pub(super) fn nullable_string(&mut self) -> Result<Option<StrBytes>, Unreadable> {
        Ok(self.nullable_str()?.map(own))
    }

    pub(super) fn bytes(&mut self) -> Result<Bytes, Unreadable> {
        let length = self.length()?;
        self.take(length).map(Bytes::copy_from_slice)
    }

    pub(super) fn array<T>(
        &mut self,
        mut element: impl FnMut(&mut Self) -> Result<T, Unreadable>,
    ) -> Result<Vec<T>, Unreadable> {
        (0..self.length()?).map(|_| element(self)).collect()
    }

    /// Ends a structure, and returns a reader for its field with tag 0 if it has one.
    pub(super) fn end(&mut self) -> Result<Option<Reader<'a>>, Unreadable> {
        let mut first = None;
        self.tags(|tag, field| {
            if tag == 0 {
                first = Some(field);
            }
            Ok(())
        })?;
        Ok(first)
    }

    /// Ends a structure, and passes each of its tagged fields to `read`.
    pub(super) fn tags(
        &mut self,
        mut read: impl FnMut(usize, Reader<'a>) -> Result<(), Unreadable>,
    ) -> Result<(), Unreadable> {
        let is_flexible = self.is_flexible;
        if !is_flexible {
            return Ok(());
        }
        self.tagged_fields(|tag, rest| read(tag as usize, Reader { rest, is_flexible }))
    }
}
