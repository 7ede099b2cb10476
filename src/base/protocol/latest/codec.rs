//! The encoding of field values, and the macros that the generated messages are written in.
//!
//! The code is not generic over buffers, so each message is compiled once.

use std::collections::BTreeMap;

use anyhow::{Context, Result, ensure};
use bytes::{BufMut, Bytes};
use kafka_protocol::messages::{BrokerId, GroupId, ProducerId, TopicName, TransactionalId};
use kafka_protocol::protocol::StrBytes;
use kafka_protocol::protocol::buf::ByteBuf;
use uuid::Uuid;

/// The encoded values of a tagged section, by tag.
pub(super) type Tags = BTreeMap<i32, Bytes>;

#[derive(Clone, Copy)]
pub(super) struct Format {
    pub(super) version: i16,
    pub(super) is_flexible: bool,
}

impl Format {
    /// Returns the encoded size of a value, and writes it if there is an output.
    pub(super) fn write(
        self,
        value: &impl Value,
        output: Option<&mut dyn BufMut>,
    ) -> Result<usize> {
        let mut writer = Writer {
            output,
            size: 0,
            format: self,
        };
        value.write(&mut writer)?;
        Ok(writer.size)
    }
}

/// How a field appears in one version.
#[derive(Clone, Copy)]
pub(super) enum Presence {
    Plain,
    Tagged(i32),
    /// Absent, whatever its value.
    Ignored,
    /// Absent, so it must have its default.
    Forbidden,
}

pub(super) struct Writer<'a> {
    output: Option<&'a mut dyn BufMut>,
    size: usize,
    pub(super) format: Format,
}

impl Writer<'_> {
    fn raw(&mut self, bytes: &[u8]) {
        self.size += bytes.len();
        if let Some(output) = &mut self.output {
            output.put_slice(bytes);
        }
    }

    fn varint(&mut self, mut value: u32) {
        while value >= 0x80 {
            self.raw(&[value as u8 | 0x80]);
            value >>= 7;
        }
        self.raw(&[value as u8]);
    }

    /// Writes a length, or -1 for null. Only a string's is not `wide`.
    fn length(&mut self, length: i64, wide: bool) -> Result<()> {
        if self.format.is_flexible {
            self.varint((length + 1).try_into()?);
            Ok(())
        } else if wide {
            i32::try_from(length)?.write(self)
        } else {
            i16::try_from(length)?.write(self)
        }
    }

    pub(super) fn field<T: Value + PartialEq>(
        &mut self,
        name: &str,
        presence: Presence,
        value: &T,
        default: T,
        tags: &mut Tags,
    ) -> Result<()> {
        match presence {
            Presence::Plain => value.write(self)?,
            Presence::Tagged(tag) if *value != default => {
                let mut bytes = Vec::new();
                self.format.write(value, Some(&mut bytes))?;
                tags.insert(tag, bytes.into());
            }
            Presence::Forbidden => ensure!(*value == default, "this version has no {name}"),
            Presence::Tagged(_) | Presence::Ignored => {}
        }
        Ok(())
    }

    pub(super) fn tags(&mut self, tags: &Tags) -> Result<()> {
        if self.format.is_flexible {
            self.varint(tags.len().try_into()?);
            for (&tag, value) in tags {
                self.varint(tag.try_into()?);
                self.varint(value.len().try_into()?);
                self.raw(value);
            }
        }
        Ok(())
    }
}

pub(super) struct Reader<'a> {
    pub(super) input: &'a mut dyn ByteBuf,
    pub(super) format: Format,
}

impl Reader<'_> {
    fn raw<const N: usize>(&mut self) -> Result<[u8; N]> {
        let mut bytes = [0; N];
        self.input.try_copy_to_slice(&mut bytes)?;
        Ok(bytes)
    }

    fn varint(&mut self) -> Result<u32> {
        let mut value = 0;
        for shift in [0, 7, 14, 21, 28] {
            let [byte] = self.raw()?;
            value |= u32::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                break;
            }
        }
        Ok(value)
    }

    fn length(&mut self, wide: bool) -> Result<Option<usize>> {
        let length: i64 = if self.format.is_flexible {
            i64::from(self.varint()?) - 1
        } else if wide {
            i32::read(self)?.into()
        } else {
            i16::read(self)?.into()
        };
        let possible = -1..=self.input.remaining() as i64;
        ensure!(possible.contains(&length), "invalid length {length}");
        Ok(length.try_into().ok())
    }

    pub(super) fn field<T: Value>(&mut self, presence: Presence, default: T) -> Result<T> {
        match presence {
            Presence::Plain => T::read(self),
            _ => Ok(default),
        }
    }

    /// Reads a tagged section and returns the fields that `known` did not take.
    pub(super) fn tags(
        &mut self,
        known: &mut dyn FnMut(i32, &mut Reader<'_>) -> Result<bool>,
    ) -> Result<Tags> {
        let mut tags = Tags::new();
        let format = self.format;
        if format.is_flexible {
            for _ in 0..self.varint()? {
                let (tag, size) = (self.varint()? as i32, self.varint()?);
                let mut value = self.input.try_get_bytes(size as usize)?;
                let input = &mut value;
                if !known(tag, &mut Reader { input, format })? {
                    tags.insert(tag, value);
                }
            }
        }
        Ok(tags)
    }
}

/// The type of a field. The provided methods encode a nullable struct.
pub(super) trait Value: Sized {
    fn write(&self, writer: &mut Writer<'_>) -> Result<()>;

    fn read(reader: &mut Reader<'_>) -> Result<Self>;

    fn write_nullable(value: Option<&Self>, writer: &mut Writer<'_>) -> Result<()> {
        writer.raw(&[if value.is_some() { 1 } else { 0xff }]);
        value.map_or(Ok(()), |value| value.write(writer))
    }

    fn read_nullable(reader: &mut Reader<'_>) -> Result<Option<Self>> {
        let is_present = i8::read(reader)? == 1;
        is_present.then(|| Self::read(reader)).transpose()
    }
}

impl<T: Value> Value for Option<T> {
    fn write(&self, writer: &mut Writer<'_>) -> Result<()> {
        T::write_nullable(self.as_ref(), writer)
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self> {
        T::read_nullable(reader)
    }
}

macro_rules! fixed_size {
    ($($type:ty: $to_bytes:expr, $from_bytes:expr;)*) => {$(
        impl Value for $type {
            fn write(&self, writer: &mut Writer<'_>) -> Result<()> {
                writer.raw(&$to_bytes(*self));
                Ok(())
            }

            fn read(reader: &mut Reader<'_>) -> Result<Self> {
                reader.raw().map($from_bytes)
            }
        }
    )*};
}

fixed_size! {
    bool: |value: bool| [u8::from(value)], |[byte]: [u8; 1]| byte != 0;
    i8: i8::to_be_bytes, i8::from_be_bytes;
    i16: i16::to_be_bytes, i16::from_be_bytes;
    u16: u16::to_be_bytes, u16::from_be_bytes;
    i32: i32::to_be_bytes, i32::from_be_bytes;
    i64: i64::to_be_bytes, i64::from_be_bytes;
    Uuid: Uuid::into_bytes, Uuid::from_bytes;
    BrokerId: |id: BrokerId| id.0.to_be_bytes(), |bytes| BrokerId(i32::from_be_bytes(bytes));
    ProducerId: |id: ProducerId| id.0.to_be_bytes(), |bytes| ProducerId(i64::from_be_bytes(bytes));
}

/// The methods of a [`Value`] that starts with its length.
macro_rules! with_length {
    (wide: $wide:literal, |$value:ident, $writer:ident| $write:expr,
        |$length:ident, $reader:ident| $read:expr) => {
        fn write(&self, $writer: &mut Writer<'_>) -> Result<()> {
            let $value = self;
            $writer.length($value.len() as i64, $wide)?;
            $write;
            Ok(())
        }

        fn read(reader: &mut Reader<'_>) -> Result<Self> {
            Self::read_nullable(reader)?.context("a required field is null")
        }

        fn write_nullable(value: Option<&Self>, writer: &mut Writer<'_>) -> Result<()> {
            match value {
                Some(value) => value.write(writer),
                None => writer.length(-1, $wide),
            }
        }

        fn read_nullable($reader: &mut Reader<'_>) -> Result<Option<Self>> {
            Ok(match $reader.length($wide)? {
                Some($length) => Some($read),
                None => None,
            })
        }
    };
}

impl Value for Bytes {
    with_length!(wide: true, |bytes, writer| writer.raw(bytes),
        |length, reader| reader.input.get_bytes(length));
}

impl<T: Value> Value for Vec<T> {
    with_length!(wide: true, |all, writer| all.iter().try_for_each(|one| one.write(writer))?,
    |length, reader| {
        // Exactly the memory that the length check charged.
        let mut all = Vec::with_capacity(length);
        for _ in 0..length {
            all.push(T::read(reader)?);
        }
        all
    });
}

macro_rules! strings {
    ($($type:ty),*) => {$(
        impl Value for $type {
            with_length!(wide: false, |text, writer| writer.raw(text.as_bytes()),
                |length, reader| StrBytes::from_utf8(reader.input.get_bytes(length))?.into());
        }
    )*};
}

strings!(StrBytes, GroupId, TopicName, TransactionalId);

/// Defines a struct. Each field has its setter, its default, its versions, and its [`Presence`]
/// within and outside those versions.
macro_rules! structure {
    ($name:ident { $($field:ident, $setter:ident: $type:ty = $default:expr,
        $versions:pat => $within:ident $(($tag:literal))? else $outside:ident;)* }) => {
        #[derive(Clone, PartialEq, Debug)]
        pub struct $name {
            $(pub $field: $type,)*
            pub unknown_tagged_fields: std::collections::BTreeMap<i32, bytes::Bytes>,
        }

        impl Default for $name {
            fn default() -> Self {
                Self { $($field: $default,)* unknown_tagged_fields: codec::Tags::new() }
            }
        }

        impl $name {
            $(#[inline]
            pub fn $setter(mut self, value: $type) -> Self {
                self.$field = value;
                self
            })*
        }

        impl kafka_protocol::protocol::Encodable for $name {
            fn encode<B: bytes::BufMut>(&self, to: &mut B, version: i16) -> anyhow::Result<()> {
                format(version)?.write(self, Some(to)).map(drop)
            }

            fn compute_size(&self, version: i16) -> anyhow::Result<usize> {
                format(version)?.write(self, None)
            }
        }

        impl codec::Value for $name {
            fn write(&self, writer: &mut codec::Writer<'_>) -> anyhow::Result<()> {
                let mut tags = self.unknown_tagged_fields.clone();
                $(let presence = match writer.format.version {
                    $versions => codec::Presence::$within $(($tag))?,
                    _ => codec::Presence::$outside,
                };
                writer.field(stringify!($field), presence, &self.$field, $default, &mut tags)?;)*
                writer.tags(&tags)
            }

            fn read(reader: &mut codec::Reader<'_>) -> anyhow::Result<Self> {
                let version = reader.format.version;
                let mut value = Self {
                    $($field: reader.field(match version {
                        $versions => codec::Presence::$within $(($tag))?,
                        _ => codec::Presence::$outside,
                    }, $default)?,)*
                    unknown_tagged_fields: codec::Tags::new(),
                };
                value.unknown_tagged_fields = reader.tags(&mut |_tag, _content| {
                    $($(if matches!((_tag, version), ($tag, $versions)) {
                        value.$field = codec::Value::read(_content)?;
                        return Ok(true);
                    })?)*
                    Ok(false)
                })?;
                Ok(value)
            }
        }
    };
}

/// Makes a struct a message of `kafka-protocol`. `headers` gives the header's version before and
/// from the first flexible version. Every struct of the file uses the `format` defined here.
macro_rules! message {
    ($name:ident: $min:literal..=$max:literal, flexible $flexible:literal,
        headers $plain_header:literal $flexible_header:literal) => {
        fn format(version: i16) -> anyhow::Result<codec::Format> {
            anyhow::ensure!(($min..=$max).contains(&version), "no version {version}");
            let is_flexible = version >= $flexible;
            Ok(codec::Format {
                version,
                is_flexible,
            })
        }

        const _: () = {
            use kafka_protocol::protocol::buf::ByteBuf;
            use kafka_protocol::protocol::{self, VersionRange};

            impl protocol::Message for $name {
                const VERSIONS: VersionRange = VersionRange {
                    min: $min,
                    max: $max,
                };
                const DEPRECATED_VERSIONS: Option<VersionRange> = None;
            }

            impl protocol::HeaderVersion for $name {
                fn header_version(version: i16) -> i16 {
                    [$plain_header, $flexible_header][usize::from(version >= $flexible)]
                }
            }

            impl protocol::Decodable for $name {
                fn decode<B: ByteBuf>(input: &mut B, version: i16) -> anyhow::Result<Self> {
                    let format = format(version)?;
                    codec::Value::read(&mut codec::Reader { input, format })
                }
            }
        };
    };
}

pub(super) use {message, structure};
