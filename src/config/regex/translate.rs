//! Rewrites the structure of a pattern: groups, flags, anchors and repetitions.

use std::fmt::Write;
use std::ops::RangeInclusive;

use regex_lite::{Regex, RegexBuilder};

use super::escape::Escape;
use super::set::Set;
use super::shape::Shape;

/// The maximum size of a pattern, in bytes.
const PATTERN_SIZE_MAX: usize = 256 << 10;

/// The maximum nesting of groups, and of classes.
const DEPTH_MAX: usize = 50;

const GROUP_NAME_SIZE_MAX: usize = 255;

/// The default limit of a compiled pattern, in bytes.
const COMPILED_SIZE_MAX: usize = 10 << 20;

const JAVA_LINE_ENDS: &str = "\n\n\r\r\u{85}\u{85}\u{2028}\u{2029}";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Dialect {
    /// `java.util.regex`. Groups capture what they do there.
    Java,
    /// RE2, for patterns in requests. It also takes repeated repetitions such as `a**`.
    Re2,
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PatternError {
    #[error("{0}")]
    Invalid(&'static str),
    #[error("{0} are not supported")]
    Unsupported(&'static str),
    #[error("{0}")]
    Compile(String),
}

pub(super) type Parsed<T> = Result<T, PatternError>;

pub(super) fn invalid(reason: &'static str) -> PatternError {
    PatternError::Invalid(reason)
}

pub(super) fn unsupported(constructs: &'static str) -> PatternError {
    PatternError::Unsupported(constructs)
}

/// A translated pattern. Its groups keep their numbers and names.
pub struct Pattern {
    text: String,
    /// Why the pattern is not translated. `text` is then the pattern as written.
    untranslated: Option<PatternError>,
    compiled_size_max: usize,
    has_bare_comma: bool,
    step_count: Option<u64>,
}

impl Pattern {
    /// Translates a pattern. Release 0.2.0 read the syntax of `regex_lite`, so that applies to a
    /// pattern which Java would reject, and to any stored subscription that needs it.
    pub fn parse(pattern: &str, dialect: Dialect) -> Parsed<Pattern> {
        if pattern.len() > PATTERN_SIZE_MAX {
            return Err(invalid("it is longer than 256 KiB"));
        }
        let mut translator = Translator {
            dialect,
            characters: without_quoting(pattern),
            position: 0,
            flags: Flags::default(),
            text: String::new(),
            has_bare_comma: false,
        };
        let shape = translator.alternatives(0);
        let mut error = shape.clone().err();
        if error.is_none() && translator.peek().is_some() {
            error = Some(invalid("a `)` closes no group"));
        }
        let text = match error {
            Some(error @ PatternError::Unsupported(_)) if dialect == Dialect::Java => {
                return Err(error);
            }
            Some(_) => pattern.to_owned(),
            None => translator.text,
        };
        Ok(Pattern {
            text,
            step_count: shape
                .ok()
                .filter(|_| error.is_none())
                .map(|it| it.step_count),
            untranslated: error,
            compiled_size_max: COMPILED_SIZE_MAX,
            has_bare_comma: translator.has_bare_comma,
        })
    }

    /// Returns whether the pattern has an unescaped comma outside of classes and counts.
    pub fn has_bare_comma(&self) -> bool {
        self.has_bare_comma
    }

    /// Returns the most steps that matching a whole name of up to 255 characters takes, or `None`
    /// if the pattern has the syntax of release 0.2.0.
    pub fn step_count(&self) -> Option<u64> {
        self.step_count
    }

    /// Makes the groups capture nothing. A match otherwise needs memory for each pair of a group
    /// and a state, which is gigabytes for a long list of groups.
    pub fn without_captures(mut self) -> Pattern {
        if self.untranslated.is_some() {
            return self;
        }
        // A translation writes literal parentheses as numbers.
        let mut parts = self.text.split('(');
        let mut text = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let named = part.strip_prefix("?P<").and_then(|it| it.split_once('>'));
            let rest = named.map_or(part, |(_, rest)| rest);
            text.push_str(if rest.starts_with('?') { "(" } else { "(?:" });
            text.push_str(rest);
        }
        self.text = text;
        self
    }

    pub fn with_compiled_size_max(mut self, size: usize) -> Pattern {
        self.compiled_size_max = size;
        self
    }

    /// Compiles the pattern to match a whole text, as Java's `matches` does.
    pub fn whole(&self) -> Parsed<Regex> {
        if self.untranslated.is_some() {
            // Unbalanced parentheses could be valid inside the anchors.
            self.anywhere()?;
        }
        self.compile(&format!(r"\A(?:{})\z", self.text))
    }

    /// Compiles the pattern to match anywhere, as Java's `find` does.
    pub(crate) fn anywhere(&self) -> Parsed<Regex> {
        self.compile(&self.text)
    }

    fn compile(&self, text: &str) -> Parsed<Regex> {
        let built = (RegexBuilder::new(text).size_limit(self.compiled_size_max)).build();
        built.map_err(|error| {
            let untranslated = self.untranslated.clone();
            untranslated.unwrap_or_else(|| PatternError::Compile(error.to_string()))
        })
    }
}

/// Replaces the characters between `\Q` and `\E` with escape sequences.
fn without_quoting(pattern: &str) -> Vec<char> {
    let (mut result, mut rest) = (String::new(), pattern);
    while let Some((before, after)) = rest.split_once('\\') {
        result.push_str(before);
        if let Some(quoted) = after.strip_prefix('Q') {
            let (quoted, after) = quoted.split_once(r"\E").unwrap_or((quoted, ""));
            for character in quoted.chars() {
                _ = write!(result, r"\x{{{:x}}}", u32::from(character));
            }
            rest = after;
        } else {
            let mut after = after.chars();
            result.push('\\');
            result.extend(after.next());
            rest = after.as_str();
        }
    }
    result.chars().chain(rest.chars()).collect()
}

#[derive(Clone, Copy, Default)]
struct Flags {
    ignores_case: bool,
    has_comments: bool,
    dot_matches_all: bool,
    is_multiline: bool,
    has_unix_lines: bool,
}

pub(super) struct Translator {
    pub(super) dialect: Dialect,
    characters: Vec<char>,
    pub(super) position: usize,
    flags: Flags,
    /// The translation so far.
    text: String,
    has_bare_comma: bool,
}

impl Translator {
    pub(super) fn peek(&self) -> Option<char> {
        self.characters.get(self.position).copied()
    }

    pub(super) fn next(&mut self) -> Option<char> {
        self.peek().inspect(|_| self.position += 1)
    }

    pub(super) fn is_at(&self, text: &str) -> bool {
        let mut rest = self.characters[self.position..].iter();
        text.chars().all(|expected| rest.next() == Some(&expected))
    }

    /// Consumes the ASCII `text` if the pattern continues with it.
    pub(super) fn eat(&mut self, text: &str) -> bool {
        let is_there = self.is_at(text);
        if is_there {
            self.position += text.len();
        }
        is_there
    }

    pub(super) fn number(&mut self, radix: u32, digit_count: RangeInclusive<usize>) -> Option<u32> {
        let (mut number, mut count) = (0_u32, 0);
        while count < *digit_count.end()
            && let Some(digit) = self.peek().and_then(|it| it.to_digit(radix))
        {
            number = number.saturating_mul(radix).saturating_add(digit);
            (self.position, count) = (self.position + 1, count + 1);
        }
        digit_count.contains(&count).then_some(number)
    }

    pub(super) fn word(&mut self, size_max: usize) -> String {
        let rest = self.characters[self.position..].iter().take(size_max);
        let word: String =
            (rest.take_while(|it| it.is_ascii_alphanumeric() || **it == '_')).collect();
        self.position += word.len();
        word
    }

    pub(super) fn skip_comments(&mut self) {
        let mut is_in_comment = false;
        while self.flags.has_comments
            && let Some(character) = self.peek()
        {
            match character {
                '#' => is_in_comment = true,
                '\n' | '\r' => is_in_comment = false,
                '\t' | '\x0b' | '\x0c' | ' ' => {}
                _ if is_in_comment => {}
                _ => return,
            }
            self.position += 1;
        }
    }

    pub(super) fn check_depth(depth: usize) -> Parsed<()> {
        if depth > DEPTH_MAX {
            return Err(invalid("it is nested too deeply"));
        }
        Ok(())
    }

    pub(super) fn with_case(&self, set: Set) -> Set {
        if self.flags.ignores_case {
            set.with_both_cases()
        } else {
            set
        }
    }

    /// Returns the characters that a literal range matches.
    pub(super) fn literals(&self, low: char, high: char) -> Set {
        self.with_case(Set::range(low, high))
    }

    /// Translates up to the next unmatched `)`.
    fn alternatives(&mut self, depth: usize) -> Parsed<Shape> {
        Translator::check_depth(depth)?;
        let mut shape = self.sequence(depth)?;
        while self.eat("|") {
            self.text.push('|');
            shape = shape.or(self.sequence(depth)?);
        }
        Ok(shape)
    }

    /// Translates one alternative.
    fn sequence(&mut self, depth: usize) -> Parsed<Shape> {
        let mut shape = Shape::EMPTY;
        loop {
            self.skip_comments();
            if matches!(self.peek(), None | Some(')' | '|')) {
                return Ok(shape);
            }
            if let Some(atom) = self.atom(depth)? {
                shape = shape.then(self.repetitions(atom)?);
            }
        }
    }

    /// Returns `None` for a group that only sets flags.
    fn atom(&mut self, depth: usize) -> Parsed<Option<Shape>> {
        if let Some(anchor) = self.anchor()? {
            self.text.push_str(anchor);
            return Ok(Some(Shape::ANCHOR));
        }
        let is_counted = self.is_at("{");
        if self.quantifier().is_some() {
            // Java repeats an empty text there.
            if is_counted {
                return Err(unsupported("counts such as `{2}` that follow nothing"));
            }
            return Err(invalid(
                "a repetition such as `*` follows nothing; write `.*`",
            ));
        }
        self.has_bare_comma |= self.is_at(",");
        let is_re2 = self.dialect == Dialect::Re2;
        let set = match self.next().expect("the caller has seen a character") {
            '(' => return self.group(depth + 1),
            '[' => self.class(1)?,
            '.' if self.flags.dot_matches_all => Set::default().complement(),
            '.' if self.flags.has_unix_lines || is_re2 => Set::of("\n\n").complement(),
            '.' => Set::of(JAVA_LINE_ENDS).complement(),
            '{' if !is_re2 => return Err(invalid(r"a `{` starts no repetition; write `\{`")),
            '\\' => match self.escape()? {
                Escape::Character(character) => self.literals(character, character),
                Escape::Class(set) => set,
            },
            other => self.literals(other, other),
        };
        set.write(&mut self.text);
        Ok(Some(Shape::CHARACTER))
    }

    fn anchor(&mut self) -> Parsed<Option<&'static str>> {
        if self.dialect != Dialect::Re2 && self.is_at(r"\b{g}") {
            return Err(unsupported(r"boundaries such as `\b{g}`"));
        }
        let (start, end) = if self.flags.is_multiline {
            ("(?m:^)", "(?m:$)")
        } else {
            (r"\A", r"\z")
        };
        let anchors = [
            ("^", start),
            ("$", end),
            (r"\A", r"\A"),
            (r"\z", r"\z"),
            (r"\Z", r"\z"),
            (r"\b", r"(?:\b)"),
            (r"\B", r"\B"),
        ];
        let found = anchors.into_iter().find(|(written, _)| self.eat(written));
        Ok(found.map(|(_, translated)| translated))
    }

    /// Translates the part of a group after `(`.
    fn group(&mut self, depth: usize) -> Parsed<Option<Shape>> {
        let outer = self.flags;
        if ["?=", "?!", "?<=", "?<!"].iter().any(|it| self.is_at(it)) {
            return Err(unsupported("lookahead and lookbehind"));
        } else if self.is_at("?>") {
            return Err(unsupported("atomic groups"));
        } else if self.eat("?<") || self.eat("?P<") {
            let name = self.word(GROUP_NAME_SIZE_MAX);
            if name.is_empty() || !self.eat(">") {
                return Err(invalid("a group's name must have only letters and digits"));
            }
            _ = write!(self.text, "(?P<{name}>");
        } else if self.eat("?") {
            self.read_flags()?;
            if self.eat(")") {
                return Ok(None);
            }
            self.position += 1;
            self.text.push_str("(?:");
        } else {
            self.text.push('(');
        }
        let shape = self.alternatives(depth)?;
        if !self.eat(")") {
            return Err(invalid("a `(` is not closed"));
        }
        self.text.push(')');
        self.flags = outer;
        Ok(Some(shape))
    }

    /// Applies the flags up to the next `:` or `)`.
    fn read_flags(&mut self) -> Parsed<()> {
        let mut is_on = true;
        while !self.is_at(":") && !self.is_at(")") {
            match self.next() {
                Some('-') if is_on => is_on = false,
                Some('i') => self.flags.ignores_case = is_on,
                Some('x') => self.flags.has_comments = is_on,
                Some('s') => self.flags.dot_matches_all = is_on,
                Some('m') => self.flags.is_multiline = is_on,
                Some('d') => self.flags.has_unix_lines = is_on,
                // RE2's `U` swaps greedy and lazy, and its patterns only select names.
                Some('U') if self.dialect == Dialect::Re2 => {}
                Some('u' | 'U') if !is_on => {}
                Some('u' | 'U') => return Err(unsupported("the Unicode flags `u` and `U`")),
                _ => return Err(invalid("`(?` is followed by an unknown flag")),
            }
        }
        Ok(())
    }

    /// Reads `?`, `*`, `+` or `{m,n}`. Returns the least count, and the greatest if there is one.
    fn quantifier(&mut self) -> Option<(u32, Option<u32>)> {
        const DIGIT_COUNT: RangeInclusive<usize> = 1..=10;
        let start = self.position;
        let counts = match self.next() {
            Some('?') => Some((0, Some(1))),
            Some('*') => Some((0, None)),
            Some('+') => Some((1, None)),
            Some('{') => self.number(10, DIGIT_COUNT).and_then(|least| {
                let is_range = self.eat(",");
                let greatest = if is_range {
                    self.number(10, DIGIT_COUNT)
                } else {
                    Some(least)
                };
                self.eat("}").then_some((least, greatest))
            }),
            _ => None,
        };
        if counts.is_none() {
            self.position = start;
        }
        counts
    }

    /// Translates the quantifiers after an atom of this shape.
    fn repetitions(&mut self, mut shape: Shape) -> Parsed<Shape> {
        let is_java = self.dialect != Dialect::Re2;
        let mut is_repeated = false;
        self.skip_comments();
        while let Some((least, greatest)) = self.quantifier() {
            if is_java && is_repeated {
                return Err(unsupported("repetitions of a repetition, without a group,"));
            }
            // Java ends such a loop with an empty iteration, so `(.*)+` captures nothing.
            let loops = greatest.is_none_or(|count| count > 1);
            if is_java && loops && shape.may_be_empty() {
                return Err(unsupported("repetitions of a group that can match nothing"));
            }
            // `regex_lite` would drop the group, and with it a number.
            if is_java && greatest == Some(0) && self.text.ends_with(')') {
                return Err(unsupported("groups with the count `{0}`"));
            }
            shape = shape.repeated(least, greatest);
            let greatest = greatest.map(|count| count.to_string()).unwrap_or_default();
            _ = write!(self.text, "{{{least},{greatest}}}");
            self.skip_comments();
            if self.eat("?") {
                self.text.push('?');
            } else if is_java && self.is_at("+") {
                return Err(unsupported("possessive quantifiers such as `*+`"));
            }
            is_repeated = true;
            self.skip_comments();
        }
        Ok(shape)
    }
}
