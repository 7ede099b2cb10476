//! Reads big-endian numbers, varints and Kafka's tagged fields from the front of a slice.

/// Why a field cannot be read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReadFault {
    Truncated,
    LongVarint,
}

/// A format supplies its bytes and its errors, and builds its own fields from these methods.
pub trait ByteReader<'a> {
    type Error;

    /// The bits of the largest varint.
    const VARINT_BITS: u32 = 35;

    /// Returns the unread bytes.
    fn rest(&mut self) -> &mut &'a [u8];

    fn error(&self, fault: ReadFault) -> Self::Error;

    fn take(&mut self, size: usize) -> Result<&'a [u8], Self::Error> {
        let taken = self.rest().split_off(..size);
        taken.ok_or_else(|| self.error(ReadFault::Truncated))
    }

    fn raw<const N: usize>(&mut self) -> Result<[u8; N], Self::Error> {
        Ok(self.take(N)?.try_into().expect("it has N bytes"))
    }

    fn u8(&mut self) -> Result<u8, Self::Error> {
        self.raw().map(u8::from_be_bytes)
    }

    fn i8(&mut self) -> Result<i8, Self::Error> {
        self.raw().map(i8::from_be_bytes)
    }

    fn u16(&mut self) -> Result<u16, Self::Error> {
        self.raw().map(u16::from_be_bytes)
    }

    fn i16(&mut self) -> Result<i16, Self::Error> {
        self.raw().map(i16::from_be_bytes)
    }

    fn u32(&mut self) -> Result<u32, Self::Error> {
        self.raw().map(u32::from_be_bytes)
    }

    fn i32(&mut self) -> Result<i32, Self::Error> {
        self.raw().map(i32::from_be_bytes)
    }

    fn i64(&mut self) -> Result<i64, Self::Error> {
        self.raw().map(i64::from_be_bytes)
    }

    /// Reads an unsigned varint.
    fn unsigned(&mut self) -> Result<u64, Self::Error> {
        let mut value = 0;
        for shift in (0..Self::VARINT_BITS).step_by(7) {
            let byte = self.u8()?;
            let bits = u64::from(byte & 0x7f);
            if bits.unbounded_shr(Self::VARINT_BITS - shift) != 0 {
                break;
            }
            value |= bits << shift;
            if byte < 0x80 {
                return Ok(value);
            }
        }
        Err(self.error(ReadFault::LongVarint))
    }

    /// Reads the section that ends a flexible structure, and passes each tag and value to `read`.
    fn tagged_fields(
        &mut self,
        mut read: impl FnMut(u64, &'a [u8]) -> Result<(), Self::Error>,
    ) -> Result<(), Self::Error> {
        for _ in 0..self.unsigned()? {
            let (tag, size) = (self.unsigned()?, self.unsigned()?);
            read(tag, self.take(size as usize)?)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::ReadFault::{LongVarint, Truncated};
    use super::*;

    struct Reader<'a, const BITS: u32>(&'a [u8]);

    impl<'a, const BITS: u32> ByteReader<'a> for Reader<'a, BITS> {
        type Error = ReadFault;
        const VARINT_BITS: u32 = BITS;

        fn rest(&mut self) -> &mut &'a [u8] {
            &mut self.0
        }

        fn error(&self, fault: ReadFault) -> ReadFault {
            fault
        }
    }

    #[test]
    fn a_varint_has_no_bits_beyond_its_format() {
        for (full_count, last, short, long) in [
            (0, 5, Ok(5), Ok(5)),
            (1, 0x80, Err(Truncated), Err(Truncated)),
            (4, 0x0f, Ok(0xffff_ffff), Ok(0xffff_ffff)),
            (4, 0x10, Err(LongVarint), Ok(0x1_0fff_ffff)),
            (9, 1, Err(LongVarint), Ok(u64::MAX)),
            (9, 2, Err(LongVarint), Err(LongVarint)),
            (9, 0x81, Err(LongVarint), Err(LongVarint)),
        ] {
            let bytes = [vec![0xff; full_count], vec![last]].concat();
            assert_eq!(Reader::<32>(&bytes).unsigned(), short, "{bytes:?}");
            assert_eq!(Reader::<64>(&bytes).unsigned(), long, "{bytes:?}");
        }
    }
}
