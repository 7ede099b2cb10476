//! The state of each broker, and the table that compares them. Performs no I/O.

use ratatui::crossterm::event::KeyCode;

use super::sections::Totals;
use super::state::State;
use super::table::Kind::{Number, Text};
use super::table::{Cell, Column, Table};
use crate::client::nodes::Node;

const COLUMNS: &[Column] = &[
    ("NODE", Text),
    ("STATE", Text),
    ("CPU", Number),
    ("IN B/s", Number),
    ("OUT B/s", Number),
    ("PRODUCE P99", Number),
    ("DISK P99", Number),
];

pub(super) struct Cluster {
    pub(super) names: Vec<String>,
    /// Not empty.
    pub(super) nodes: Vec<State>,
    /// The broker whose details the screen shows.
    pub(super) selected: usize,
}

impl Cluster {
    pub(super) fn new(nodes: &[Node]) -> Cluster {
        let title = |it: &Node| it.url.as_ref().map_or(it.name.clone(), ToString::to_string);
        Cluster {
            names: nodes.iter().map(|it| it.name.clone()).collect(),
            nodes: nodes.iter().map(title).map(State::new).collect(),
            selected: 0,
        }
    }

    pub(super) fn on_key(&mut self, key: KeyCode) {
        let count = self.nodes.len();
        match key {
            KeyCode::Char('n') => self.selected = (self.selected + 1) % count,
            KeyCode::Char('N') => self.selected = (self.selected + count - 1) % count,
            _ => self.nodes.iter_mut().for_each(|it| it.on_key(key)),
        }
    }

    pub(super) fn table(&self) -> Table {
        let rows = self
            .names
            .iter()
            .zip(&self.nodes)
            .map(|(name, state)| row(name, state));
        Table {
            columns: COLUMNS,
            rows: rows.collect(),
            order: "NODE",
        }
    }
}

fn row(name: &str, state: &State) -> Vec<Cell> {
    let mut row = vec![Cell::text(name)];
    match (&state.failure, &state.activity) {
        (Some(_), _) => row.push(Cell::text("unavailable").alarming_if(true)),
        (None, None) => row.push(Cell::text("connecting")),
        (None, Some(activity)) => {
            let totals = Totals::new(activity);
            let shards = activity.shards.iter();
            let disk = shards.flat_map(|it| [it.disk.writes, it.disk.flushes]);
            row.extend([
                Cell::text("live"),
                Cell::percent(totals.cpu_share),
                Cell::number(totals.bytes_in),
                Cell::number(totals.bytes_out),
                Cell::time(totals.produce_p99_us),
                Cell::time(disk.filter(|it| it.count > 0).map(|it| it.p99_us).max()),
            ]);
        }
    }
    row.resize_with(COLUMNS.len(), || Cell::text("-"));
    row
}
