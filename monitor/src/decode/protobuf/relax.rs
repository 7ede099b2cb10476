//! Rewrites a parsed file so that the linker accepts what Java's runtime accepts.
//!
//! A registry's schemas never pass through protoc, whose rules for generated code the linker has.
//! Names that could conflict get a suffix, which [`declared_name`] removes.

use std::collections::BTreeSet;
use std::fmt::Display;

use prost_reflect::prost_types::{
    DescriptorProto, EnumDescriptorProto, EnumValueDescriptorProto, FieldDescriptorProto,
    FileDescriptorProto,
};

/// Returns the name that a field or an enum's value has in the schema.
pub(super) fn declared_name(name: &str) -> &str {
    name.split_once('#').map_or(name, |it| it.0)
}

/// The suffix of an enum's value is the name of the enum.
pub(super) fn with_suffix(name: &str, suffix: impl Display) -> String {
    format!("{name}#{suffix}")
}

pub(super) fn relax(mut file: FileDescriptorProto) -> FileDescriptorProto {
    let is_proto3 = file.syntax() == "proto3";
    file.service.clear();
    file.extension.retain(|it| !defines_option(it));
    file.enum_type
        .iter_mut()
        .for_each(|it| relax_enum(it, is_proto3));
    let mut pending: Vec<_> = file.message_type.iter_mut().collect();
    while let Some(message) = pending.pop() {
        message.reserved_range.clear();
        message.extension.retain(|it| !defines_option(it));
        message
            .enum_type
            .iter_mut()
            .for_each(|it| relax_enum(it, is_proto3));
        separate_fields(message);
        pending.extend(&mut message.nested_type);
    }
    file
}

fn defines_option(extension: &FieldDescriptorProto) -> bool {
    let extended = extension.extendee().trim_start_matches('.');
    extended.starts_with("google.protobuf.") && extended.ends_with("Options")
}

/// Allows names such as `deleted` and `__deleted` in one message.
fn separate_fields(message: &mut DescriptorProto) {
    let mut seen = BTreeSet::new();
    let mut names = message.field.iter().flat_map(|field| {
        let names = field.name.iter().chain(&field.json_name);
        BTreeSet::from_iter(names.map(|it| it.replace('_', "").to_lowercase()))
    });
    if names.all(|name| seen.insert(name)) {
        return;
    }
    for field in &mut message.field {
        let unique = with_suffix(field.name(), field.number());
        field.json_name = field.name.replace(unique);
    }
    for oneof in &mut message.oneof_decl {
        oneof.name = Some(with_suffix(oneof.name(), "oneof"));
    }
}

/// Allows aliases, a symbol that another enum also has, and a first value other than zero.
fn relax_enum(it: &mut EnumDescriptorProto, is_proto3: bool) {
    it.reserved_range.clear();
    it.options.get_or_insert_default().allow_alias = Some(true);
    if is_proto3 {
        it.value.sort_by_key(|value| value.number() != 0);
        if let Some(first) = it.value.first().filter(|value| value.number() != 0) {
            // Java's default is the first value.
            let default = EnumValueDescriptorProto {
                name: Some(with_suffix(first.name(), "default")),
                number: Some(0),
                options: None,
            };
            it.value.insert(0, default);
        }
    }
    let scope = it.name().to_owned();
    for value in &mut it.value {
        value.name = Some(with_suffix(value.name(), &scope));
    }
}
