//! A slow request on a time axis, above the events around it.

use anyhow::Result;
use plotters::style::text_anchor::HPos;
use ringlog_broker::profile::Picture;

use super::axis::Axis;
use super::bars::part_colour;
use super::chart::{Chart, GRID, INK, LINE_HEIGHT, MUTED, shorten, text_width};

/// A lane has a line of text and its bars.
const LANE_HEIGHT: i32 = 34;
const BAR_HEIGHT: i32 = 10;
const TICK_HEIGHT: i32 = 6;

pub fn timeline(title: &str, picture: &Picture) -> Result<Chart> {
    let stages = picture.lanes[0]
        .bars
        .iter()
        .filter(|it| it.us >= picture.us / 100);
    let legend = Vec::from_iter(stages.map(|it| (it.stage.as_str(), part_colour(&it.stage, 0))));
    let axis = Axis::with_ticks(picture.us as f64, Vec::new());
    let bottom = LANE_HEIGHT * picture.lanes.len() as i32;
    Chart::draw(
        title,
        &legend,
        bottom + TICK_HEIGHT + LINE_HEIGHT,
        |canvas| {
            let (width, x_of) = (canvas.width, |us: u64| {
                axis.pixel(us as f64, 0, canvas.width)
            });
            let ticks = picture.ticks(canvas.tick_count() as u64);
            for (row, lane) in (0..).zip(&picture.lanes) {
                let (y, top) = (
                    row * LANE_HEIGHT + LINE_HEIGHT / 2,
                    row * LANE_HEIGHT + LINE_HEIGHT,
                );
                let label = shorten(&lane.label, width - text_width(&lane.summary) - 4);
                canvas.text(&label, (0, y), HPos::Left, INK)?;
                canvas.text(&lane.summary, (width, y), HPos::Right, MUTED)?;
                let middle = top + BAR_HEIGHT / 2;
                canvas.line(&[(0, middle), (width, middle)], GRID, 1)?;
                for x in ticks.iter().map(|it| x_of(it.at_us)) {
                    canvas.line(&[(x, top - 2), (x, top + BAR_HEIGHT + 2)], GRID, 1)?;
                }
                for bar in &lane.bars {
                    let left = x_of(bar.start_us);
                    let right = x_of(bar.start_us.saturating_add(bar.us)).max(left + 1);
                    let colour = part_colour(&bar.stage, 0);
                    canvas.rectangle((left, top), (right, top + BAR_HEIGHT), colour)?;
                }
            }
            let (top, end) = (bottom + 2, bottom + TICK_HEIGHT);
            canvas.line(&[(0, top), (width, top)], MUTED, 1)?;
            for tick in &ticks {
                let (x, margin) = (x_of(tick.at_us), text_width(&tick.label) / 2);
                canvas.line(&[(x, top), (x, end)], MUTED, 1)?;
                let at = (x.min(width - margin).max(margin), end + LINE_HEIGHT / 2);
                canvas.text(&tick.label, at, HPos::Center, MUTED)?;
            }
            Ok(())
        },
    )
}
