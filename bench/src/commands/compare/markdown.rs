//! `--update`: the generated part of a Markdown file.

use std::ops::Range;

use anyhow::{Result, bail};
use ringlog_node_cli::escape_control;

use super::results::Comparison;
use super::tables::{self, Table};

pub(super) const BEGIN: &str = "<!-- bench compare: begin -->";
pub(super) const END: &str = "<!-- bench compare: end -->";

/// Returns the bytes between the markers. Each marker must be alone on a line, and occur once.
pub(super) fn generated_range(document: &str) -> Result<Range<usize>> {
    let (mut begins, mut ends, mut position) = (Vec::new(), Vec::new(), 0);
    for line in document.split_inclusive('\n') {
        match line.trim_start_matches('\u{feff}').trim() {
            BEGIN => begins.push(position + line.len()),
            END => ends.push(position),
            _ => {}
        }
        position += line.len();
    }
    match (begins.as_slice(), ends.as_slice()) {
        (&[begin], &[end]) if begin <= end => Ok(begin..end),
        _ => bail!("it must have one line `{BEGIN}` and, after it, one line `{END}`"),
    }
}

/// Returns `document` with `generated` between its markers, in the document's line endings.
pub(super) fn replace(document: &str, generated: &str) -> Result<String> {
    let range = generated_range(document)?;
    let (before, after) = (&document[..range.start], &document[range.end..]);
    let generated = if before.ends_with("\r\n") {
        generated.replace('\n', "\r\n")
    } else {
        generated.to_owned()
    };
    Ok(format!("{before}{generated}{after}"))
}

pub(super) fn render(comparison: &Comparison) -> String {
    let invalid = |text: &String| format!("\n**Invalid:** {}\n", escape(text));
    let mut text = String::from_iter(comparison.invalid_runs().map(invalid));
    text += &format!("\n{}\n\n", escape(&tables::legend(comparison, "bold ones")));
    for (title, figures) in tables::figures(comparison) {
        text += &format!("**{}**\n\n{}\n", escape(&title), table(&figures));
    }
    for (name, value) in tables::setup(comparison) {
        text += &format!("- **{}:** {}\n", escape(&name), escape(&value));
    }
    for warning in comparison.other_warnings() {
        text += &format!("- **Warning:** {}\n", escape(warning));
    }
    text += &format!("\n{}\n", table(&tables::commands(comparison)));
    for exclusion in &comparison.exclusions {
        text += &format!("- **Excluded:** {}\n", escape(exclusion));
    }
    text
}

fn table(table: &Table) -> String {
    let line = |cells: Vec<String>| format!("| {} |\n", cells.join(" | "));
    let mut text = line(table.headings.iter().map(|it| escape(it)).collect());
    text += &format!("{}|\n", "|---".repeat(table.headings.len()));
    for row in &table.rows {
        let cells = row.iter().map(|cell| {
            if cell.is_marked {
                format!("**{}**", escape(&cell.text))
            } else {
                escape(&cell.text)
            }
        });
        text += &line(cells.collect());
    }
    text
}

fn escape(text: &str) -> String {
    let mut escaped = String::new();
    for character in escape_control(text).chars() {
        if "\\`*_[]<>|&~$".contains(character) {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}
