//! The message types whose JSON is not an object of their fields.

use prost_reflect::{Kind, MessageDescriptor};

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Special {
    Any,
    /// A string, such as a timestamp.
    Text,
    /// The value of field 1.
    Wrapper,
    /// The value of the field that is set.
    Value,
    /// A number, from the fields with these numbers.
    Decimal {
        unscaled: u32,
        scale: u32,
    },
}

impl Special {
    pub(super) fn of(message: &MessageDescriptor) -> Option<Special> {
        // Kafka Connect's converter nests Debezium's type in the table's package or message.
        if message.full_name() == "confluent.type.Decimal"
            || (message.name() == "VariableScaleDecimal" && message.fields().len() == 2)
        {
            let number = |name, kind| {
                let field = message.get_field_by_name(name)?;
                (field.kind() == kind && !field.is_list()).then(|| field.number())
            };
            return Some(Special::Decimal {
                unscaled: number("value", Kind::Bytes)?,
                scale: number("scale", Kind::Int32)?,
            });
        }
        Some(
            match message.full_name().strip_prefix("google.protobuf.")? {
                "Any" => Special::Any,
                "Timestamp" | "Duration" | "FieldMask" => Special::Text,
                "Value" => Special::Value,
                "Struct" | "ListValue" | "BoolValue" | "BytesValue" | "StringValue"
                | "FloatValue" | "DoubleValue" | "Int32Value" | "Int64Value" | "UInt32Value"
                | "UInt64Value" => Special::Wrapper,
                _ => return None,
            },
        )
    }

    /// Returns whether an `Any` has this type under `value`, not as fields beside `@type`.
    pub(super) fn is_well_known(message: &MessageDescriptor) -> bool {
        !matches!(Special::of(message), None | Some(Special::Decimal { .. }))
    }
}

/// Finds the type of an `Any`'s content.
pub(super) fn content_type(any: &MessageDescriptor, url: &str) -> Option<MessageDescriptor> {
    any.parent_pool()
        .get_message_by_name(url.rsplit('/').next()?)
}
