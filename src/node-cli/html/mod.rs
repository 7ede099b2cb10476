//! Building blocks of the HTML reports: one self-contained page without scripts or external files.
//!
//! | file | contents |
//! |---|---|
//! | `page` | the page and its blocks; the markup is in `templates/page.html` |
//! | `chart` | the drawing surface, colours and legend of every chart |
//! | `axis` | scales and tick marks |
//! | `lines`, `bars` | line charts, the percentile curve, stacked bars and ratio bars |
//! | `timeline` | a slow request beside the events around it |
//!
//! All text is escaped, so callers pass plain text.

mod axis;
mod bars;
mod chart;
mod lines;
mod page;
mod timeline;

pub use bars::{RatioBar, StackedBar, ratio_bars, stacked_bars};
pub use chart::Chart;
pub use lines::{LineChart, Scale, Series, lines_over_time, percentile_curve};
pub use page::{Figure, Page, Table};
pub use timeline::timeline;

#[cfg(test)]
mod tests;
