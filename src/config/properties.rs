//! The syntax of `server.properties`: that of `java.util.Properties.load`.
//!
//! - A line ends at `\n`, `\r` or `\r\n`.
//! - Blank lines, and lines whose first visible character is `#` or `!`, are ignored.
//! - A line that ends in an odd number of backslashes continues on the next one, whose leading
//!   white space is dropped. A comment does not continue.
//! - The key ends at the first `=`, `:` or white space that no backslash precedes; white space
//!   around the separator is dropped, white space after the value is kept.
//! - `\t \n \r \f \uXXXX` are escapes; a backslash before anything else is dropped.

use std::iter::Peekable;
use std::str::Chars;

/// One `key = value`, in file order. A key may occur more than once.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Property {
    pub key: String,
    pub value: String,
    /// The line of the key, counted from 1.
    pub line: usize,
}

/// A line that does not follow the syntax.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{reason}")]
pub struct SyntaxError {
    /// Counted from 1.
    pub line: usize,
    pub reason: &'static str,
}

/// Parses a whole file.
pub fn parse(text: &str) -> Result<Vec<Property>, SyntaxError> {
    let mut properties = Vec::new();
    let mut lines = lines(text.strip_prefix('\u{feff}').unwrap_or(text)).enumerate();
    while let Some((index, line)) = lines.next() {
        // Java treats a lone backslash as a blank line, so a comment may follow it.
        if line.is_empty() || line == "\\" || line.starts_with(['#', '!']) {
            continue;
        }
        let mut logical = line.to_owned();
        while continues(&logical) {
            logical.pop();
            let Some((_, next)) = lines.next() else { break };
            logical.push_str(next);
        }
        let line = index + 1;
        let (key, value) = split(&logical).map_err(|reason| SyntaxError { line, reason })?;
        properties.push(Property { key, value, line });
    }
    Ok(properties)
}

/// The value of an environment variable, as Kafka's images read it from the file that they write.
pub(super) struct Unescaped {
    pub(super) value: String,
    /// Whether a backslash was dropped that was probably meant literally, as in `\w`.
    pub(super) has_lost_backslash: bool,
}

/// Applies the escapes and continuations of a value. Unlike in a file, a line break without a
/// backslash is part of the value.
pub(super) fn unescape(text: &str) -> Result<Unescaped, &'static str> {
    let (mut value, mut has_lost_backslash) = (String::new(), false);
    let mut chars = text.chars().peekable();
    while let Some(c) = chars.next() {
        match (c, chars.peek()) {
            ('\\', None) => return Err("the value ends with a backslash; write it as `\\\\`"),
            ('\\', Some('\r' | '\n')) => {
                chars.next_if_eq(&'\r');
                chars.next_if_eq(&'\n');
                skip_blank(&mut chars);
            }
            ('\\', Some(next)) => {
                has_lost_backslash |= !"\\tnrfu:=#!\" ".contains(*next);
                value.push(escape(&mut chars)?);
            }
            _ => value.push(c),
        }
    }
    Ok(Unescaped {
        value,
        has_lost_backslash,
    })
}

/// Splits `text` into lines without their terminators and leading white space.
fn lines(text: &str) -> impl Iterator<Item = &str> {
    text.split('\n')
        .flat_map(|line| line.strip_suffix('\r').unwrap_or(line).split('\r'))
        .map(|line| line.trim_start_matches(is_blank))
}

fn is_blank(c: char) -> bool {
    matches!(c, ' ' | '\t' | '\x0c')
}

fn continues(line: &str) -> bool {
    let backslashes = line.bytes().rev().take_while(|&b| b == b'\\').count();
    backslashes % 2 == 1
}

fn split(line: &str) -> Result<(String, String), &'static str> {
    let mut chars = line.chars().peekable();
    let mut key = String::new();
    while let Some(&c) = chars.peek() {
        if is_blank(c) || c == '=' || c == ':' {
            break;
        }
        chars.next();
        key.push(if c == '\\' { escape(&mut chars)? } else { c });
    }
    skip_blank(&mut chars);
    if chars.next_if(|&c| c == '=' || c == ':').is_some() {
        skip_blank(&mut chars);
    }
    let mut value = String::new();
    while let Some(c) = chars.next() {
        value.push(if c == '\\' { escape(&mut chars)? } else { c });
    }
    Ok((key, value))
}

fn skip_blank(chars: &mut Peekable<Chars<'_>>) {
    while chars.next_if(|&c| is_blank(c)).is_some() {}
}

/// Decodes the escape after a backslash. Continuation lines are already joined, so a character
/// always follows.
fn escape(chars: &mut Peekable<Chars<'_>>) -> Result<char, &'static str> {
    Ok(match chars.next() {
        Some('t') => '\t',
        Some('n') => '\n',
        Some('r') => '\r',
        Some('f') => '\x0c',
        Some('u') => unicode(chars)?,
        Some(c) => c,
        None => return Err("the file ends with a backslash; remove it"),
    })
}

/// Reads the digits of `\uXXXX`, and a second escape if the two form a surrogate pair. Java accepts
/// an unpaired surrogate, which becomes U+FFFD here.
fn unicode(chars: &mut Peekable<Chars<'_>>) -> Result<char, &'static str> {
    const MALFORMED: &str =
        "`\\u` needs four hexadecimal digits; write a literal backslash as `\\\\`";
    let mut code = hexadecimal(chars).ok_or(MALFORMED)?;
    let mut ahead = chars.clone();
    if (0xd800..0xdc00).contains(&code)
        && (ahead.next(), ahead.next()) == (Some('\\'), Some('u'))
        && let Some(low @ 0xdc00..0xe000) = hexadecimal(&mut ahead)
    {
        code = 0x10000 + ((code - 0xd800) << 10) + (low - 0xdc00);
        *chars = ahead;
    }
    Ok(char::from_u32(code).unwrap_or(char::REPLACEMENT_CHARACTER))
}

fn hexadecimal(chars: &mut Peekable<Chars<'_>>) -> Option<u32> {
    (0..4).try_fold(0, |sum, _| {
        let digit = chars.next()?.to_digit(16)?;
        Some(sum * 16 + digit)
    })
}
