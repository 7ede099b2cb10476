//! Splits an encoded message into its fields, by the rules of Java's parser.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, bail, ensure};
use prost_reflect::{ExtensionDescriptor, FieldDescriptor, Kind, MessageDescriptor};

use crate::decode::json::check_depth;
use crate::decode::wire::Input;

const VARINT: u64 = 0;
const FIXED_64: u64 = 1;
const DELIMITED: u64 = 2;
const START_GROUP: u64 = 3;
const END_GROUP: u64 = 4;
const FIXED_32: u64 = 5;

/// One occurrence of a field.
#[derive(Clone, Copy)]
pub(super) enum Encoded<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

/// What fields and extensions have in common.
pub(super) struct Shape {
    pub(super) kind: Kind,
    pub(super) is_list: bool,
    pub(super) is_map: bool,
    is_group: bool,
}

#[derive(Default)]
pub(super) struct Fields<'a> {
    pub(super) known: BTreeMap<u32, Vec<Encoded<'a>>>,
    pub(super) unknown: BTreeSet<u32>,
    /// The numbers of declared fields that occur with another wire type.
    pub(super) mismatched: BTreeSet<u32>,
    /// Whether the data is malformed after these fields.
    pub(super) is_incomplete: bool,
    /// The field that is set in each `oneof`.
    chosen: BTreeMap<i32, u32>,
}

/// Returns the last of a field's numbers, which overrides the others.
pub(super) fn last_number(values: &[Encoded<'_>]) -> u64 {
    match values.last() {
        Some(Encoded::Number(number)) => *number,
        _ => 0,
    }
}

pub(super) fn last_bytes<'a>(values: &[Encoded<'a>]) -> &'a [u8] {
    match values.last() {
        Some(Encoded::Bytes(bytes)) => bytes,
        _ => &[],
    }
}

impl From<&FieldDescriptor> for Shape {
    fn from(it: &FieldDescriptor) -> Shape {
        Shape {
            kind: it.kind(),
            is_list: it.is_list(),
            is_map: it.is_map(),
            is_group: it.is_group(),
        }
    }
}

impl From<&ExtensionDescriptor> for Shape {
    fn from(it: &ExtensionDescriptor) -> Shape {
        Shape {
            kind: it.kind(),
            is_list: it.is_list(),
            is_map: it.is_map(),
            is_group: it.is_group(),
        }
    }
}

impl Shape {
    pub(super) fn wire_type(&self) -> u64 {
        match self.kind {
            _ if self.is_group => START_GROUP,
            Kind::Double | Kind::Fixed64 | Kind::Sfixed64 => FIXED_64,
            Kind::Float | Kind::Fixed32 | Kind::Sfixed32 => FIXED_32,
            Kind::String | Kind::Bytes | Kind::Message(_) => DELIMITED,
            _ => VARINT,
        }
    }

    pub(super) fn is_packable(&self) -> bool {
        self.is_list && matches!(self.wire_type(), VARINT | FIXED_32 | FIXED_64)
    }

    fn accepts(&self, wire_type: u64) -> bool {
        wire_type == self.wire_type() || (wire_type == DELIMITED && self.is_packable())
    }
}

impl<'a> Fields<'a> {
    pub(super) fn get(&self, number: u32) -> &[Encoded<'a>] {
        self.known.get(&number).map_or(&[], Vec::as_slice)
    }

    /// Returns whether the declared fields account for all of the data.
    pub(super) fn is_exact(&self) -> bool {
        !self.is_incomplete && self.unknown.is_empty()
    }

    /// Reads the next field of `input`.
    pub(super) fn read(
        &mut self,
        message: &MessageDescriptor,
        input: &mut Input<'a>,
    ) -> Result<()> {
        let tag = input.varint()?;
        ensure!((8..1 << 32).contains(&tag), "a field number is invalid");
        let (number, value) = ((tag >> 3) as u32, read_value(input, tag, 1)?);
        let field = message.get_field(number);
        let shape = field.as_ref().map(Shape::from);
        let shape = shape.or_else(|| message.get_extension(number).as_ref().map(Shape::from));
        if !shape.as_ref().is_some_and(|it| it.accepts(tag & 7)) {
            self.unknown.insert(number);
            self.mismatched.extend(shape.map(|_| number));
            return Ok(());
        }
        if let Some(oneof) = field.and_then(|it| it.field_descriptor_proto().oneof_index)
            && let Some(other) = self.chosen.insert(oneof, number)
            && other != number
        {
            self.known.remove(&other);
        }
        self.known.entry(number).or_default().push(value);
        Ok(())
    }
}

/// Reads what follows a tag. `depth` counts the enclosing groups.
pub(super) fn read_value<'a>(input: &mut Input<'a>, tag: u64, depth: usize) -> Result<Encoded<'a>> {
    Ok(match tag & 7 {
        VARINT => Encoded::Number(input.varint()?),
        FIXED_64 => Encoded::Number(u64::from_le_bytes(input.array()?)),
        FIXED_32 => Encoded::Number(u32::from_le_bytes(input.array()?).into()),
        DELIMITED => {
            let size = input.varint()?;
            Encoded::Bytes(input.take(size)?)
        }
        START_GROUP => {
            check_depth(depth)?;
            let start = input.0;
            loop {
                let (size, inner) = (start.len() - input.0.len(), input.varint()?);
                if inner == (tag & !7) | END_GROUP {
                    break Encoded::Bytes(&start[..size]);
                }
                read_value(input, inner, depth + 1)?;
            }
        }
        other => bail!("field {} has the invalid wire type {other}", tag >> 3),
    })
}
