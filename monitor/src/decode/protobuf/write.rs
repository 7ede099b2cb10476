//! Converts JSON, as `read` writes it, to a Protobuf message.

use std::collections::BTreeMap;

use anyhow::Result;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use prost_reflect::prost::Message;
use prost_reflect::{DynamicMessage, Kind, MessageDescriptor};
use serde_json::json;
use serde_json::value::{RawValue, to_raw_value};

use super::relax::with_suffix;
use super::special::{Special, content_type};
use crate::decode::decimal;
use crate::decode::json::check_depth;

/// JSON as text, which keeps decimals exact.
type Raw = Box<RawValue>;

pub(in crate::decode) fn encode(message: &MessageDescriptor, json: &str) -> Result<Vec<u8>> {
    let mut json: Raw = serde_json::from_str(json)?;
    canonicalize(&Kind::Message(message.clone()), &mut json, 0)?;
    Ok(DynamicMessage::deserialize(message.clone(), &*json)?.encode_to_vec())
}

/// Replaces decimals with their fields, and the symbols of enums with their numbers. Whatever does
/// not fit its type is left for the deserializer to reject.
fn canonicalize(kind: &Kind, json: &mut Raw, depth: usize) -> Result<()> {
    check_depth(depth)?;
    match (kind, json.get().bytes().next()) {
        (Kind::Message(_) | Kind::Enum(_), Some(b'[')) => {
            let mut items: Vec<Raw> = serde_json::from_str(json.get())?;
            for item in &mut items {
                canonicalize(kind, item, depth + 1)?;
            }
            *json = to_raw_value(&items)?;
        }
        (Kind::Enum(it), Some(b'"')) => {
            let symbol: String = serde_json::from_str(json.get())?;
            if let Some(value) = it.get_value_by_name(&with_suffix(&symbol, it.name())) {
                *json = to_raw_value(&value.number())?;
            }
        }
        (Kind::Message(message), Some(b'{')) => object(message, json, depth + 1)?,
        (Kind::Message(message), Some(b'-' | b'0'..=b'9'))
            if matches!(Special::of(message), Some(Special::Decimal { .. })) =>
        {
            let number = decimal::parse(json.get())?;
            let (unscaled, scale) = decimal::split(&number);
            let mut fields = json!({ "value": BASE64_STANDARD.encode(unscaled), "scale": scale });
            if message.get_field_by_name("precision").is_some() {
                fields["precision"] = number.digits().into();
            }
            *json = to_raw_value(&fields)?;
        }
        _ => {}
    }
    Ok(())
}

fn object(message: &MessageDescriptor, json: &mut Raw, depth: usize) -> Result<()> {
    let mut entries: BTreeMap<String, Raw> = serde_json::from_str(json.get())?;
    let content = match (Special::of(message), entries.get("@type")) {
        (Some(Special::Any), Some(url)) => {
            content_type(message, &serde_json::from_str::<String>(url.get())?)
        }
        (Some(_), _) => return Ok(()),
        (None, _) => None,
    };
    let message = content.as_ref().unwrap_or(message);
    for (key, value) in &mut entries {
        let kind = if message.is_map_entry() {
            Some(message.map_entry_value_field().kind())
        } else if content.is_some() && Special::is_well_known(message) {
            Some(Kind::Message(message.clone()))
        } else {
            let field = message
                .get_field_by_json_name(key)
                .or(message.get_field_by_name(key));
            let extension = || Some(message.get_extension_by_json_name(key)?.kind());
            field.map(|it| it.kind()).or_else(extension)
        };
        if let Some(kind) = kind {
            canonicalize(&kind, value, depth)?;
        }
    }
    *json = to_raw_value(&entries)?;
    Ok(())
}
