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
        for (text, expected) in matches {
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
