//! Draws the state at any terminal size.

use ratatui::Frame;
use ratatui::layout::Constraint::{Fill, Length};
use ratatui::layout::{Layout, Rect};
use ratatui::style::{Style, Stylize};
use ratatui::text::{Line, Span};
use ratatui::widgets::{Paragraph, Sparkline, Wrap};
use ringlog_protocol::metrics::Activity;

use super::cluster::Cluster;
use super::sections::{Section, Totals, node_text};
use super::state::{State, VIEWS};
use super::table::{Cell, Kind, Table, age_text, aligned, number_text, time_text};

/// From this width on, the overview has two columns of tables.
const WIDE_WIDTH: u16 = 150;

/// From this height on, charts of the recent intervals appear above the tables.
const TALL_HEIGHT: u16 = 36;
const CHART_HEIGHT: u16 = 6;

/// Lines for the error while the broker is unavailable.
const FAILURE_HEIGHT: u16 = 3;

/// Columns on the right are omitted until a table's names or bars have this width.
const FLEXIBLE_WIDTH_MIN: usize = 12;

/// Names and bars take this width if it is free. Longer names take more.
const FLEXIBLE_WIDTH_USUAL: usize = 32;

/// Draws the table of brokers, if there are several, above the selected one.
pub(super) fn draw_cluster(frame: &mut Frame<'_>, cluster: &mut Cluster) {
    let (mut area, count, selected) = (frame.area(), cluster.nodes.len(), cluster.selected);
    if count > 1 {
        let shown_count = count.min(usize::from(area.height / 4).max(1));
        let heights = [Length(shown_count as u16 + 1), Length(1), Fill(1)];
        let [nodes, hint, rest] = Layout::vertical(heights).areas(area);
        let first = (selected + 1).saturating_sub(shown_count);
        draw_table(frame, &cluster.table(), first, nodes);
        if let Some(row) = nodes.rows().nth(1 + selected - first) {
            frame.buffer_mut().set_style(row, Style::new().bold());
        }
        let down = cluster
            .nodes
            .iter()
            .filter(|it| it.failure.is_some())
            .count();
        let text = format!("{count} nodes, {down} unavailable   n next node  N previous node");
        frame.render_widget(text.dim(), hint);
        area = rest;
    }
    draw(frame, &mut cluster.nodes[selected], area);
}

pub(super) fn draw(frame: &mut Frame<'_>, state: &mut State, area: Rect) {
    let is_tall = area.height >= TALL_HEIGHT && state.activity.is_some();
    let [title, totals, failure, charts, body, keys] = Layout::vertical([
        Length(1),
        Length(1),
        Length(state.failure.as_ref().map_or(0, |_| FAILURE_HEIGHT)),
        Length(if is_tall { CHART_HEIGHT + 2 } else { 0 }),
        Fill(1),
        Length(1),
    ])
    .areas(area);
    frame.render_widget(title_line(state), title);
    frame.render_widget(key_line(state), keys);
    if let Some((since, error)) = &state.failure {
        let age = age_text(state.now.saturating_sub(*since).as_secs());
        let text = Paragraph::new(format!("Retrying for {age}: {error}"));
        frame.render_widget(text.red().wrap(Wrap { trim: true }), failure);
    }
    let Some(activity) = &state.activity else {
        return;
    };
    frame.render_widget(Line::raw(Totals::new(activity).text()), totals);
    draw_charts(frame, state, charts);
    match VIEWS[state.view].1 {
        None => draw_overview(frame, activity, state.order(), body),
        Some(section) => {
            let table = section.table(activity, state.order());
            let shown_count = usize::from(body.height.saturating_sub(1));
            let scroll_max = table.rows.len().saturating_sub(shown_count);
            state.scroll = state.scroll.min(scroll_max);
            draw_table(frame, &table, state.scroll, body);
        }
    }
    if state.failure.is_some() {
        for stale in [totals, charts, body] {
            frame.buffer_mut().set_style(stale, Style::new().dim());
        }
    }
}

/// The status comes first, so that it is visible at any width.
fn title_line(state: &State) -> Line<'static> {
    let mut labels = Vec::new();
    if state.failure.is_some() {
        labels.push(" UNAVAILABLE ".red());
    } else if state.activity.is_none() {
        labels.push(" CONNECTING ".yellow());
    } else if state.has_restarted {
        labels.push(" RESTARTED ".yellow());
    } else if !state.is_paused {
        labels.push(" LIVE ".green());
    }
    labels.extend(state.is_paused.then(|| " PAUSED ".yellow()));
    let mut line = Line::from_iter(labels.into_iter().map(|label| label.reversed()));
    let node = state.activity.as_ref().map(node_text).unwrap_or_default();
    line.push_span(format!(" {}   {node}", state.url).bold());
    line
}

fn key_line(state: &State) -> Line<'static> {
    let mut line = Line::default();
    for (index, (name, _)) in VIEWS.iter().enumerate() {
        let label = Span::raw(format!("{} {name}", index + 1));
        line.push_span(if index == state.view {
            label.reversed()
        } else {
            label
        });
        line.push_span("  ");
    }
    line.push_span("s sort p pause q quit");
    line
}

/// A chart's title, its value in an interval, and the text form of that value.
type Chart = (&'static str, fn(&Totals) -> Option<u64>, fn(u64) -> String);

const CHARTS: [Chart; 4] = [
    (
        "CPU",
        |it| Some((it.cpu_share * 100.0).round() as u64),
        |percent| format!("{percent}%"),
    ),
    ("In", |it| Some(it.bytes_in as u64), byte_rate_text),
    ("Out", |it| Some(it.bytes_out as u64), byte_rate_text),
    ("Produce p99", |it| it.produce_p99_us, time_text),
];

fn byte_rate_text(rate: u64) -> String {
    format!("{} B/s", number_text(rate as f64))
}

/// Draws one column for each interval, the latest on the right.
fn draw_charts(frame: &mut Frame<'_>, state: &State, area: Rect) {
    let [_, area, _] = Layout::vertical([Length(1), Fill(1), Length(1)]).areas(area);
    let areas: [Rect; 4] = Layout::horizontal([Fill(1); 4]).spacing(2).areas(area);
    for ((name, value, text), area) in CHARTS.into_iter().zip(areas) {
        let values = state.history.iter().rev();
        let values = values.map(|totals| totals.as_ref().and_then(value).unwrap_or(0));
        // The widget multiplies each value by its height.
        let values = values.map(|it| it.min(1 << 48)).chain(std::iter::repeat(0));
        let mut values = Vec::from_iter(values.take(area.width.into()));
        values.reverse();
        let highest = values.iter().copied().max().unwrap_or(0);
        let [title, chart] = Layout::vertical([Length(1), Fill(1)]).areas(area);
        frame.render_widget(format!("{name} ≤{}", text(highest)).bold(), title);
        frame.render_widget(Sparkline::default().data(values).cyan(), chart);
    }
}

/// `order` applies to the partitions and connections.
fn draw_overview(frame: &mut Frame<'_>, activity: &Activity, order: usize, area: Rect) {
    let table = |section: Section| section.table(activity, 0);
    let busiest = [Section::Partitions, Section::Connections].map(|it| it.table(activity, order));
    if area.width < WIDE_WIDTH {
        let mut tables = vec![table(Section::Cores), table(Section::SlowestStages)];
        tables.extend(busiest);
        return draw_stack(frame, tables, area);
    }
    let [left, right] = Layout::horizontal([Fill(1); 2]).spacing(3).areas(area);
    let tables = [Section::Cores, Section::Disk, Section::SlowestStages].map(table);
    draw_stack(frame, tables.into(), left);
    draw_stack(frame, busiest.into(), right);
}

/// Draws tables one below the other. They share the height equally, and each passes on what it does
/// not need.
fn draw_stack(frame: &mut Frame<'_>, tables: Vec<Table>, area: Rect) {
    let gap = u16::from(area.height >= 24);
    let mut heights = vec![0_u16; tables.len()];
    let mut free = area.height.saturating_sub(gap * (tables.len() as u16 - 1));
    for row in 0..usize::from(area.height) {
        for (table, height) in tables.iter().zip(&mut heights) {
            if free > 0 && row <= table.rows.len().max(1) {
                (*height, free) = (*height + 1, free - 1);
            }
        }
    }
    let layout = Layout::vertical(heights.into_iter().map(Length)).spacing(gap);
    for (mut table, &area) in tables.into_iter().zip(layout.split(area).iter()) {
        // If only some cores fit, the busiest are shown.
        if table.order == "CORE" && table.rows.len() >= area.height.into() {
            table.sort(table.columns[1].0);
        }
        draw_table(frame, &table, 0, area);
    }
}

/// Returns the width of each column that fits, without the space between columns.
fn column_widths(table: &Table, available: usize) -> Vec<usize> {
    let is_flexible = |column: usize| matches!(table.columns[column].1, Kind::Name | Kind::Bar);
    let (mut widths, mut free) = (Vec::new(), available + 1);
    for column in 0..table.columns.len() {
        let width = if is_flexible(column) {
            FLEXIBLE_WIDTH_MIN
        } else {
            // Leaves space for the sort marker.
            table.width(column).max(table.columns[column].0.len() + 1)
        };
        let Some(rest) = free.checked_sub(width + 1) else {
            break;
        };
        free = rest;
        widths.push(width);
    }
    if let Some(column) = (0..widths.len()).find(|&column| is_flexible(column)) {
        let wanted = table.width(column).max(FLEXIBLE_WIDTH_USUAL);
        widths[column] = wanted.min(widths[column] + free);
    }
    widths
}

fn draw_table(frame: &mut Frame<'_>, table: &Table, first_row: usize, area: Rect) {
    let widths = column_widths(table, area.width.into());
    let columns = || table.columns.iter().zip(&widths);
    let titles = columns().map(|(&(title, kind), &width)| {
        let is_sorted = title == table.order && kind == Kind::Number;
        let marker = if is_sorted { "▼" } else { "" };
        aligned(&format!("{marker}{title}"), kind, width) + " "
    });
    let mut lines = area.rows();
    if let Some(line) = lines.next() {
        frame.render_widget(Line::raw(String::from_iter(titles)).reversed(), line);
    }
    if table.rows.is_empty()
        && let Some(line) = lines.next()
    {
        frame.render_widget("no activity".dim(), line);
    }
    for (row, line) in table.rows.iter().skip(first_row).zip(lines) {
        let cells = row.iter().zip(columns());
        let spans = cells.map(|(cell, (&(_, kind), &width))| cell_span(cell, kind, width));
        frame.render_widget(Line::from_iter(spans), line);
    }
}

fn cell_span(cell: &Cell, kind: Kind, width: usize) -> Span<'static> {
    let span = match kind {
        Kind::Bar => {
            let filled = (cell.value * width as f64).round() as usize;
            format!("{:·<width$} ", "■".repeat(filled)).green()
        }
        _ => Span::raw(aligned(cell.as_str(), kind, width) + " "),
    };
    if cell.is_alarming { span.red() } else { span }
}
