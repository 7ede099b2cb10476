//! Tables, JSON lines and failure reports. Clients choose group, member and client IDs, so all
//! output escapes control characters.

use std::fmt::Display;
use std::io::{Result, Write};

use serde_json::Value;

use crate::terminal::escapes::escape_control;

/// A longer cell does not widen its column for the other rows.
const COLUMN_WIDTH_MAX: usize = 80;

/// Returns the value as text, or `-` if it is unknown.
pub fn or_dash(value: Option<impl Display>) -> String {
    value.map_or_else(|| "-".to_owned(), |value| value.to_string())
}

/// Writes aligned columns under their titles.
pub fn write_table<const N: usize>(
    out: &mut impl Write,
    titles: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
) -> Result<()> {
    let rows = rows.map(|row| row.map(|cell| escape_control(&cell)));
    let rows: Vec<_> = [titles.map(str::to_owned)]
        .into_iter()
        .chain(rows)
        .collect();
    let widths: [usize; N] = std::array::from_fn(|column| {
        let widths = rows.iter().map(|row| row[column].chars().count());
        let widths = widths.filter(|width| *width <= COLUMN_WIDTH_MAX);
        widths.max().unwrap_or(0)
    });
    for row in &rows {
        let cells = row.iter().zip(widths);
        let cells: Vec<_> = cells
            .map(|(cell, width)| format!("{cell:width$}"))
            .collect();
        writeln!(out, "{}", cells.join("  ").trim_end())?;
    }
    Ok(())
}

/// Writes one line of JSON. Also escapes the control characters that JSON permits in strings.
pub fn write_json(out: &mut impl Write, value: &Value) -> Result<()> {
    for c in value.to_string().chars() {
        let mut buffer = [0; 4];
        let text = &*c.encode_utf8(&mut buffer);
        if c.is_ascii_graphic() || escape_control(text) == text {
            out.write_all(text.as_bytes())?
        } else {
            write!(out, "\\u{:04x}", u32::from(c))?
        }
    }
    writeln!(out)
}

/// The failures of a command that continues with its other groups or partitions.
#[derive(Default)]
pub struct Failures {
    first: Option<String>,
    count: usize,
}

impl Failures {
    /// Counts `error`, if there is one, and adds it to the JSON object of its group or partition.
    pub fn record(&mut self, error: Option<impl Display>, object: &mut Value) {
        let Some(error) = error else { return };
        object["error"] = error.to_string().into();
        self.first.get_or_insert_with(|| error.to_string());
        self.count += 1;
    }

    pub fn into_result(self) -> anyhow::Result<()> {
        match (self.first, self.count) {
            (None, _) => Ok(()),
            (Some(first), 1) => anyhow::bail!("{first}"),
            (Some(first), count) => anyhow::bail!("{first} (and {} more failed)", count - 1),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_has_no_control_characters_and_keeps_its_value() {
        let value = Value::from("a b\x1b\x7f\u{9b}\u{202e}ü😀");
        let mut out = Vec::new();
        write_json(&mut out, &value).unwrap();
        let text = String::from_utf8(out).unwrap();
        assert_eq!(text, "\"a b\\u001b\\u007f\\u009b\\u202eü😀\"\n");
        assert_eq!(serde_json::from_str::<Value>(&text).unwrap(), value);
    }

    #[test]
    fn a_very_long_cell_does_not_widen_its_column() {
        let long = "x".repeat(100_000);
        let rows = [["a\tb", "1"], [&long, "2"]].map(|row| row.map(str::to_owned));
        let mut out = Vec::new();
        write_table(&mut out, ["ID", "N"], rows.into_iter()).unwrap();
        assert!(out == format!("ID    N\na\\tb  1\n{long}  2\n").as_bytes());
    }
}
