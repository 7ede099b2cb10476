//! Replacements in the syntax of Java's `Matcher`: `$1`, `${name}` and `\$`.

use regex_lite::{Captures, Regex};

/// What `$n` means if the pattern has no group `n`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum MissingGroup {
    Literal,
    Invalid,
}

pub(crate) struct Replacement(Vec<Part>);

enum Part {
    Literal(char),
    Group(usize),
}

impl Replacement {
    /// Returns `None` if `text` is invalid for `pattern`.
    pub(crate) fn parse(text: &str, pattern: &Regex, missing: MissingGroup) -> Option<Replacement> {
        let (mut chars, mut parts) = (text.chars().peekable(), Vec::new());
        while let Some(c) = chars.next() {
            let digit = chars.peek().and_then(|next| next.to_digit(10));
            parts.push(match (c, digit) {
                ('\\', _) => Part::Literal(chars.next()?),
                ('$', Some(digit)) if digit as usize >= pattern.captures_len() => {
                    (missing == MissingGroup::Literal).then_some(Part::Literal('$'))?
                }
                ('$', Some(_)) => {
                    let mut group = 0;
                    while let Some(digit) = chars.peek().and_then(|next| next.to_digit(10))
                        && group * 10 + (digit as usize) < pattern.captures_len()
                    {
                        group = group * 10 + digit as usize;
                        chars.next();
                    }
                    Part::Group(group)
                }
                ('$', None) => {
                    chars.next_if_eq(&'{')?;
                    let name = std::iter::from_fn(|| chars.next_if(|c| *c != '}'));
                    let name: String = name.collect();
                    chars.next()?;
                    let mut names = pattern.capture_names();
                    Part::Group(names.position(|it| it == Some(name.as_str()))?)
                }
                (c, _) => Part::Literal(c),
            });
        }
        Some(Replacement(parts))
    }

    /// Replaces the first `count_max` matches as Java does. Unlike `Regex::replace_all`, Java also
    /// counts an empty match directly after another match.
    pub(crate) fn apply(&self, pattern: &Regex, text: &str, count_max: usize) -> String {
        let (mut result, mut copied, mut from) = (String::new(), 0, 0);
        for _ in 0..count_max {
            let Some(groups) = pattern.captures_at(text, from) else {
                break;
            };
            let found = groups.get(0).expect("group 0 is the match");
            result.push_str(&text[copied..found.start()]);
            self.expand(&groups, &mut result);
            (copied, from) = (found.end(), found.end());
            if found.is_empty() {
                let Some(next) = text[from..].chars().next() else {
                    break;
                };
                from += next.len_utf8();
            }
        }
        result + &text[copied..]
    }

    fn expand(&self, groups: &Captures<'_>, result: &mut String) {
        for part in &self.0 {
            match part {
                Part::Literal(c) => result.push(*c),
                Part::Group(group) => result.extend(groups.get(*group).map(|it| it.as_str())),
            }
        }
    }
}
