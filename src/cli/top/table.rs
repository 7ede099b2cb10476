//! Tables whose cells keep their numbers for sorting, and the text forms of those numbers.

use ratatui::text::Span;
use ringlog_node_cli::terminal::escapes::escape_control;

/// The width of a column of numbers, so that columns do not move when values change.
const NUMBER_WIDTH: usize = 6;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Text,
    /// Text that takes the remaining width, and is shortened if that is too little.
    Name,
    Number,
    /// A share from 0 to 1, drawn as a bar in the remaining width.
    Bar,
}

/// A title and a kind.
pub(super) type Column = (&'static str, Kind);

pub(super) struct Table {
    /// The least important come last, because a narrow terminal omits them.
    pub(super) columns: &'static [Column],
    pub(super) rows: Vec<Vec<Cell>>,
    /// The title of the column that the rows are sorted by.
    pub(super) order: &'static str,
}

impl Table {
    /// Sorts by a column of numbers, highest first. A column of text keeps the broker's order.
    pub(super) fn sort(&mut self, order: &'static str) {
        let column = self.columns.iter().position(|(title, _)| *title == order);
        let column = column.expect("a section is sorted by one of its columns");
        self.rows
            .sort_by(|a, b| b[column].value.total_cmp(&a[column].value));
        self.order = order;
    }

    /// Returns the width that a column's title and cells need.
    pub(super) fn width(&self, column: usize) -> usize {
        let (title, kind) = self.columns[column];
        let least = match kind {
            Kind::Number => NUMBER_WIDTH.max(title.len()),
            Kind::Text | Kind::Name | Kind::Bar => title.len(),
        };
        let widths = self.rows.iter().map(|row| width(&row[column].text));
        widths.fold(least, usize::max)
    }
}

/// **Invariant:** the text has no control characters, because only [`Cell::text`] takes any from
/// the broker.
pub(super) struct Cell {
    text: String,
    pub(super) value: f64,
    pub(super) is_alarming: bool,
}

impl Cell {
    fn new(text: String, value: f64) -> Cell {
        Cell {
            text,
            value,
            is_alarming: false,
        }
    }

    pub(super) fn text(text: impl ToString) -> Cell {
        Cell::new(escape_control(&text.to_string()), 0.0)
    }

    pub(super) fn number(value: f64) -> Cell {
        Cell::new(number_text(value), value)
    }

    pub(super) fn decimal(value: f64) -> Cell {
        Cell::new(format!("{value:.1}"), value)
    }

    pub(super) fn percent(share: f64) -> Cell {
        Cell::new(format!("{:.0}%", share * 100.0), share)
    }

    /// Shows `-` if nothing was measured.
    pub(super) fn time(micros: Option<u64>) -> Cell {
        let text = micros.map_or_else(|| "-".to_owned(), time_text);
        Cell::new(text, micros.map_or(-1.0, |it| it as f64))
    }

    pub(super) fn alarming_if(self, is_alarming: bool) -> Cell {
        Cell {
            is_alarming,
            ..self
        }
    }

    pub(super) fn as_str(&self) -> &str {
        &self.text
    }
}

/// Returns the number of terminal columns that `text` occupies.
fn width(text: &str) -> usize {
    Span::raw(text).width()
}

/// Pads `text` to exactly `columns`, or shortens it with an ellipsis.
pub(super) fn aligned(text: &str, kind: Kind, columns: usize) -> String {
    let mut text = text.to_owned();
    if width(&text) > columns {
        // Bounds the loop for a very long text.
        text.truncate(text.floor_char_boundary(4 * columns));
        while width(&text) >= columns && text.pop().is_some() {}
        text.push('…');
    }
    let padding = " ".repeat(columns.saturating_sub(width(&text)));
    match kind {
        Kind::Number => padding + &text,
        Kind::Text | Kind::Name | Kind::Bar => text + &padding,
    }
}

/// Formats a count with three significant digits and a decimal prefix, such as `12.3M`.
pub(super) fn number_text(value: f64) -> String {
    scaled(value, &["", "k", "M", "G", "T", "P", "E"])
}

pub(super) fn time_text(micros: u64) -> String {
    scaled(micros as f64, &["us", "ms", "s"])
}

/// Each of `units` is 1,000 times the one before it.
fn scaled(mut value: f64, units: &[&str]) -> String {
    let mut index = 0;
    while value >= 999.5 && index + 1 < units.len() {
        value /= 1000.0;
        index += 1;
    }
    let decimals = match value {
        _ if index == 0 => 0,
        ..9.995 => 2,
        9.995..99.95 => 1,
        _ => 0,
    };
    format!("{value:.decimals$}{}", units[index])
}

/// Formats the two largest units of a duration, such as `3h05m`.
pub(super) fn age_text(seconds: u64) -> String {
    let (minutes, hours) = (seconds / 60, seconds / 3600);
    match seconds {
        0..60 => format!("{seconds}s"),
        60..3600 => format!("{minutes}m{:02}s", seconds % 60),
        3600..86_400 => format!("{hours}h{:02}m", minutes % 60),
        _ => format!("{}d{:02}h", hours / 24, hours % 24),
    }
}
