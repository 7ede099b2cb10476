//! One response of each broker as plain text.

use std::io::{Result, Write};

use ringlog_protocol::metrics::Activity;

use super::cluster::Cluster;
use super::sections::{Section, Totals, node_text};
use super::table::{Kind, Table, aligned};

/// Rows of the tables of partitions and connections.
const BUSIEST_ROWS_MAX: usize = 20;

/// A longer cell is shortened. A topic name always fits.
const COLUMN_WIDTH_MAX: usize = 256;

pub(super) fn write_cluster(out: &mut impl Write, cluster: &Cluster) -> Result<()> {
    let has_several = cluster.nodes.len() > 1;
    if has_several {
        write_table(out, &cluster.table())?;
    }
    for (name, state) in cluster.names.iter().zip(&cluster.nodes) {
        if has_several {
            writeln!(out)?;
        }
        if let Some((_, error)) = &state.failure {
            writeln!(out, "Cannot read {name}: {error}")?;
        } else if let Some(activity) = &state.activity {
            write(out, &state.url, activity)?;
        }
    }
    Ok(())
}

pub(super) fn write(out: &mut impl Write, url: &str, activity: &Activity) -> Result<()> {
    writeln!(out, "{url}   {}", node_text(activity))?;
    writeln!(out, "{}", Totals::new(activity).text())?;
    for (section, rows_max) in [
        (Section::Cores, usize::MAX),
        (Section::Disk, usize::MAX),
        (Section::Stages, usize::MAX),
        (Section::Creators, usize::MAX),
        (Section::Partitions, BUSIEST_ROWS_MAX),
        (Section::Connections, BUSIEST_ROWS_MAX),
    ] {
        let mut table = section.table(activity, 0);
        table.rows.truncate(rows_max);
        writeln!(out)?;
        write_table(out, &table)?;
    }
    Ok(())
}

fn write_table(out: &mut impl Write, table: &Table) -> Result<()> {
    let columns = table.columns.iter().enumerate();
    let columns: Vec<_> = columns
        .filter(|(_, (_, kind))| *kind != Kind::Bar)
        .map(|(index, (_, kind))| (index, *kind, table.width(index).min(COLUMN_WIDTH_MAX)))
        .collect();
    let mut write_row = |texts: Vec<&str>| {
        let cells = columns.iter();
        let cells = cells.map(|&(index, kind, width)| aligned(texts[index], kind, width));
        writeln!(out, "{}", Vec::from_iter(cells).join("  ").trim_end())
    };
    write_row(table.columns.iter().map(|(title, _)| *title).collect())?;
    for row in &table.rows {
        write_row(row.iter().map(|cell| cell.as_str()).collect())?;
    }
    Ok(())
}
