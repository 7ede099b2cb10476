//! Carries an error code in the text of a `ClientError`, whose variants cannot gain a field.
//!
//! A tag is a suffix, such as ` [Kafka error: GROUP_AUTHORIZATION_FAILED (30)]`. Only this module
//! writes and parses tags, and `Display` of the error omits them.

use std::sync::Arc;

use crate::types::KafkaErrorCode;

/// What a tag's code stands for.
#[derive(Clone, Copy)]
pub(super) enum Tag {
    /// The real code of a `Broker` error whose field says UNKNOWN_SERVER_ERROR.
    Broker,
    /// Makes an `Invalid` error an authentication failure. NONE if no broker sent a code.
    Authentication,
}

impl Tag {
    fn opening(self) -> &'static str {
        match self {
            Tag::Broker => " [Kafka error: ",
            Tag::Authentication => " [authentication error: ",
        }
    }
}

pub(super) fn append(tag: Tag, text: &str, code: KafkaErrorCode) -> Arc<str> {
    let name = code.name().unwrap_or("UNKNOWN");
    format!("{text}{}{name} ({})]", tag.opening(), code.code()).into()
}

/// Returns the text before the tag and the tag's code, or all of a text that has no such tag.
pub(super) fn split(tag: Tag, text: &str) -> (&str, Option<KafkaErrorCode>) {
    let parse = || {
        let (before, inside) = text.strip_suffix(")]")?.rsplit_once(tag.opening())?;
        let (_name, number) = inside.split_once(" (")?;
        Some((before, KafkaErrorCode::from_code(number.parse().ok()?)))
    };
    parse().map_or((text, None), |(before, code)| (before, Some(code)))
}
