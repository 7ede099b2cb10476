//! Reads the fields of a flexible message, and checks each length against the remaining bytes.

use ringlog_protocol::types::{ByteReader, ReadFault};

use super::record::KraftError;

/// The rest of a message.
#[derive(Clone, Copy)]
pub(super) struct Reader<'a>(pub(super) &'a [u8]);

impl<'a> ByteReader<'a> for Reader<'a> {
    type Error = KraftError;
    const VARINT_BITS: u32 = 32;

    fn rest(&mut self) -> &mut &'a [u8] {
        &mut self.0
    }

    fn error(&self, fault: ReadFault) -> KraftError {
        match fault {
            ReadFault::Truncated => KraftError::Truncated,
            ReadFault::LongVarint => KraftError::Invalid("varint"),
        }
    }
}

impl<'a> Reader<'a> {
    pub(super) fn boolean(&mut self) -> Result<bool, KraftError> {
        self.raw().map(|[byte]| byte != 0)
    }

    pub(super) fn id(&mut self) -> Result<[u8; 16], KraftError> {
        self.raw()
    }

    /// Size + 1 and the bytes; 0 is null.
    pub(super) fn optional_bytes(&mut self) -> Result<Option<&'a [u8]>, KraftError> {
        match self.unsigned()? {
            0 => Ok(None),
            size => self.take(size as usize - 1).map(Some),
        }
    }

    pub(super) fn optional_string(&mut self) -> Result<Option<&'a str>, KraftError> {
        let bytes = self.optional_bytes()?;
        let text = bytes.map(std::str::from_utf8).transpose();
        text.map_err(|_| KraftError::Invalid("string"))
    }

    pub(super) fn string(&mut self) -> Result<&'a str, KraftError> {
        let text = self.optional_string()?;
        text.ok_or(KraftError::Invalid("null string"))
    }

    /// Count + 1 and the elements; `None` is null. Nothing is reserved: an element takes a byte.
    pub(super) fn optional_list<T>(
        &mut self,
        mut element: impl FnMut(&mut Self) -> Result<T, KraftError>,
    ) -> Result<Option<Vec<T>>, KraftError> {
        match self.unsigned()? {
            0 => Ok(None),
            count => (1..count)
                .map(|_| element(self))
                .collect::<Result<_, _>>()
                .map(Some),
        }
    }

    pub(super) fn list<T>(
        &mut self,
        element: impl FnMut(&mut Self) -> Result<T, KraftError>,
    ) -> Result<Vec<T>, KraftError> {
        let list = self.optional_list(element)?;
        list.ok_or(KraftError::Invalid("null array"))
    }

    /// The tagged fields that end a message; each is given with its bytes.
    pub(super) fn tagged(
        &mut self,
        mut field: impl FnMut(u32, Reader<'a>) -> Result<(), KraftError>,
    ) -> Result<(), KraftError> {
        self.tagged_fields(|tag, value| field(tag as u32, Reader(value)))
    }

    /// The end of a message without tagged fields that matter; nothing may follow.
    pub(super) fn end(&mut self) -> Result<(), KraftError> {
        self.tagged(|_, _| Ok(()))?;
        match self.0.len() {
            0 => Ok(()),
            left => Err(KraftError::TrailingBytes(left)),
        }
    }
}
