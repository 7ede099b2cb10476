//! One trial of `--find-producers`.

use std::fmt::{self, Display, Formatter};

use ringlog_node_cli::units::number;

#[derive(Clone, Copy, Debug, Default, PartialEq, serde::Serialize)]
pub(crate) struct Trial {
    pub(crate) producers: usize,
    pub(crate) mb_per_s: f64,
    /// Whether the clients took the broker's cores, which would make the measured run invalid.
    pub(crate) starved_broker: bool,
}

impl Display for Trial {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let (rate, count) = (number(self.mb_per_s), self.producers);
        let plural = if count == 1 { "" } else { "s" };
        write!(f, "{rate} MB/s with {count} producer{plural}")?;
        if self.starved_broker {
            f.write_str(" (starved the broker)")?;
        }
        Ok(())
    }
}
