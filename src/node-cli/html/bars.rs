//! Horizontal bars: parts of a total, and ratios with their spread.

use anyhow::Result;
use plotters::style::RGBColor;
use plotters::style::text_anchor::HPos;
use ringlog_broker::profile::{CAUSE_COLOURS, STAGE_COLOURS, StageTime};
use ringlog_protocol::metrics::Stage;

use super::axis::Axis;
use super::chart::{Canvas, Chart, GRID, INK, LINE_HEIGHT, MUTED, colour, shorten, text_width};
use crate::units;

/// A row has a line of text, a bar and a gap.
const ROW_HEIGHT: i32 = 46;
const BAR_HEIGHT: i32 = 16;
/// Leaves space for the first and last labels of an axis.
const AXIS_INSET: i32 = 20;

/// A total and its parts. Parts with the same name have the same colour in all bars.
pub struct StackedBar {
    pub label: String,
    pub parts: Vec<(String, f64)>,
}

impl StackedBar {
    /// Returns a bar in which the stages below 1 % of the total are combined.
    pub fn of_stages<'a>(
        label: String,
        stages: impl Iterator<Item = (&'a str, f64)>,
    ) -> StackedBar {
        let stages: Vec<(String, f64)> = stages.map(|(name, us)| (name.to_owned(), us)).collect();
        let total: f64 = stages.iter().map(|it| it.1).sum();
        let (mut parts, small): (Vec<_>, Vec<_>) =
            stages.into_iter().partition(|it| it.1 > total / 100.0);
        let other: f64 = small.iter().map(|it| it.1).sum();
        parts.extend((other > 0.0).then(|| ("other".to_owned(), other)));
        StackedBar { label, parts }
    }

    /// Like [`StackedBar::of_stages`], without a fetch's wait for records, which is no delay.
    pub fn of_delay(label: String, stages: &[StageTime]) -> StackedBar {
        let stages = (stages.iter()).filter(|it| it.stage != Stage::WaitRecords.name());
        StackedBar::of_stages(label, stages.map(|it| (it.stage.as_str(), it.us as f64)))
    }

    fn total(&self) -> f64 {
        self.parts.iter().map(|(_, value)| value).sum()
    }
}

/// Returns the colour of a stage or a cause, which all charts share, or else the palette's.
pub(super) fn part_colour(name: &str, index: usize) -> RGBColor {
    const GREY: usize = 10;
    match STAGE_COLOURS
        .iter()
        .chain(CAUSE_COLOURS)
        .find(|it| it.0 == name)
        .map(|it| it.1.to_be_bytes())
    {
        Some([_, red, green, blue]) => RGBColor(red, green, blue),
        None => colour(if name == "other" { GREY } else { index }),
    }
}

/// Draws the bars on one scale. `format` writes each total, for example [`units::duration`].
pub fn stacked_bars(title: &str, bars: &[StackedBar], format: fn(f64) -> String) -> Result<Chart> {
    let mut names: Vec<&str> = Vec::new();
    for (name, _) in bars.iter().flat_map(|bar| &bar.parts) {
        if !names.contains(&name.as_str()) {
            names.push(name);
        }
    }
    let legend: Vec<_> = (0..)
        .zip(&names)
        .map(|(index, name)| (*name, part_colour(name, index)))
        .collect();
    let has_stage = STAGE_COLOURS.iter().any(|it| names.contains(&it.0));
    let legend = if names.len() > 1 || has_stage {
        &legend[..]
    } else {
        &[]
    };
    let longest = bars.iter().map(StackedBar::total).fold(1e-9, f64::max);
    let axis = Axis::with_ticks(longest, Vec::new());
    Chart::draw(title, legend, ROW_HEIGHT * bars.len() as i32, |canvas| {
        for (row, bar) in (0..).zip(bars) {
            let top = caption(canvas, row, &bar.label, &format(bar.total()))?;
            let mut sum = 0.0;
            for (name, value) in &bar.parts {
                let left = axis.pixel(sum, 0, canvas.width);
                sum += value;
                let right = axis.pixel(sum, 0, canvas.width);
                let index = names.iter().position(|it| it == name).unwrap_or(0);
                if right > left {
                    canvas.rectangle(
                        (left, top),
                        (right, top + BAR_HEIGHT),
                        part_colour(name, index),
                    )?;
                }
            }
        }
        Ok(())
    })
}

/// A ratio, and the lowest and highest ratio of the rounds that it summarizes.
pub struct RatioBar {
    pub label: String,
    pub ratio: f64,
    pub low: f64,
    pub high: f64,
    /// `true` for throughput, `false` for latency and CPU time.
    pub is_higher_better: bool,
}

impl RatioBar {
    /// Returns an index into the legend of [`ratio_bars`].
    fn verdict(&self) -> usize {
        if (self.low..=self.high).contains(&1.0) {
            2
        } else {
            usize::from((self.ratio > 1.0) != self.is_higher_better)
        }
    }

    fn text(&self) -> String {
        let (ratio, low, high) = (self.ratio, self.low, self.high);
        if low < high {
            format!("{ratio:.2}x ({low:.2}–{high:.2})")
        } else {
            format!("{ratio:.2}x")
        }
    }
}

/// Draws bars that start at 1x on a logarithmic scale, with a whisker for the spread.
pub fn ratio_bars(title: &str, bars: &[RatioBar]) -> Result<Chart> {
    let legend = [
        ("better", colour(0)),
        ("worse", colour(1)),
        ("spread includes 1x", colour(10)),
    ];
    let values = || {
        let values = bars.iter().flat_map(|bar| [bar.low, bar.ratio, bar.high]);
        values.filter(|it| it.is_normal())
    };
    let (low, high) = (values().fold(0.5, f64::min), values().fold(2.0, f64::max));
    let bottom = ROW_HEIGHT * bars.len() as i32;
    Chart::draw(title, &legend, bottom + LINE_HEIGHT, |canvas| {
        let label = |ratio| format!("{}x", units::number(ratio));
        let axis = Axis::logarithmic(low, high, canvas.tick_count() + 2, label);
        let x_of = |ratio| axis.pixel(ratio, AXIS_INSET, canvas.width - AXIS_INSET);
        for (ratio, label) in &axis.ticks {
            canvas.text(label, (x_of(*ratio), bottom + 8), HPos::Center, MUTED)?;
        }
        for (row, bar) in (0..).zip(bars) {
            let top = caption(canvas, row, &bar.label, &bar.text())?;
            let (middle, end) = (top + BAR_HEIGHT / 2, top + BAR_HEIGHT);
            let (one, x) = (x_of(1.0), x_of(bar.ratio));
            let track = [(AXIS_INSET, middle), (canvas.width - AXIS_INSET, middle)];
            canvas.line(&track, GRID, 1)?;
            for x in axis.ticks.iter().map(|(ratio, _)| x_of(*ratio)) {
                canvas.line(&[(x, top), (x, end)], GRID, 1)?;
            }
            canvas.rectangle(
                (one.min(x), top),
                (one.max(x), end),
                legend[bar.verdict()].1,
            )?;
            canvas.line(&[(one, top - 3), (one, end + 3)], MUTED, 1)?;
            let (left, right) = (x_of(bar.low), x_of(bar.high));
            if left < right {
                canvas.line(&[(left, middle), (right, middle)], INK, 2)?;
                for x in [left, right] {
                    canvas.line(&[(x, middle - 4), (x, middle + 4)], INK, 2)?;
                }
            }
        }
        Ok(())
    })
}

/// Writes the label and the value above a bar, and returns the top of the bar.
fn caption(canvas: &Canvas<'_>, row: i32, label: &str, value: &str) -> Result<i32> {
    let y = row * ROW_HEIGHT + LINE_HEIGHT / 2;
    let label = shorten(label, canvas.width - text_width(value) - 4);
    canvas.text(&label, (0, y), HPos::Left, INK)?;
    canvas.text(value, (canvas.width, y), HPos::Right, INK)?;
    Ok(y + LINE_HEIGHT / 2 + 1)
}
