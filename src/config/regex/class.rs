//! Character classes in brackets.

use super::escape::Escape;
use super::set::Set;
use super::translate::{Dialect, Parsed, Translator, invalid, unsupported};

/// The most characters in the name of a POSIX class.
const NAME_SIZE_MAX: usize = 6;

impl Translator {
    /// Reads the part of a class after `[`. In Java, `^` negates the result of all `&&`.
    pub(super) fn class(&mut self, depth: usize) -> Parsed<Set> {
        Translator::check_depth(depth)?;
        let is_negated = self.eat("^");
        let mut set = self.union(depth, true)?;
        while self.eat("&&") {
            set = set.intersection(self.union(depth, false)?);
        }
        self.position += 1;
        Ok(if is_negated { set.complement() } else { set })
    }

    /// Reads items up to the next `]` or `&&`.
    fn union(&mut self, depth: usize, is_first: bool) -> Parsed<Set> {
        let is_java = self.dialect != Dialect::Re2;
        let (mut set, mut is_empty) = (Set::default(), true);
        loop {
            self.skip_comments();
            let is_at_operator = is_java && self.is_at("&&");
            // A `]` at the start of a class is a literal.
            if is_at_operator || (self.is_at("]") && !(is_first && is_empty)) {
                if is_empty || (is_at_operator && self.is_at("&&&")) {
                    return Err(unsupported("intersections (`&&`) with an empty side"));
                }
                return Ok(set);
            }
            if let Some(named) = self.posix_class()? {
                set.add(named);
            } else if is_java && self.eat("[") {
                set.add(self.class(depth + 1)?);
            } else if !is_first && self.is_at("&") {
                // Java ends the right side of `&&` here.
                return Err(unsupported("unescaped `&` characters after `&&`"));
            } else {
                set.add(self.range()?);
            }
            is_empty = false;
        }
    }

    /// Reads `[:name:]` or `[:^name:]`, if the pattern continues with one.
    fn posix_class(&mut self) -> Parsed<Option<Set>> {
        let start = self.position;
        if self.eat("[:") {
            let is_negated = self.eat("^");
            let name = self.word(NAME_SIZE_MAX);
            if let Some(set) = Set::posix(&name).filter(|_| self.eat(":]")) {
                if self.dialect == Dialect::Java {
                    // Java reads it as a list of characters.
                    return Err(unsupported(
                        r"classes such as `[:alpha:]` (write `\p{Alpha}`)",
                    ));
                }
                let set = self.with_case(set);
                return Ok(Some(if is_negated { set.complement() } else { set }));
            }
        }
        self.position = start;
        Ok(None)
    }

    fn range(&mut self) -> Parsed<Set> {
        // Java reads `\v` as one character if it starts a range.
        let low = if self.is_at(r"\v-") {
            self.position += 2;
            Escape::Character('\x0b')
        } else {
            self.member()?
        };
        let low = match low {
            Escape::Character(low) => low,
            Escape::Class(set) => return Ok(set),
        };
        self.skip_comments();
        let is_literal = self.is_at("-]") || (self.dialect != Dialect::Re2 && self.is_at("-["));
        if is_literal || !self.eat("-") {
            return Ok(self.literals(low, low));
        }
        self.skip_comments();
        match self.member()? {
            Escape::Character(high) if low <= high => Ok(self.literals(low, high)),
            _ => Err(invalid("a range in a class is reversed or incomplete")),
        }
    }

    fn member(&mut self) -> Parsed<Escape> {
        match self.next() {
            Some('\\') => self.escape(),
            Some(other) => Ok(Escape::Character(other)),
            None => Err(invalid("a `[` is not closed")),
        }
    }
}
