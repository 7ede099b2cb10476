//! The message indexes that follow a schema ID. They select one of the schema's nested types.

use anyhow::{Context, Result};
use prost_reflect::{FileDescriptor, MessageDescriptor};

use crate::decode::json::check_depth;
use crate::decode::wire::{Input, put_zigzag};

pub(in crate::decode) fn read_indexes(input: &mut Input<'_>) -> Result<Vec<i64>> {
    let count = input.zigzag()?;
    if count == 0 {
        return Ok(vec![0]);
    }
    check_depth(count as usize).context("the message indexes are invalid")?;
    (0..count).map(|_| input.zigzag()).collect()
}

pub(in crate::decode) fn message_at(
    file: &FileDescriptor,
    indexes: &[i64],
) -> Result<MessageDescriptor> {
    let find = || {
        let mut message = file.messages().nth(*indexes.first()? as usize)?;
        for &index in &indexes[1..] {
            message = declared_children(&message).get(index as usize)?.clone();
        }
        Some(message)
    };
    find().with_context(|| format!("the schema has no message type at {indexes:?}"))
}

pub(in crate::decode) fn put_indexes(out: &mut Vec<u8>, message: &MessageDescriptor) {
    let path = std::iter::successors(Some(message.clone()), MessageDescriptor::parent_message);
    let indexes = path.filter_map(|it| {
        let siblings = match it.parent_message() {
            Some(parent) => declared_children(&parent),
            None => it.parent_file().messages().collect(),
        };
        siblings.iter().position(|sibling| *sibling == it)
    });
    let mut indexes: Vec<usize> = indexes.collect();
    if indexes == [0] {
        indexes.clear();
    }
    put_zigzag(out, indexes.len() as i64);
    for &index in indexes.iter().rev() {
        put_zigzag(out, index as i64);
    }
}

/// Omits the types that the compiler adds for `map` fields, which the schema's text does not have.
fn declared_children(message: &MessageDescriptor) -> Vec<MessageDescriptor> {
    let is_declared = |it: &MessageDescriptor| {
        // A registry can also print a map as an explicit entry type, which has a source location.
        let file = it.parent_file();
        let info = file.file_descriptor_proto().source_code_info.iter();
        !it.is_map_entry()
            || info
                .flat_map(|it| &it.location)
                .any(|at| at.path == it.path())
    };
    message.child_messages().filter(is_declared).collect()
}
