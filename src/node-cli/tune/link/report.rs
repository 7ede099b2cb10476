//! The report, whose fields are its JSON, and its text.

use std::io::{self, Write};

use serde::Serialize;

use super::advice::{Recommendation, Side, View};
use super::analysis::{Direction, Limit};
use super::session::{Measurement, RoundTrip, SECONDS};
use super::settings::Settings;
use super::transfer::warm_up_of;
use crate::terminal::escapes::escape_control;
use crate::terminal::text::write_table;
use crate::tune::finding::write_field;

/// The round trips in which TCP's slow start reaches a window of several MB.
const WARM_UP_ROUND_TRIPS_MIN: f64 = 15.0;

#[derive(Serialize, Debug)]
pub(super) struct Report {
    peer: String,
    seconds: f64,
    stated_bytes_per_second: Option<u64>,
    round_trip: RoundTrip,
    /// From this host to the peer.
    pub(super) outbound: Direction,
    pub(super) inbound: Direction,
    local: Settings,
    remote: Settings,
    pub(super) recommendations: Vec<Recommendation>,
    pub(super) notes: Vec<String>,
}

impl Report {
    pub(super) fn new(peer: &str, measurement: Measurement, stated_rate: Option<u64>) -> Report {
        let Measurement {
            duration,
            local,
            remote,
            round_trip,
            outbound,
            inbound,
        } = measurement;
        let outbound = Direction::of(&outbound, round_trip, &local, &remote);
        let inbound = Direction::of(&inbound, round_trip, &remote, &local);
        let here = View {
            host: Side::Local,
            own: &local,
            other: &remote,
            sending: &outbound,
            receiving: &inbound,
            round_trip,
            stated_rate,
        };
        let there = View {
            host: Side::Remote,
            own: &remote,
            other: &local,
            sending: &inbound,
            receiving: &outbound,
            ..here
        };
        let recommendations = here.recommendations().chain(there.recommendations());
        let recommendations = recommendations.collect();
        let mut report = Report {
            peer: peer.to_owned(),
            seconds: duration.as_secs_f64(),
            stated_bytes_per_second: stated_rate,
            round_trip,
            outbound,
            inbound,
            local,
            remote,
            recommendations,
            notes: Vec::new(),
        };
        report.notes = report.caveats(warm_up_of(duration).as_secs_f64());
        report
    }

    fn caveats(&self, warm_up_seconds: f64) -> Vec<String> {
        let mut notes = Vec::new();
        let needed_seconds = WARM_UP_ROUND_TRIPS_MIN * self.round_trip.min_us as f64 / 1e6;
        if warm_up_seconds < needed_seconds {
            let seconds = (self.seconds * needed_seconds / warm_up_seconds).ceil();
            notes.push(format!(
                "TCP may not have reached its full rate at this round trip. Measure again with \
                 --seconds {}.",
                seconds.min(*SECONDS.end())
            ));
        }
        let directions = [&self.outbound, &self.inbound];
        let wanted = self.stated_bytes_per_second.unwrap_or(u64::MAX);
        let is_throttled =
            |it: &&Direction| it.is_limited_by_buffer() && it.bytes_per_second < wanted;
        if directions.iter().any(is_throttled) {
            notes.push("A buffer hid the link's rate. Measure again after you raise it.".into());
        }
        if directions.iter().any(|it| it.limited_by == Limit::Loss) {
            notes.push("Loss hid the link's rate. Measure again after you switch to BBR.".into());
        }
        let stated = self.stated_bytes_per_second.unwrap_or(0);
        let falls_short = |it: &&Direction| {
            matches!(it.limited_by, Limit::Link | Limit::Host) && it.bytes_per_second < stated
        };
        if directions.iter().any(falls_short) {
            notes.push(
                "The link or a host kept the result below the stated rate, so larger buffers \
                 alone do not reach it."
                    .into(),
            );
        }
        notes
    }

    pub(super) fn write(&self, out: &mut impl Write) -> io::Result<()> {
        let peer = escape_control(&self.peer);
        writeln!(
            out,
            "Round trip to {peer}: {} (median {}, longest {})\n",
            milliseconds(self.round_trip.min_us),
            milliseconds(self.round_trip.median_us),
            milliseconds(self.round_trip.max_us),
        )?;
        let columns = [&self.outbound, &self.inbound].map(column);
        let rows = LABELS.into_iter().enumerate().map(|(index, label)| {
            let [outbound, inbound] = columns.each_ref().map(|it| it[index].clone());
            [label.to_owned(), outbound, inbound]
        });
        write_table(out, ["", "OUTBOUND", "INBOUND"], rows)?;
        writeln!(out)?;
        if self.recommendations.is_empty() {
            writeln!(out, "No kernel setting needs to change.")?;
        }
        for it in &self.recommendations {
            let host = match it.host {
                Side::Local => "this host",
                Side::Remote => "the other host",
            };
            writeln!(
                out,
                "On {host}: sysctl -w {}='{}'",
                it.setting, it.recommended
            )?;
            write_field(out, "current:", &it.current)?;
            write_field(out, "reason:", &it.reason)?;
        }
        self.notes.iter().try_for_each(|it| writeln!(out, "{it}"))
    }
}

const LABELS: [&str; 6] = [
    "Throughput",
    "Retransmitted segments",
    "Round trip under load",
    "Bytes per round trip",
    "Congestion control",
    "Limited by",
];

/// Returns one direction's cells, in the order of [`LABELS`].
fn column(direction: &Direction) -> [String; LABELS.len()] {
    let limit = match direction.limited_by {
        Limit::SendBuffer => "the sender's buffer",
        Limit::ReceiveBuffer => "the receiver's buffer",
        Limit::Host => "a busy host",
        Limit::Loss => "packet loss",
        Limit::Link => "the link",
    };
    let percent = direction.retransmission_ratio * 100.0;
    [
        format!("{:.2} MB/s", direction.bytes_per_second as f64 / 1e6),
        format!("{percent:.2} % ({})", direction.retransmissions),
        milliseconds(direction.loaded_round_trip_us),
        format!("{:.0} kB", direction.bandwidth_delay_bytes as f64 / 1e3),
        direction.congestion_control.clone(),
        limit.to_owned(),
    ]
}

fn milliseconds(time_us: u64) -> String {
    format!("{:.2} ms", time_us as f64 / 1e3)
}
