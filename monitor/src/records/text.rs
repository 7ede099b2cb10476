//! Converts between record bytes and text.

use std::borrow::Cow;
use std::fmt::Write;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::Serialize;
use serde::de::IgnoredAny;

/// Deeper levels of JSON get no further indentation, which bounds the size of the result.
const INDENT_DEPTH_MAX: usize = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Encoding {
    Utf8,
    Base64,
}

/// Bytes in a form that JSON can hold without loss.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Payload<'a> {
    pub(crate) encoding: Encoding,
    pub(crate) data: Cow<'a, str>,
}

impl Payload<'_> {
    pub(crate) fn new(bytes: &[u8]) -> Payload<'_> {
        let (encoding, data) = match Payload::text(bytes) {
            Some(text) => (Encoding::Utf8, text.into()),
            None => (Encoding::Base64, BASE64_STANDARD.encode(bytes).into()),
        };
        Payload { encoding, data }
    }

    /// Returns the bytes as text if they are UTF-8 without control characters other than spacing.
    pub(crate) fn text(bytes: &[u8]) -> Option<&str> {
        let is_binary = |byte: &u8| *byte < b' ' && !b"\t\n\r".contains(byte);
        let text = std::str::from_utf8(bytes).ok();
        text.filter(|_| !bytes.iter().any(is_binary))
    }
}

/// Formats bytes as `hexdump -C` does.
pub(crate) fn hex_dump(bytes: &[u8]) -> String {
    let mut out = String::new();
    for (line, chunk) in bytes.chunks(16).enumerate() {
        _ = write!(out, "{:08x} ", line * 16);
        for column in 0..16 {
            out.push_str(if column == 8 { "  " } else { " " });
            match chunk.get(column) {
                Some(byte) => _ = write!(out, "{byte:02x}"),
                None => out.push_str("  "),
            }
        }
        let printable = |&byte: &u8| match byte {
            b' '..=b'~' => char::from(byte),
            _ => '.',
        };
        out.push_str("  |");
        out.extend(chunk.iter().map(printable));
        out.push_str("|\n");
    }
    out
}

/// Parses pairs of hexadecimal digits, ignoring white space.
pub(crate) fn parse_hex(text: &str) -> Option<Vec<u8>> {
    let digits = text.chars().filter(|c| !c.is_whitespace());
    let digits: Vec<u32> = digits.map(|c| c.to_digit(16)).collect::<Option<_>>()?;
    let pairs = digits.chunks(2);
    let bytes = pairs.map(|pair| u8::try_from(pair[0] * 16 + pair.get(1)?).ok());
    bytes.collect()
}

/// Indents a JSON object or array. Unlike parsing and printing, this keeps the order of keys,
/// repeated keys and the digits of large numbers.
pub(crate) fn indent_json(text: &str) -> Option<String> {
    if !text.trim_start().starts_with(['{', '[']) {
        return None;
    }
    serde_json::from_str::<IgnoredAny>(text).ok()?;
    let (mut out, mut depth, mut chars) = (String::new(), 0, text.chars().peekable());
    let new_line = |out: &mut String, depth: usize| {
        out.push('\n');
        out.push_str(&"  ".repeat(depth.min(INDENT_DEPTH_MAX)));
    };
    while let Some(c) = chars.next() {
        if matches!(c, '}' | ']') {
            depth -= 1;
            new_line(&mut out, depth);
        }
        out.extend(Some(c).filter(|c| !c.is_whitespace()));
        match c {
            '"' => {
                while let Some(c) = chars.next() {
                    out.push(c);
                    match c {
                        '\\' => out.extend(chars.next()),
                        '"' => break,
                        _ => {}
                    }
                }
            }
            '{' | '[' => {
                while chars.next_if(|c| c.is_whitespace()).is_some() {}
                if let Some(end) = chars.next_if(|c| matches!(c, '}' | ']')) {
                    out.push(end);
                } else {
                    depth += 1;
                    new_line(&mut out, depth);
                }
            }
            ',' => new_line(&mut out, depth),
            ':' => out.push(' '),
            _ => {}
        }
    }
    Some(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn indenting_changes_only_white_space() {
        let text = r#" {"z":12345678901234567890123,"a":[ ],"z":["x\", {",{}]}"#;
        let expected = "{\n  \"z\": 12345678901234567890123,\n  \"a\": [],\n  \"z\": [\n    \
                        \"x\\\", {\",\n    {}\n  ]\n}";
        assert_eq!(indent_json(text).as_deref(), Some(expected));
        for text in ["", "12", "{", "[1]]", "plain"] {
            assert_eq!(indent_json(text), None, "{text}");
        }
    }

    #[test]
    fn binary_data_is_base64_and_hex_is_strict() {
        assert_eq!(Payload::new("é\n".as_bytes()).encoding, Encoding::Utf8);
        assert_eq!(Payload::new(b"\0\0\0\x01").data, "AAAAAQ==");
        assert_eq!(parse_hex("00 fF\n10"), Some(vec![0, 255, 16]));
        assert_eq!((parse_hex("0"), parse_hex("0g")), (None, None));
        assert!(hex_dump(b"A\xff").starts_with("00000000  41 ff "));
        assert!(hex_dump(b"A\xff").ends_with(" |A.|\n"));
    }
}
