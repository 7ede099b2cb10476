//! `sasl.kerberos.principal.to.local.rules`, with the results of Kafka's `KerberosShortNamer`.

use regex_lite::{Captures, Regex};

use crate::regex::{Dialect, MissingGroup, Pattern, PatternError, Replacement};

/// `RULE:[count:format](filter)s/pattern/replacement/g/L`. Each part after `]` is optional.
const SYNTAX: &str = concat!(
    r"^RULE:\[(?<count>\d+):(?<format>[^\]]*)\]",
    r"(?:\((?<filter>[^)]*)\))?",
    r"(?:s/(?<pattern>[^/]*)/(?<replacement>[^/]*)/(?<all>g)?)?",
    r"/?(?<case>[LU])?$",
);

/// The first rule that cannot be parsed, counted from 1.
#[derive(Debug, thiserror::Error)]
pub(in crate::security::sasl) enum InvalidRule {
    #[error(
        "rule {0} is malformed; write DEFAULT or RULE:[count:format](filter)s/pattern/replacement/ \
         with no comma inside, and no `)` in the filter"
    )]
    Malformed(usize),
    #[error("rule {0} has a pattern that cannot be used: {1}")]
    Pattern(usize, PatternError),
}

/// Why a principal has no user name.
#[derive(Debug, thiserror::Error)]
pub(in crate::security::sasl) enum Unmapped {
    #[error("the principal is not of the form name@REALM or name/host@REALM")]
    Malformed,
    #[error("no rule matches the principal, and DEFAULT matches only the realm {0:?}")]
    NoRule(String),
    #[error("rule {0} refers to a component or a group that does not exist")]
    BadReference(usize),
    #[error("rule {0} leaves a `/` or `@` in the user name")]
    NotSimple(usize),
}

/// The rules in order. The first that matches a principal applies.
pub(in crate::security::sasl) struct Rules {
    rules: Vec<Rule>,
    default_realm: String,
}

enum Rule {
    /// The user name is the first component of a principal in the default realm.
    Default,
    Format(Box<Format>),
}

struct Format {
    component_count: usize,
    /// `$0` stands for the realm, and `$1` and `$2` for the components.
    format: String,
    filter: Option<Regex>,
    substitution: Option<Substitution>,
    case: Option<fn(&str) -> String>,
}

struct Substitution {
    /// `None` if it is invalid, which Kafka notices only when the pattern matches.
    replacement: Option<Replacement>,
    pattern: Regex,
    count_max: usize,
}

impl Rules {
    /// Parses rules that commas separate.
    pub(in crate::security::sasl) fn parse(
        text: &str,
        default_realm: &str,
    ) -> Result<Rules, InvalidRule> {
        let syntax = Regex::new(SYNTAX).expect("the syntax is a valid pattern");
        let rules = text.split(',').map(str::trim).zip(1..);
        let rules = rules.map(|(rule, number)| {
            if rule == "DEFAULT" {
                return Ok(Rule::Default);
            }
            let parts = syntax.captures(rule);
            let format = Format::new(&parts.ok_or(InvalidRule::Malformed(number))?, number)?;
            Ok(Rule::Format(Box::new(format)))
        });
        Ok(Rules {
            rules: rules.collect::<Result<_, _>>()?,
            default_realm: default_realm.to_owned(),
        })
    }

    /// Returns the user name of an authenticated principal.
    pub(in crate::security::sasl) fn apply(&self, principal: &str) -> Result<String, Unmapped> {
        let (name, realm) = principal.split_once('@').ok_or(Unmapped::Malformed)?;
        let parts: Vec<&str> = [realm].into_iter().chain(name.split('/')).collect();
        // A backslash escapes a separator within a component, which the rules could not
        // distinguish.
        if parts.len() > 3 || realm.contains(['/', '@']) || principal.contains('\\') {
            return Err(Unmapped::Malformed);
        }
        for (rule, number) in self.rules.iter().zip(1..) {
            let user = match rule {
                Rule::Default => (realm == self.default_realm).then(|| parts[1].to_owned()),
                Rule::Format(rule) => rule.apply(&parts, number)?,
            };
            if let Some(user) = user {
                return Ok(user);
            }
        }
        Err(Unmapped::NoRule(self.default_realm.clone()))
    }
}

impl Format {
    fn new(parts: &Captures<'_>, number: usize) -> Result<Format, InvalidRule> {
        let part = |name| parts.name(name).map(|it| it.as_str());
        let invalid = |error| InvalidRule::Pattern(number, error);
        let java = |text| Pattern::parse(text, Dialect::Java);
        let filter = part("filter").map(|it| java(it)?.whole());
        let pattern = part("pattern").map(|it| java(it)?.anywhere());
        let pattern = pattern.transpose().map_err(invalid)?;
        let count = parts["count"].parse().map(|count: i32| count as usize);
        Ok(Format {
            component_count: count.map_err(|_| InvalidRule::Malformed(number))?,
            format: parts["format"].to_owned(),
            filter: filter.transpose().map_err(invalid)?,
            substitution: pattern.map(|pattern| Substitution {
                replacement: Replacement::parse(
                    &parts["replacement"],
                    &pattern,
                    MissingGroup::Invalid,
                ),
                pattern,
                count_max: part("all").map_or(1, |_| usize::MAX),
            }),
            case: part("case").map(|case| match case {
                "L" => str::to_lowercase,
                _ => str::to_uppercase,
            }),
        })
    }

    /// `parts` has the realm and then the components. Returns `None` if the rule does not match.
    fn apply(&self, parts: &[&str], number: usize) -> Result<Option<String>, Unmapped> {
        if parts.len() - 1 != self.component_count {
            return Ok(None);
        }
        let mut user = expand(&self.format, parts).ok_or(Unmapped::BadReference(number))?;
        if self.filter.as_ref().is_some_and(|it| !it.is_match(&user)) {
            return Ok(None);
        }
        if let Some(substitution) = &self.substitution
            && substitution.pattern.is_match(&user)
        {
            let replacement = substitution.replacement.as_ref();
            let replacement = replacement.ok_or(Unmapped::BadReference(number))?;
            user = replacement.apply(&substitution.pattern, &user, substitution.count_max);
        }
        if user.contains(['/', '@']) {
            return Err(Unmapped::NotSimple(number));
        }
        Ok(Some(match self.case {
            Some(convert) => convert(&user),
            None => user,
        }))
    }
}

/// Replaces each `$n` in `format` with `parts[n]`.
fn expand(format: &str, parts: &[&str]) -> Option<String> {
    let mut chunks = format.split('$');
    let mut text = chunks.next()?.to_owned();
    for chunk in chunks {
        let rest = chunk.trim_start_matches(|c: char| c.is_ascii_digit());
        let index: usize = chunk[..chunk.len() - rest.len()].parse().ok()?;
        text.extend([*parts.get(index)?, rest]);
    }
    Some(text)
}
