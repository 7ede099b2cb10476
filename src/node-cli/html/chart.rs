//! The drawing surface, colours and legend of every chart.
//!
//! A chart is drawn twice, for wide and for narrow screens, because the labels of a scaled-down
//! SVG are unreadable. The page's style sheet shows one of the two, and recolours text and grid
//! lines in dark mode.

use anyhow::Result;
use askama::filters::{Html, escape};
use plotters::coord::Shift;
use plotters::prelude::*;
use plotters::style::text_anchor::{HPos, Pos, VPos};

/// Widths in pixels.
const WIDE: i32 = 880;
const NARROW: i32 = 350;
/// Around a standalone chart.
const PADDING: i32 = 16;
const FONT_SIZE: f64 = 16.0;
/// A generous estimate in pixels; fonts are not available while drawing.
const CHARACTER_WIDTH: i32 = 7;
pub(super) const LINE_HEIGHT: i32 = 20;

/// `templates/page.html` selects on these three values.
pub(super) const INK: RGBColor = RGBColor(0x1F, 0x29, 0x33);
pub(super) const MUTED: RGBColor = RGBColor(0x61, 0x6E, 0x7C);
pub(super) const GRID: RGBColor = RGBColor(0xE1, 0xE5, 0xEA);

/// Colours that are visible on light and dark backgrounds.
const PALETTE: [RGBColor; 12] = [
    RGBColor(0x2F, 0x7E, 0xD8),
    RGBColor(0xE8, 0x83, 0x1D),
    RGBColor(0x1F, 0xA2, 0x7A),
    RGBColor(0xD6, 0x45, 0x5D),
    RGBColor(0x8E, 0x6B, 0xD1),
    RGBColor(0x5C, 0xC1, 0xE0),
    RGBColor(0xC9, 0xB0, 0x2C),
    RGBColor(0xDB, 0x7F, 0xBE),
    RGBColor(0x9A, 0x6B, 0x4B),
    RGBColor(0x86, 0xBF, 0x4F),
    RGBColor(0x8A, 0x96, 0xA3),
    RGBColor(0x3F, 0x5F, 0x9E),
];

pub(super) fn colour(index: usize) -> RGBColor {
    PALETTE[index % PALETTE.len()]
}

/// A finished chart.
pub struct Chart {
    pub(super) title: String,
    pub(super) wide: String,
    pub(super) narrow: String,
    wide_height: i32,
}

impl Chart {
    /// Calls `draw` for each width, with a canvas of `height` pixels below the legend.
    pub(super) fn draw(
        title: &str,
        legend: &[(&str, RGBColor)],
        height: i32,
        draw: impl Fn(&Canvas<'_>) -> Result<()>,
    ) -> Result<Chart> {
        Ok(Chart {
            title: title.to_owned(),
            wide: render(WIDE, legend, height, &draw)?,
            wide_height: legend_height(WIDE, legend) + height,
            narrow: render(NARROW, legend, height, &draw)?,
        })
    }

    /// Returns the chart as an SVG document, with its title and a white background.
    pub fn standalone_svg(&self) -> String {
        let top = PADDING + LINE_HEIGHT * 3 / 2;
        let (width, height) = (WIDE + 2 * PADDING, top + self.wide_height + PADDING);
        let Ok(title) = escape(&self.title, Html);
        format!(
            "<svg xmlns='http://www.w3.org/2000/svg' width='{width}' height='{height}' \
             viewBox='0 0 {width} {height}'>\n<rect width='100%' height='100%' fill='#FFF'/>\n\
             <text x='{PADDING}' y='{PADDING}' dy='1em' font-family='sans-serif' font-size='15' \
             font-weight='bold' fill='#1F2933'>{title}</text>\n\
             <g transform='translate({PADDING} {top})'>\n{}</g>\n</svg>\n",
            self.wide
        )
    }
}

fn render(
    width: i32,
    legend: &[(&str, RGBColor)],
    height: i32,
    draw: &impl Fn(&Canvas<'_>) -> Result<()>,
) -> Result<String> {
    let places = legend_places(width, legend);
    let top = legend_height(width, legend);
    let mut svg = String::new();
    {
        let size = (width as u32, (top + height) as u32);
        let area = SVGBackend::with_string(&mut svg, size).into_drawing_area();
        let whole = Canvas { area, width };
        for ((name, colour), (x, y)) in legend.iter().zip(places) {
            whole.rectangle((x, y - 5), (x + 10, y + 5), *colour)?;
            whole.text(&shorten(name, width - 16), (x + 16, y), HPos::Left, INK)?;
        }
        let area = whole.area.margin(top, 0, 0, 0);
        draw(&Canvas { area, width })?;
        whole.area.present()?;
    }
    Ok(svg)
}

fn legend_height(width: i32, legend: &[(&str, RGBColor)]) -> i32 {
    let places = legend_places(width, legend);
    places.last().map_or(0, |(_, y)| y + LINE_HEIGHT)
}

/// Lays the entries out in rows.
fn legend_places(width: i32, legend: &[(&str, RGBColor)]) -> Vec<(i32, i32)> {
    let (mut x, mut y) = (0, LINE_HEIGHT / 2);
    let places = legend.iter().map(|(name, _)| {
        let entry_width = text_width(name) + 28;
        if x > 0 && x + entry_width > width {
            (x, y) = (0, y + LINE_HEIGHT);
        }
        x += entry_width;
        (x - entry_width, y)
    });
    places.collect()
}

pub(super) fn text_width(text: &str) -> i32 {
    text.chars().count() as i32 * CHARACTER_WIDTH
}

/// Truncates `text` to about `width` pixels.
pub(super) fn shorten(text: &str, width: i32) -> String {
    if text_width(text) <= width {
        return text.to_owned();
    }
    let count = (width / CHARACTER_WIDTH - 1).max(0) as usize;
    text.chars().take(count).chain(['…']).collect()
}

/// A drawing surface in pixels.
pub(super) struct Canvas<'a> {
    area: DrawingArea<SVGBackend<'a>, Shift>,
    pub(super) width: i32,
}

impl Canvas<'_> {
    /// Returns how many labels fit on a horizontal axis.
    pub(super) fn tick_count(&self) -> usize {
        if self.width == NARROW { 5 } else { 11 }
    }

    /// Draws text that is vertically centred on `at`.
    pub(super) fn text(
        &self,
        text: &str,
        at: (i32, i32),
        anchor: HPos,
        colour: RGBColor,
    ) -> Result<()> {
        let style = ("sans-serif", FONT_SIZE).into_font().color(&colour);
        let style = style.pos(Pos::new(anchor, VPos::Center));
        Ok(self.area.draw_text(text, &style, at)?)
    }

    pub(super) fn line(&self, points: &[(i32, i32)], colour: RGBColor, width: u32) -> Result<()> {
        let path = PathElement::new(points.to_vec(), colour.stroke_width(width));
        Ok(self.area.draw(&path)?)
    }

    pub(super) fn dot(&self, at: (i32, i32), colour: RGBColor) -> Result<()> {
        Ok(self.area.draw(&Circle::new(at, 3, colour.filled()))?)
    }

    pub(super) fn rectangle(
        &self,
        top_left: (i32, i32),
        bottom_right: (i32, i32),
        colour: RGBColor,
    ) -> Result<()> {
        let rectangle = Rectangle::new([top_left, bottom_right], colour.filled());
        Ok(self.area.draw(&rectangle)?)
    }
}
