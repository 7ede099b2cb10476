//! The primitives that Avro, Protobuf and Kafka's own formats share.

use anyhow::{Context, Result, bail, ensure};

/// The unread part of a key or a value.
pub(super) struct Input<'a>(pub(super) &'a [u8]);

impl<'a> Input<'a> {
    pub(super) fn take(&mut self, size: impl TryInto<usize>) -> Result<&'a [u8]> {
        let size = size.try_into().ok().context("a length is negative")?;
        self.0.split_off(..size).context("the data ends early")
    }

    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        Ok(self.take(N)?.try_into()?)
    }

    pub(super) fn text(&mut self, size: i64) -> Result<&'a str> {
        let text = str::from_utf8(self.take(size)?);
        text.ok().context("a string is not UTF-8")
    }

    pub(super) fn varint(&mut self) -> Result<u64> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let [byte] = self.array()?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return Ok(number);
            }
        }
        bail!("an integer is longer than 10 bytes")
    }

    pub(super) fn zigzag(&mut self) -> Result<i64> {
        self.varint().map(unzigzag)
    }

    /// Fails if bytes remain, which usually means that the schema is not the writer's.
    pub(super) fn finish(&self) -> Result<()> {
        let size = self.0.len();
        ensure!(size == 0, "unread bytes after the last field: {size}");
        Ok(())
    }
}

pub(super) fn unzigzag(number: u64) -> i64 {
    (number >> 1) as i64 ^ -((number & 1) as i64)
}

pub(super) fn put_zigzag(out: &mut Vec<u8>, number: i64) {
    let unsigned = ((number << 1) ^ (number >> 63)) as u64;
    prost_reflect::prost::encoding::encode_varint(unsigned, out);
}
