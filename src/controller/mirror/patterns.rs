//! Checks the patterns that select a mirror's topics and groups.

use ringlog_config::regex::{Dialect, Pattern};
use ringlog_protocol::MirrorSpec;
use ringlog_state::metadata::mirror_pattern;

use super::request::MirrorRejection;

/// A pattern that equals the `stored` one may have commas, so that a mirror of release 0.5.0 or
/// earlier can still be changed and split.
pub(super) fn check_patterns(
    spec: &MirrorSpec,
    stored: Option<&MirrorSpec>,
) -> Result<(), MirrorRejection> {
    for (what, pattern) in patterns(spec) {
        let Some(text) = pattern else { continue };
        mirror_pattern(text).map_err(|error| {
            MirrorRejection::invalid(format!(
                "The pattern for {what} is not a valid regular expression: {error}"
            ))
        })?;
        if stored.is_none_or(|it| !patterns(it).contains(&(what, pattern))) {
            reject_comma_list(what, text)?;
        }
    }
    Ok(())
}

/// Rejects a list in MirrorMaker's syntax, which is a valid pattern that matches none of its names.
pub(super) fn reject_comma_list(what: &str, pattern: &str) -> Result<(), MirrorRejection> {
    if Pattern::parse(pattern, Dialect::Re2).is_ok_and(|it| it.has_bare_comma()) {
        return Err(MirrorRejection::invalid(format!(
            "The pattern for {what} is one regular expression, not a list with commas. Separate \
             the names with | and no spaces, as in 'orders|logs-.*'. To match a comma, write [,]."
        )));
    }
    Ok(())
}

fn patterns(spec: &MirrorSpec) -> [(&'static str, Option<&str>); 4] {
    [
        ("topics", Some(spec.topics.as_str())),
        ("groups", spec.groups.as_deref()),
        ("exclusions", spec.excluded_topics.as_deref()),
        ("skips", spec.skippable_topics.as_deref()),
    ]
}
