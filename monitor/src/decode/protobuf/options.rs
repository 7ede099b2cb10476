//! Removes the options that do not affect data from `.proto` text.
//!
//! A registry accepts options without a definition, and values such as lists that protoc rejects.
//! `packed` is removed too, because readers accept both encodings.

use std::ops::Range;
use std::sync::LazyLock;

use anyhow::Result;
use regex_lite::Regex;

use crate::decode::json::check_depth;

/// Replaces options with spaces, so that errors keep their lines and columns.
pub(super) fn strip(text: &str) -> Result<String> {
    let spans = tokenize(text)?;
    let tokens: Vec<&str> = spans.iter().map(|it| &text[it.clone()]).collect();
    let mut bytes = text.as_bytes().to_vec();
    let mut erase = |range: Range<usize>| {
        spans[range]
            .iter()
            .for_each(|span| bytes[span.clone()].fill(b' '));
    };
    let mut start = 0;
    while start < tokens.len() {
        let is_statement = start == 0 || matches!(tokens[start - 1], ";" | "{" | "}");
        let closer = match tokens[start] {
            "option" if is_statement && tokens.get(start + 1) != Some(&"=") => ";",
            "[" => "]",
            _ => {
                start += 1;
                continue;
            }
        };
        let Some(end) = find(&tokens, start + 1, closer) else {
            break;
        };
        let (mut next, mut has_kept) = (start + 1, false);
        while next < end {
            let stop = find(&tokens[..end], next, ",").unwrap_or(end);
            let is_kept = matches!(tokens[next], "json_name" | "map_entry");
            if !is_kept {
                erase(next..stop);
            }
            if tokens[next - 1] == "," && !(is_kept && has_kept) {
                erase(next - 1..next);
            }
            (next, has_kept) = (stop + 1, has_kept || is_kept);
        }
        if !has_kept {
            erase(start..end + 1);
        }
        start = end + 1;
    }
    Ok(String::from_utf8(bytes)?)
}

/// Finds the next `wanted` outside brackets.
fn find(tokens: &[&str], start: usize, wanted: &str) -> Option<usize> {
    let mut depth = 0_usize;
    for (index, &token) in tokens.iter().enumerate().skip(start) {
        match token {
            _ if depth == 0 && token == wanted => return Some(index),
            "{" | "[" | "<" => depth += 1,
            "}" | "]" | ">" => depth = depth.checked_sub(1)?,
            _ => {}
        }
    }
    None
}

/// Returns the positions of all tokens but comments.
fn tokenize(text: &str) -> Result<Vec<Range<usize>>> {
    static TOKENS: LazyLock<Regex> = LazyLock::new(|| {
        let pattern =
            r#""(?:[^"\\]|\\.)*"?|'(?:[^'\\]|\\.)*'?|(?://|#).*|/\*(?s:.*?)(?:\*/|$)|\w+|\S"#;
        Regex::new(pattern).expect("the pattern is valid")
    });
    let (mut spans, mut brackets, mut dots) = (Vec::new(), 0_usize, 0);
    for token in TOKENS.find_iter(text) {
        match token.as_str() {
            "{" | "<" => brackets += 1,
            "}" | ">" => brackets = brackets.saturating_sub(1),
            "." => dots += 1,
            ";" | "=" | "," | ":" => dots = 0,
            other if other.starts_with("//") || other.starts_with("/*") => continue,
            _ => {}
        }
        // The compiler does not limit its recursion in the names and values of options.
        check_depth(brackets.max(dots))?;
        spans.push(token.range());
    }
    Ok(spans)
}
