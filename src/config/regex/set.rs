//! Sets of characters, and the named ones.

use std::fmt::Write;

const SURROGATES: (u32, u32) = (0xd800, 0xdfff);

/// Inclusive ranges of code points, in any order and possibly overlapping.
#[derive(Clone, Default)]
pub(super) struct Set(Vec<(u32, u32)>);

impl Set {
    pub(super) fn range(low: char, high: char) -> Set {
        Set(vec![(low.into(), high.into())])
    }

    /// Builds a set from the first and the last character of each range, as in `"azAZ"`.
    pub(super) fn of(bounds: &str) -> Set {
        let bounds: Vec<u32> = bounds.chars().map(u32::from).collect();
        Set(bounds
            .as_chunks()
            .0
            .iter()
            .map(|&[first, last]| (first, last))
            .collect())
    }

    /// Returns the ASCII class with this lowercase POSIX name.
    pub(super) fn posix(name: &str) -> Option<Set> {
        Some(Set::of(match name {
            "alnum" => "09AZaz",
            "alpha" => "AZaz",
            "ascii" => "\0\x7f",
            "blank" => "\t\t  ",
            "cntrl" => "\0\x1f\x7f\x7f",
            "digit" => "09",
            "graph" => "!~",
            "lower" => "az",
            "print" => " ~",
            "punct" => "!/:@[`{~",
            "space" => "\t\r  ",
            "upper" => "AZ",
            "word" => "09AZ__az",
            "xdigit" => "09AFaf",
            _ => return None,
        }))
    }

    pub(super) fn add(&mut self, other: Set) {
        self.0.extend(other.0);
    }

    pub(super) fn complement(mut self) -> Set {
        self.0.sort_unstable();
        let (mut gaps, mut next) = (Vec::new(), 0);
        for (low, high) in self.0 {
            if low > next {
                gaps.push((next, low - 1));
            }
            next = next.max(high + 1);
        }
        if next <= char::MAX.into() {
            gaps.push((next, char::MAX.into()));
        }
        Set(gaps)
    }

    pub(super) fn intersection(self, other: Set) -> Set {
        let mut outside = self.complement();
        outside.add(other.complement());
        outside.complement()
    }

    /// Adds the other case of each ASCII letter.
    pub(super) fn with_both_cases(mut self) -> Set {
        let letters = self.clone().intersection(Set::of("AZaz"));
        let flipped = letters.0.iter().map(|(low, high)| (low ^ 32, high ^ 32));
        self.0.extend(flipped);
        self
    }

    /// Appends the set in the syntax of `regex_lite`.
    pub(super) fn write(self, text: &mut String) {
        let mut outside = self.complement();
        outside.0.push(SURROGATES);
        match &outside.complement().0[..] {
            [] => text.push_str(r"[^\s\S]"),
            [(low, high)] if low == high => _ = write!(text, r"\x{{{low:x}}}"),
            ranges => {
                text.push('[');
                for (low, high) in ranges {
                    _ = write!(text, r"\x{{{low:x}}}-\x{{{high:x}}}");
                }
                text.push(']');
            }
        }
    }
}
