//! `ssl.principal.mapping.rules`, as in Kafka's `SslPrincipalMapper`.

use regex_lite::Regex;

use crate::regex::{Dialect, MissingGroup, Pattern, PatternError, Replacement};

/// The first rule that cannot be parsed, counted from 1.
#[derive(Debug, thiserror::Error)]
#[error("rule {number} {problem}")]
pub(super) struct InvalidRule {
    number: usize,
    problem: RuleError,
}

/// What is wrong with a rule.
#[derive(Debug, thiserror::Error)]
enum RuleError {
    #[error(
        "is malformed; write DEFAULT or RULE:pattern/replacement/[LU], with `\\/` for a slash in \
         the pattern"
    )]
    Malformed,
    #[error("has a pattern that cannot be used: {0}")]
    Pattern(#[from] PatternError),
    #[error(
        "has an invalid replacement; write `$1` or `${{name}}` for a group of the pattern, and \
         `\\$` for a dollar sign"
    )]
    Replacement,
}

/// The rules in order. The first that matches a subject applies.
pub(super) struct Rules(Vec<Rule>);

enum Rule {
    /// The user name is the whole subject.
    Default,
    Replace(Replace),
}

struct Replace {
    /// The pattern, anchored at both ends.
    whole: Regex,
    pattern: Regex,
    replacement: Replacement,
    case: Option<fn(&str) -> String>,
}

impl Rules {
    /// Parses `DEFAULT` and `RULE:pattern/replacement/[LU]` entries, separated by commas.
    pub(super) fn parse(text: &str) -> Result<Rules, InvalidRule> {
        let is_separator = |c: char| c == ',' || c.is_whitespace();
        let (mut rest, mut rules) = (text.trim_start_matches(is_separator), Vec::new());
        while !rest.is_empty() {
            let number = rules.len() + 1;
            let (rule, after) = rule(rest).map_err(|problem| InvalidRule { number, problem })?;
            rules.push(rule);
            rest = after.trim_start_matches(is_separator);
        }
        if rules.is_empty() {
            rules.push(Rule::Default);
        }
        Ok(Rules(rules))
    }

    /// Returns the user name, or `None` if no rule matches.
    pub(super) fn apply(&self, subject: &str) -> Option<String> {
        self.0.iter().find_map(|rule| match rule {
            Rule::Default => Some(subject.to_owned()),
            Rule::Replace(rule) => rule.whole.is_match(subject).then(|| rule.apply(subject)),
        })
    }
}

/// Parses the rule at the start of `text`, and returns it with the remaining text.
fn rule(text: &str) -> Result<(Rule, &str), RuleError> {
    let (rule, rest) = match text.strip_prefix("DEFAULT") {
        Some(rest) => (Rule::Default, rest),
        None => {
            let rest = text.strip_prefix("RULE:").ok_or(RuleError::Malformed)?;
            let (pattern, rest) = until_slash(rest).ok_or(RuleError::Malformed)?;
            let (replacement, rest) = until_slash(rest).ok_or(RuleError::Malformed)?;
            let mut replace = Replace::new(pattern, replacement)?;
            replace.case = match rest.chars().next() {
                Some('L') => Some(str::to_lowercase as fn(&str) -> String),
                Some('U') => Some(str::to_uppercase as fn(&str) -> String),
                _ => None,
            };
            let rest = &rest[usize::from(replace.case.is_some())..];
            (Rule::Replace(replace), rest)
        }
    };
    match rest.trim_start().chars().next() {
        None | Some(',') => Ok((rule, rest)),
        Some(_) => Err(RuleError::Malformed),
    }
}

/// Splits `text` at the first slash that no backslash escapes.
fn until_slash(text: &str) -> Option<(&str, &str)> {
    let mut chars = text.char_indices();
    loop {
        match chars.next()? {
            (index, '/') => return Some((&text[..index], &text[index + 1..])),
            (_, '\\') => chars.next()?,
            other => other,
        };
    }
}

impl Replace {
    fn new(pattern: &str, replacement: &str) -> Result<Replace, RuleError> {
        let pattern = Pattern::parse(pattern, Dialect::Java)?;
        let compiled = pattern.anywhere()?;
        // As in Kafka, the number of a missing group is literal.
        let replacement = Replacement::parse(replacement, &compiled, MissingGroup::Literal);
        Ok(Replace {
            whole: pattern.whole()?,
            replacement: replacement.ok_or(RuleError::Replacement)?,
            pattern: compiled,
            case: None,
        })
    }

    fn apply(&self, subject: &str) -> String {
        let name = self.replacement.apply(&self.pattern, subject, usize::MAX);
        match self.case {
            Some(convert) => convert(&name),
            None => name,
        }
    }
}
