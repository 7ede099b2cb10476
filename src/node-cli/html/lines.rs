//! Line charts: values over time, the percentile curve, and any other pair of axes.

use anyhow::Result;
use plotters::style::text_anchor::HPos;

use super::axis::Axis;
use super::chart::{Canvas, Chart, GRID, INK, MUTED, colour, text_width};
use crate::units;

const HEIGHT: i32 = 290;
/// The plot's distance from the edges, in pixels.
const LEFT: i32 = 58;
const RIGHT: i32 = 26;
const TOP: i32 = 12;
const BOTTOM: i32 = HEIGHT - 46;
const Y_TICK_COUNT: usize = 7;
/// Series with at most this many points mark each point.
const MARKED_POINTS_MAX: usize = 24;
/// The percentile curve ends at p99.9999.
const NINES_MAX: f64 = 6.0;

/// One line.
#[derive(Clone, Debug)]
pub struct Series {
    pub name: String,
    /// `[x, y]`, by ascending x.
    pub points: Vec<[f64; 2]>,
}

impl Series {
    pub fn new(name: &str, points: impl IntoIterator<Item = [f64; 2]>) -> Series {
        let is_finite = |[x, y]: &[f64; 2]| x.is_finite() && y.is_finite();
        Series {
            name: name.to_owned(),
            points: points.into_iter().filter(is_finite).collect(),
        }
    }
}

/// What an axis measures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scale {
    /// Numbers from zero.
    Linear,
    Logarithmic,
    /// Microseconds, logarithmic.
    Latency,
    /// The number of nines in a percentile: 1 is p90, 2 is p99.
    Nines,
}

impl Scale {
    fn axis(self, values: impl Iterator<Item = f64>, headroom: f64, tick_count: usize) -> Axis {
        let positive = values.filter(|it| *it > 0.0);
        let bounds = positive.map(|it| (it, it));
        let bounds = bounds.reduce(|all, it| (all.0.min(it.0), all.1.max(it.1)));
        let (low, high) = bounds.unwrap_or((1.0, 1.0));
        match self {
            Scale::Linear => Axis::linear(high * headroom, tick_count, units::compact),
            Scale::Logarithmic => Axis::logarithmic(low, high, tick_count, units::compact),
            Scale::Latency => Axis::logarithmic(low, high, tick_count, units::duration),
            Scale::Nines => {
                let names = [
                    "min", "p90", "p99", "p99.9", "p99.99", "p99.999", "p99.9999",
                ];
                let high = high.max(1.0);
                let count = high as usize + 1;
                let ticks = (0..).map(f64::from).zip(names.map(str::to_owned));
                let ticks = ticks.take(count).step_by(count.div_ceil(tick_count));
                Axis::with_ticks(high, ticks.collect())
            }
        }
    }
}

/// A chart of lines.
pub struct LineChart<'a> {
    /// Names the quantity and the unit of the y axis.
    pub title: &'a str,
    pub x_label: &'a str,
    pub x: Scale,
    pub y: Scale,
    pub series: &'a [Series],
    /// A named horizontal line, such as a limit.
    pub level: Option<(&'a str, f64)>,
}

impl LineChart<'_> {
    pub fn draw(&self) -> Result<Chart> {
        let names = self.series.iter().map(|series| series.name.as_str());
        let mut legend: Vec<_> = names.zip((0..).map(colour)).collect();
        legend.extend(self.level.map(|(name, _)| (name, MUTED)));
        Chart::draw(self.title, &legend, HEIGHT, |canvas| self.draw_on(canvas))
    }

    fn draw_on(&self, canvas: &Canvas<'_>) -> Result<()> {
        let points = || self.series.iter().flat_map(|series| &series.points);
        let level = self.level.map(|(_, level)| level);
        let (xs, ys) = (points().map(|it| it[0]), points().map(|it| it[1]));
        let x_axis = self.x.axis(xs, 1.0, canvas.tick_count());
        let y_axis = self.y.axis(ys.chain(level), 1.1, Y_TICK_COUNT);
        let right = canvas.width - RIGHT;
        let x_of = |value| x_axis.pixel(value, LEFT, right);
        let y_of = |value| y_axis.pixel(value, BOTTOM, TOP);
        for (value, label) in &y_axis.ticks {
            let y = y_of(*value);
            canvas.line(&[(LEFT, y), (right, y)], GRID, 1)?;
            canvas.text(label, (LEFT - 8, y), HPos::Right, MUTED)?;
        }
        for (value, label) in &x_axis.ticks {
            let x = x_of(*value);
            canvas.line(&[(x, TOP), (x, BOTTOM + 4)], GRID, 1)?;
            let x = x.min(canvas.width - text_width(label) / 2 - 2);
            canvas.text(label, (x, BOTTOM + 15), HPos::Center, MUTED)?;
        }
        let middle = ((LEFT + right) / 2, BOTTOM + 35);
        canvas.text(self.x_label, middle, HPos::Center, INK)?;
        if let Some(y) = level.map(y_of) {
            for x in (LEFT..right - 6).step_by(11) {
                canvas.line(&[(x, y), (x + 6, y)], MUTED, 2)?;
            }
        }
        // In reverse, so that the first series is on top.
        for (index, series) in self.series.iter().enumerate().rev() {
            let pixels = series.points.iter().map(|[x, y]| (x_of(*x), y_of(*y)));
            let pixels: Vec<(i32, i32)> = pixels.collect();
            canvas.line(&pixels, colour(index), 2)?;
            if pixels.len() <= MARKED_POINTS_MAX && self.x != Scale::Nines {
                for pixel in pixels {
                    canvas.dot(pixel, colour(index))?;
                }
            }
        }
        Ok(())
    }
}

/// Draws points of `[seconds, value]`. The title names the value's unit.
pub fn lines_over_time(title: &str, series: &[Series]) -> Result<Chart> {
    let chart = LineChart {
        title,
        x_label: "seconds",
        x: Scale::Linear,
        y: Scale::Linear,
        series,
        level: None,
    };
    chart.draw()
}

/// Draws points of `[percentile, microseconds]` on axes that stretch the tail.
pub fn percentile_curve(title: &str, series: &[Series]) -> Result<Chart> {
    let stretch = |series: &Series| {
        let points = series.points.iter();
        let points = points.map(|[percent, us]| [-(1.0 - percent / 100.0).log10(), *us]);
        Series::new(&series.name, points.filter(|it| it[0] <= NINES_MAX + 1e-6))
    };
    let chart = LineChart {
        title,
        x_label: "percentile",
        x: Scale::Nines,
        y: Scale::Latency,
        series: &series.iter().map(stretch).collect::<Vec<_>>(),
        level: None,
    };
    chart.draw()
}
