//! Formats a distinguished name as Java's `X500Principal.getName()` does (RFC 2253), because that
//! text is the principal in Kafka's ACLs.

use std::fmt::Write;

use super::der::{self, Element};

/// The attribute types that have a keyword, by the content of their object identifier.
const KEYWORDS: [(&[u8], &str); 9] = [
    (&[0x55, 4, 3], "CN"),
    (&[0x55, 4, 6], "C"),
    (&[0x55, 4, 7], "L"),
    (&[0x55, 4, 8], "ST"),
    (&[0x55, 4, 9], "STREET"),
    (&[0x55, 4, 10], "O"),
    (&[0x55, 4, 11], "OU"),
    (
        &[0x09, 0x92, 0x26, 0x89, 0x93, 0xf2, 0x2c, 0x64, 1, 25],
        "DC",
    ),
    (
        &[0x09, 0x92, 0x26, 0x89, 0x93, 0xf2, 0x2c, 0x64, 1, 1],
        "UID",
    ),
];

/// Formats a DER-encoded name; `None` if it is malformed.
pub(super) fn format(name: &[u8]) -> Option<String> {
    let mut parts = Vec::new();
    for set in der::first(name)?.children()?.into_iter().rev() {
        let attributes: Option<Vec<_>> = set.children()?.into_iter().map(attribute).collect();
        parts.push(attributes?.join("+"));
    }
    Some(parts.join(","))
}

fn attribute(pair: Element<'_>) -> Option<String> {
    let [oid, value] = pair.children()?[..] else {
        return None;
    };
    let keyword = KEYWORDS.iter().find(|(known, _)| *known == oid.content);
    let mut text = match keyword {
        Some((_, keyword)) => (*keyword).to_owned(),
        None => dotted(oid.content)?,
    };
    text.push('=');
    match keyword.and_then(|_| string(value)) {
        Some(string) => escape(&string, &mut text),
        None => {
            text.push('#');
            for byte in value.encoded {
                let _ = write!(text, "{byte:02x}");
            }
        }
    }
    Some(text)
}

/// Decodes a string. Invalid text is `None` and so appears in hexadecimal: with replacement
/// characters, different subjects would become the same principal.
fn string(value: Element<'_>) -> Option<String> {
    let bytes = value.content;
    match value.tag {
        // UTF8String, PrintableString, IA5String and GeneralString.
        0x0c | 0x13 | 0x16 | 0x1b => String::from_utf8(bytes.to_vec()).ok(),
        // T61String.
        0x14 => Some(bytes.iter().copied().map(char::from).collect()),
        // BMPString.
        0x1e => {
            let (units, []) = bytes.as_chunks() else {
                return None;
            };
            let units = units.iter().copied().map(u16::from_be_bytes);
            char::decode_utf16(units).map(Result::ok).collect()
        }
        _ => None,
    }
}

fn escape(value: &str, text: &mut String) {
    let blanks = [' ', '\r'];
    let start = value.len() - value.trim_start_matches(blanks).len();
    let inner = start..value.trim_end_matches(blanks).len();
    for (index, c) in value.char_indices() {
        if c == '\0' {
            text.push_str("\\00");
            continue;
        }
        if ",=+<>#;\"\\".contains(c) || !inner.contains(&index) {
            text.push('\\');
        }
        text.push(c);
    }
}

fn dotted(oid: &[u8]) -> Option<String> {
    let mut numbers = Vec::new();
    for digits in oid.split_inclusive(|byte| byte & 0x80 == 0) {
        let add = |sum: u128, byte: &u8| Some(sum.checked_mul(128)? | u128::from(byte & 0x7f));
        numbers.push(digits.iter().try_fold(0, add)?);
    }
    // The first number holds two arcs.
    let (&first, rest) = numbers.split_first()?;
    let top = (first / 40).min(2);
    let mut text = format!("{top}.{}", first - top * 40);
    for number in rest {
        let _ = write!(text, ".{number}");
    }
    Some(text)
}
