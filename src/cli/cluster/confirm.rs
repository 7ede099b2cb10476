//! Shows a plan and asks whether to carry it out.

use std::collections::BTreeMap;
use std::io::Write;

use anyhow::Result;
use clap::Args;
use ringlog_node_cli::terminal::output::Output;
use ringlog_node_cli::terminal::prompt::ask_to_proceed;
use ringlog_node_cli::terminal::text::{or_dash, write_table};
use ringlog_protocol::types::NodeId;

use super::layout::{Layout, Move, id_list};
use crate::client::session::Session;
use crate::topic::sizes::Sizes;

/// The moves that a plan lists before a change. A dry run lists all.
const ROWS_MAX: usize = 40;

#[derive(Args, Clone, Debug)]
pub(super) struct ConfirmArgs {
    /// Carry out the plan without asking
    #[arg(short, long)]
    yes: bool,
    /// Only print the plan, with every move
    #[arg(long, conflicts_with = "yes")]
    dry_run: bool,
}

impl ConfirmArgs {
    /// Prints the moves, their effect on each broker and the remaining steps. Returns false for a
    /// dry run, and an error if the user declines.
    pub(super) fn confirm(&self, session: &Session, plan: &Plan) -> Result<bool> {
        let mut out = Output::new();
        plan.write(&mut out, if self.dry_run { usize::MAX } else { ROWS_MAX })?;
        out.flush()?;
        if self.dry_run || self.yes {
            return Ok(self.yes);
        }
        ask_to_proceed(&session.signal).map(|()| true)
    }
}

pub(super) struct Plan<'a> {
    pub(super) layout: &'a Layout,
    pub(super) moves: &'a [Move],
    pub(super) sizes: Sizes,
    /// What the command will do, in order.
    pub(super) steps: Vec<String>,
}

impl Plan<'_> {
    fn write(&self, out: &mut impl Write, rows_max: usize) -> std::io::Result<()> {
        if !self.moves.is_empty() {
            let rows = self.moves.iter().take(rows_max).map(|one| {
                let size = one.adding().next().map(|_| copy_size(&self.sizes, one));
                let note = if one.is_running { "in progress" } else { "" };
                [
                    one.key.to_string(),
                    id_list(&one.from),
                    id_list(&one.to),
                    or_dash(size.map(size_text)),
                    note.to_owned(),
                ]
            });
            write_table(out, ["PARTITION", "FROM", "TO", "COPY", ""], rows)?;
            if self.moves.len() > rows_max {
                let more = self.moves.len() - rows_max;
                writeln!(out, "and {more} more; --dry-run lists all")?;
            }
            writeln!(out)?;
            self.write_brokers(out)?;
            writeln!(out)?;
        }
        writeln!(out, "Plan:")?;
        for (number, step) in (1..).zip(&self.steps) {
            writeln!(out, "  {number}. {step}")?;
        }
        Ok(())
    }

    fn write_brokers(&self, out: &mut impl Write) -> std::io::Result<()> {
        // For each broker, before and after: its replicas and its preferred leaders.
        let brokers = self.layout.brokers.iter();
        let mut counts: BTreeMap<NodeId, [(usize, usize); 2]> =
            brokers.map(|it| (it.node_id, Default::default())).collect();
        let moves: BTreeMap<_, _> = self.moves.iter().map(|one| (&one.key, one)).collect();
        for key in self.layout.partitions.keys() {
            let replicas = match moves.get(key) {
                Some(one) => [one.from.clone(), one.to.clone()],
                None => [self.layout.target(key), self.layout.target(key)],
            };
            for (side, replicas) in replicas.iter().enumerate() {
                for (position, &id) in replicas.iter().enumerate() {
                    let (replicas, leaders) = &mut counts.entry(id).or_default()[side];
                    *replicas += 1;
                    *leaders += usize::from(position == 0);
                }
            }
        }
        let rows = counts.into_iter().map(|(id, [before, after])| {
            [
                id.to_string(),
                or_dash(self.layout.broker(id).and_then(|it| it.rack.as_ref())),
                format!("{} -> {}", before.0, after.0),
                format!("{} -> {}", before.1, after.1),
            ]
        });
        write_table(
            out,
            ["BROKER", "RACK", "REPLICAS", "PREFERRED-LEADERS"],
            rows,
        )
    }
}

/// Returns the size of a partition's largest current replica, in bytes.
pub(super) fn partition_size(sizes: &Sizes, one: &Move) -> u64 {
    let replicas = one.from.iter().filter_map(|&id| sizes.of(&one.key, id));
    replicas.map(|replica| replica.size).max().unwrap_or(0)
}

/// Returns the bytes that a move copies.
pub(super) fn copy_size(sizes: &Sizes, one: &Move) -> u64 {
    partition_size(sizes, one) * one.adding().count() as u64
}

pub(crate) fn size_text(size: u64) -> String {
    let units = [("TiB", 40), ("GiB", 30), ("MiB", 20), ("KiB", 10)];
    match units.into_iter().find(|(_, shift)| size >> shift > 0) {
        Some((unit, shift)) => format!("{:.1} {unit}", size as f64 / (1_u64 << shift) as f64),
        None => format!("{size} B"),
    }
}

/// Formats a count with its noun, such as `1 partition` or `2 partitions`.
pub(crate) fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
