//! Rules for documents: links lead somewhere, and nothing is left unfinished.

use super::Finding;

/// Checks the relative links of a Markdown file, and their anchors. `anchors_of` takes a path
/// relative to the root, and returns `None` if it does not exist.
pub(super) fn check(
    path: &str,
    text: &str,
    anchors_of: impl Fn(&str) -> Option<Vec<String>>,
) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (index, line) in prose_lines(text) {
        for target in links(line) {
            let (file, anchor) = target.split_once('#').unwrap_or((target, ""));
            let known = match file {
                "" => Some(anchors(text)),
                _ => resolve(path, file).and_then(|file| anchors_of(&file)),
            };
            let problem = match known {
                None => "leads nowhere",
                Some(known) if anchor.is_empty() || known.iter().any(|it| it == anchor) => continue,
                Some(_) => "matches no heading",
            };
            findings.push(Finding {
                path: path.to_owned(),
                line: index + 1,
                text: format!("the link to `{target}` {problem}; correct or remove it"),
            });
        }
    }
    findings
}

/// Returns the anchors that GitHub gives to the headings of a Markdown file.
pub(super) fn anchors(text: &str) -> Vec<String> {
    let mut anchors = Vec::new();
    for (_, line) in prose_lines(text).filter(|(_, line)| line.starts_with('#')) {
        let Some(title) = line.trim_start_matches('#').strip_prefix(' ') else {
            continue;
        };
        let mut base = title.trim().to_lowercase().replace(' ', "-");
        base.retain(|c| c.is_alphanumeric() || c == '-' || c == '_');
        let (mut anchor, mut repetition) = (base.clone(), 0);
        while anchors.contains(&anchor) {
            repetition += 1;
            anchor = format!("{base}-{repetition}");
        }
        anchors.push(anchor);
    }
    anchors
}

/// Returns the lines outside code blocks, with their indexes.
fn prose_lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut in_code = false;
    text.lines().enumerate().filter(move |(_, line)| {
        in_code ^= line.trim_start().starts_with("```");
        !in_code
    })
}

/// Returns the relative targets of `[text](target)`; code spans are not links.
fn links(line: &str) -> Vec<&str> {
    let mut targets = Vec::new();
    for text in line.split('`').step_by(2) {
        for behind in text.split("](").skip(1) {
            let target = behind.split([')', ' ']).next().unwrap_or_default();
            let elsewhere = target.contains("://") || target.starts_with("mailto:");
            if !elsewhere && !target.is_empty() {
                targets.push(target);
            }
        }
    }
    targets
}

/// A target relative to the root; `None` if it leads out of the repository.
fn resolve(path: &str, target: &str) -> Option<String> {
    let mut parts: Vec<&str> = path.split('/').collect();
    parts.pop();
    for part in target.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()?),
            _ => parts.push(part),
        }
    }
    Some(parts.join("/"))
}

/// Marks of unfinished work, in any text.
pub(super) fn check_unfinished(path: &str, text: &str) -> Vec<Finding> {
    // Spelt so that this file does not break its own rule.
    let marks = [concat!("TO", "DO"), concat!("FIX", "ME")];
    let mut findings = Vec::new();
    for (index, line) in text.lines().enumerate() {
        let mut words = line.split(|c: char| !c.is_alphanumeric() && c != '_');
        if let Some(mark) = words.find(|word| marks.contains(word)) {
            findings.push(Finding {
                path: path.to_owned(),
                line: index + 1,
                text: format!("{mark}: finish it, or write it down in docs/limitations.md"),
            });
        }
    }
    findings
}
