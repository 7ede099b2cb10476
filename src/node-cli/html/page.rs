//! A page as a sequence of blocks.

use anyhow::{Context, Result};
use askama::Template;

use super::chart::Chart;

/// A report page. Each method appends a block.
#[derive(Template)]
#[template(path = "page.html")]
pub struct Page {
    title: String,
    subtitle: String,
    version: &'static str,
    blocks: Vec<Block>,
}

enum Block {
    Heading(String),
    Subheading(String),
    Paragraph(String),
    Answer(Vec<String>),
    BeginCollapsed(String),
    EndCollapsed,
    Warning(String),
    Invalid(String),
    Code(String),
    Figures(Vec<Figure>),
    Chart(Chart),
    Table(Table),
    Facts(Vec<(String, String)>),
}

/// A headline number.
pub struct Figure {
    label: String,
    value: String,
    note: String,
}

impl Figure {
    /// `note` is shown below the value, and may be empty.
    pub fn new(label: &str, value: impl Into<String>, note: impl Into<String>) -> Figure {
        Figure {
            label: label.to_owned(),
            value: value.into(),
            note: note.into(),
        }
    }
}

/// A table. Columns that hold only numbers are aligned to the right.
pub struct Table {
    header: Vec<String>,
    rows: Vec<Vec<String>>,
}

impl Table {
    pub fn new<S: Into<String>>(header: impl IntoIterator<Item = S>) -> Table {
        Table {
            header: header.into_iter().map(Into::into).collect(),
            rows: Vec::new(),
        }
    }

    pub fn row<S: Into<String>>(&mut self, cells: impl IntoIterator<Item = S>) {
        self.rows.push(cells.into_iter().map(Into::into).collect());
    }

    /// Pairs each cell with the CSS class of its column.
    fn cells<'a>(&self, row: &'a [String]) -> Vec<(&'static str, &'a str)> {
        let class = |column: usize| {
            let mut cells = self.rows.iter().filter_map(|row| row.get(column));
            if cells.all(|cell| is_number(cell)) {
                "number"
            } else {
                "text"
            }
        };
        let cells = row.iter().map(String::as_str);
        (0..).map(class).zip(cells).collect()
    }
}

/// Returns whether a cell is a number with at most a unit, such as `12.5 ms`.
fn is_number(cell: &str) -> bool {
    let mut words = cell.split(|it: char| !it.is_alphabetic());
    !cell.starts_with(char::is_alphabetic) && words.all(|word| word.len() <= 3)
}

/// Divides a text at its pairs of backticks. Each part comes with whether it is code.
fn spans(text: &str) -> Vec<(bool, &str)> {
    if !text.matches('`').count().is_multiple_of(2) {
        return vec![(false, text)];
    }
    [false, true]
        .into_iter()
        .cycle()
        .zip(text.split('`'))
        .collect()
}

impl Page {
    pub fn new(title: &str, subtitle: &str) -> Page {
        Page {
            title: title.to_owned(),
            subtitle: subtitle.to_owned(),
            version: env!("CARGO_PKG_VERSION"),
            blocks: Vec::new(),
        }
    }

    pub fn heading(&mut self, text: &str) {
        self.blocks.push(Block::Heading(text.to_owned()));
    }

    pub fn subheading(&mut self, text: &str) {
        self.blocks.push(Block::Subheading(text.to_owned()));
    }

    pub fn paragraph(&mut self, text: &str) {
        self.blocks.push(Block::Paragraph(text.to_owned()));
    }

    /// Appends highlighted sentences, if there are any.
    pub fn answer(&mut self, lines: Vec<String>) {
        self.blocks
            .extend((!lines.is_empty()).then_some(Block::Answer(lines)));
    }

    /// Appends blocks that appear when the reader opens `title`.
    pub fn collapsed(
        &mut self,
        title: String,
        add: impl FnOnce(&mut Page) -> Result<()>,
    ) -> Result<()> {
        self.blocks.push(Block::BeginCollapsed(title));
        add(self)?;
        self.blocks.push(Block::EndCollapsed);
        Ok(())
    }

    /// Appends why a run is invalid, and then its other warnings.
    pub fn verdict(&mut self, invalid: &[String], warnings: &[String]) {
        self.blocks
            .extend(invalid.iter().cloned().map(Block::Invalid));
        let others = warnings.iter().filter(|it| !invalid.contains(it));
        self.blocks.extend(others.cloned().map(Block::Warning));
    }

    pub fn warnings(&mut self, warnings: &[String]) {
        let blocks = warnings.iter().cloned().map(Block::Warning);
        self.blocks.extend(blocks);
    }

    /// Appends preformatted text, such as a command.
    pub fn code(&mut self, text: &str) {
        self.blocks.push(Block::Code(text.to_owned()));
    }

    pub fn figures(&mut self, figures: Vec<Figure>) {
        self.blocks.push(Block::Figures(figures));
    }

    pub fn chart(&mut self, chart: Chart) {
        self.blocks.push(Block::Chart(chart));
    }

    pub fn table(&mut self, table: Table) {
        self.blocks.push(Block::Table(table));
    }

    /// Appends a list of names and values, such as settings.
    pub fn facts<S: Into<String>>(&mut self, facts: impl IntoIterator<Item = (S, String)>) {
        let facts = facts.into_iter().map(|(name, value)| (name.into(), value));
        self.blocks.push(Block::Facts(facts.collect()));
    }

    pub fn to_html(&self) -> Result<String> {
        self.render().context("cannot render the HTML report")
    }
}
