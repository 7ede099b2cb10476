//! Escape sequences that stand for characters.

use super::set::Set;
use super::translate::{Dialect, Parsed, Translator, invalid, unsupported};

const HORIZONTAL_SPACE: &str = "\t\t  \u{a0}\u{a0}\u{1680}\u{1680}\u{180e}\u{180e}\u{2000}\u{200a}\
                                \u{202f}\u{202f}\u{205f}\u{205f}\u{3000}\u{3000}";
const VERTICAL_SPACE: &str = "\n\r\u{85}\u{85}\u{2028}\u{2029}";

/// The names in `\p{...}` that Java limits to ASCII.
const POSIX_NAMES: [&str; 13] = [
    "ASCII", "Alnum", "Alpha", "Blank", "Cntrl", "Digit", "Graph", "Lower", "Print", "Punct",
    "Space", "Upper", "XDigit",
];

pub(super) enum Escape {
    Character(char),
    Class(Set),
}

impl Translator {
    /// Reads the part of an escape sequence after the backslash.
    pub(super) fn escape(&mut self) -> Parsed<Escape> {
        let letter = self.next().ok_or(invalid("it ends with a backslash"))?;
        if let Some(set) = self.class_escape(letter.to_ascii_lowercase())? {
            let set = self.with_case(set);
            let is_negated = letter.is_ascii_uppercase();
            return Ok(Escape::Class(if is_negated {
                set.complement()
            } else {
                set
            }));
        }
        let is_re2 = self.dialect == Dialect::Re2;
        let code = match letter {
            'a' => Some(7),
            'e' => Some(0x1b),
            'f' => Some(0xc),
            'n' => Some(0xa),
            'r' => Some(0xd),
            't' => Some(9),
            'v' => Some(0xb),
            'c' => self.next().map(|it| u32::from(it) ^ 64),
            'u' => self.utf16(),
            'x' if self.eat("{") => self.number(16, 1..=8).filter(|_| self.eat("}")),
            'x' => self.number(16, 2..=2),
            '0' if is_re2 => self.number(8, 0..=2),
            '0' if matches!(self.peek(), Some('0'..='3')) => self.number(8, 1..=3),
            '0' => self.number(8, 1..=2),
            '1'..='7' if is_re2 && matches!(self.peek(), Some('0'..='7')) => {
                self.position -= 1;
                self.number(8, 2..=3)
            }
            '1'..='9' | 'k' => return Err(unsupported("backreferences")),
            'G' | 'N' | 'R' | 'X' => return Err(unsupported(r"`\G`, `\N`, `\R` and `\X`")),
            letter if letter.is_ascii_alphabetic() => None,
            other => Some(other.into()),
        };
        let character = code.and_then(char::from_u32).map(Escape::Character);
        character.ok_or(invalid("an escape sequence is unknown or incomplete"))
    }

    fn class_escape(&mut self, letter: char) -> Parsed<Option<Set>> {
        let is_re2 = self.dialect == Dialect::Re2;
        Ok(match letter {
            'd' => Set::posix("digit"),
            'w' => Set::posix("word"),
            's' if is_re2 => Some(Set::of("\t\n\x0c\r  ")),
            's' => Set::posix("space"),
            'h' if !is_re2 => Some(Set::of(HORIZONTAL_SPACE)),
            'v' if !is_re2 => Some(Set::of(VERTICAL_SPACE)),
            'p' => {
                let mut names = POSIX_NAMES.iter();
                let name = names.find(|name| !is_re2 && self.eat(&format!("{{{name}}}")));
                let name = name.ok_or(unsupported(r"Unicode classes such as `\p{L}`"))?;
                Set::posix(&name.to_ascii_lowercase())
            }
            _ => None,
        })
    }

    /// Reads the digits of `\uXXXX`, and a second such escape after a high surrogate.
    fn utf16(&mut self) -> Option<u32> {
        let first = self.number(16, 4..=4)?;
        if !(0xd800..0xdc00).contains(&first) || !self.eat(r"\u") {
            return Some(first);
        }
        let units = [first as u16, self.number(16, 4..=4)? as u16];
        char::decode_utf16(units).next()?.ok().map(u32::from)
    }
}
