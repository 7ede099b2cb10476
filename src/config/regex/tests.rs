//! Patterns against the results of `java.util.regex` (OpenJDK 17) and RE2/J 1.8.

use super::*;

/// Each line has the dialect, the pattern, and `null` if the Java library rejects it, or else texts
/// with the groups of `Matcher.matches`. The last field is our error for an unsupported pattern.
const RESULTS: &str = include_str!("java_results.jsonl");

type Matches = Vec<(String, Option<Vec<Option<String>>>)>;

#[test]
fn patterns_match_as_in_java_or_are_rejected_by_name() {
    for line in RESULTS.lines() {
        let (dialect, pattern, matches, unsupported): (String, String, Option<Matches>, String) =
            serde_json::from_str(line).unwrap();
        let dialect = match dialect.as_str() {
            "java" => Dialect::Java,
            _ => Dialect::Re2,
        };
        let compiled = Pattern::parse(&pattern, dialect).and_then(|it| it.whole());
        let Some(matches) = matches.filter(|_| unsupported.is_empty()) else {
            let error = compiled.expect_err(line).to_string();
            assert!(error.contains(&unsupported), "{line}: {error}");
            continue;
        };
        let regex = compiled.expect(line);
        let plain = Pattern::parse(&pattern, dialect).and_then(|it| it.without_captures().whole());
        let plain = plain.expect(line);
        for (text, expected) in matches {
            assert_eq!(plain.is_match(&text), expected.is_some(), "{pattern}");
            let groups = regex.captures(&text).map(|groups| {
                let groups = groups.iter().skip(1);
                groups.map(|it| Some(it?.as_str().to_owned())).collect()
            });
            assert_eq!(groups, expected, "{pattern} on {text:?}");
        }
    }
}

#[test]
fn syntax_that_only_the_previous_release_had_keeps_its_meaning() {
    for dialect in [Dialect::Java, Dialect::Re2] {
        for pattern in [r"(?P<n>a)", r"\u{61}", "(?R)a"] {
            let regex = Pattern::parse(pattern, dialect).unwrap().whole().unwrap();
            assert!(regex.is_match("a") && !regex.is_match("aa"), "{pattern}");
        }
    }
}

#[test]
fn size_and_nesting_are_limited() {
    for pattern in [
        "(".repeat(100_000),
        "[".repeat(100_000),
        "a".repeat(300_000),
    ] {
        let compiled = Pattern::parse(&pattern, Dialect::Java).and_then(|it| it.whole());
        let message = compiled.unwrap_err().to_string();
        assert!(message.contains("too deeply") || message.contains("longer"));
    }
}

#[test]
fn a_pattern_for_names_can_drop_its_captures() {
    let pattern = Pattern::parse(r"(a)(?P<n>(b|\())(?:c)(?m:$)", Dialect::Re2).unwrap();
    let regex = pattern.without_captures().whole().unwrap();
    assert_eq!(regex.captures_len(), 1);
    assert!(regex.is_match("a(c"));
}

#[test]
fn steps_count_each_position_at_which_a_state_can_be_reached() {
    for (pattern, expected) in [
        ("abc|de", 6),
        ("(a|bc)de", 4 + 2 * 2),
        ("a?b", 2 + 2),
        ("a{3}", 6),
        ("ab.*", 2 + 2 * 256),
        (".*ab.*", 6 * 256),
        ("((a{4294967295}){4294967295}){4294967295}", u64::MAX),
    ] {
        let steps = Pattern::parse(pattern, Dialect::Re2).unwrap().step_count();
        assert_eq!(steps, Some(expected), "{pattern}");
    }
}
