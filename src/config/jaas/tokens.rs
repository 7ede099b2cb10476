//! Splits JAAS text as Kafka's and the JDK's configurations of `StreamTokenizer` do.
//!
//! Java also rejects some unquoted values, such as numbers. They are words here.

use std::iter::Peekable;
use std::str::Chars;

#[derive(PartialEq, Eq)]
pub(super) enum Token {
    /// A word or a quoted string.
    Text(String),
    Symbol(char),
}

pub(super) struct Tokens<'a> {
    characters: Peekable<Chars<'a>>,
    /// The characters that are tokens by themselves.
    symbols: &'static str,
    /// The line of the latest token, from 1.
    pub(super) line: usize,
}

impl<'a> Tokens<'a> {
    pub(super) fn new(text: &'a str, symbols: &'static str) -> Tokens<'a> {
        Tokens {
            characters: text.chars().peekable(),
            symbols,
            line: 1,
        }
    }

    pub(super) fn next(&mut self) -> Result<Option<Token>, String> {
        while let Some(first) = self.character() {
            let token = match first {
                '\0'..=' ' => continue,
                '/' => {
                    self.skip_comment();
                    continue;
                }
                '"' | '\'' => Token::Text(self.quoted(first)?),
                _ if self.symbols.contains(first) => Token::Symbol(first),
                _ => {
                    let symbols = self.symbols;
                    let ends_word = |c: char| c <= ' ' || symbols.contains(c) || "/\"'".contains(c);
                    let rest = std::iter::from_fn(|| self.characters.next_if(|c| !ends_word(*c)));
                    Token::Text(std::iter::once(first).chain(rest).collect())
                }
            };
            return Ok(Some(token));
        }
        Ok(None)
    }

    /// Reads one character, and counts lines.
    fn character(&mut self) -> Option<char> {
        let character = self.characters.next()?;
        if character == '\n' || (character == '\r' && self.characters.peek() != Some(&'\n')) {
            self.line += 1;
        }
        Some(character)
    }

    /// Skips `/* ... */`, or the rest of the line after any other `/`.
    fn skip_comment(&mut self) {
        let is_block = self.characters.next_if_eq(&'*').is_some();
        while let Some(c) = self.character() {
            let ends_block = is_block && c == '*' && self.characters.next_if_eq(&'/').is_some();
            if ends_block || (!is_block && matches!(c, '\n' | '\r')) {
                return;
            }
        }
    }

    fn quoted(&mut self, quote: char) -> Result<String, String> {
        let mut text = String::new();
        loop {
            match self.characters.next() {
                Some(c) if c == quote => return Ok(text),
                Some('\\') => text.extend(escaped(&mut self.characters)),
                None | Some('\n' | '\r') => {
                    return Err(format!(
                        "a quoted value is not closed; add the final {quote}"
                    ));
                }
                Some(c) => text.push(c),
            }
        }
    }
}

/// Reads the part of an escape sequence after the backslash.
fn escaped(characters: &mut Peekable<Chars<'_>>) -> Option<char> {
    Some(match characters.next()? {
        'a' => '\x07',
        'b' => '\x08',
        'f' => '\x0c',
        'n' => '\n',
        'r' => '\r',
        't' => '\t',
        'v' => '\x0b',
        first @ '0'..='7' => {
            let more = if first <= '3' { 2 } else { 1 };
            let digits = std::iter::from_fn(|| characters.next_if(|c| c.is_digit(8))).take(more);
            let digits = std::iter::once(first).chain(digits);
            char::from(digits.fold(0, |code: u8, digit| code * 8 + (digit as u8 - b'0')))
        }
        other => other,
    })
}
