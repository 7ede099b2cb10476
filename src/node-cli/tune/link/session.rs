//! The steps of a measurement, after the handshake.
//!
//! | Step | The caller sends | The listener sends |
//! |---|---|---|
//! | Plan | [`Plan`] | [`Settings`] |
//! | Round trip | `Ping` frames, one at a time, and `End` | A `Ping` for each |
//! | Outbound | `Data` frames and `End` | [`Received`] |
//! | Inbound | `End`, once it has everything | `Data` frames, `End` and [`Sent`] |

use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use serde::{Deserialize, Serialize};

use super::channel::{Channel, Frame};
use super::error::LinkError;
use super::settings::Settings;
use super::transfer::{self, Received, Sent};

/// How long a caller may fill the link in each direction.
pub(super) const SECONDS: RangeInclusive<f64> = 0.1..=60.0;

const PING_COUNT_MAX: usize = 100;
const PING_TIME_MAX: Duration = Duration::from_secs(2);

/// The timeouts that a measurement may last longer than planned. After each transfer, the link
/// still has to carry the contents of the send buffer.
const SPARE_TIMEOUT_COUNT: u32 = 3;

#[derive(Serialize, Deserialize)]
struct Plan {
    seconds: f64,
}

/// The round trip of the idle link, between the two processes.
#[derive(Serialize, Clone, Copy, Debug)]
pub(super) struct RoundTrip {
    pub(super) min_us: u64,
    pub(super) median_us: u64,
    pub(super) max_us: u64,
    pub(super) samples: usize,
}

/// The two hosts' views of one direction.
#[derive(Clone, Debug)]
pub(super) struct Transfer {
    pub(super) sent: Sent,
    pub(super) received: Received,
}

/// The raw results on the caller. The listener's numbers are unchecked, and can be anything.
#[derive(Clone, Debug)]
pub(super) struct Measurement {
    pub(super) duration: Duration,
    pub(super) local: Settings,
    pub(super) remote: Settings,
    pub(super) round_trip: RoundTrip,
    pub(super) outbound: Transfer,
    pub(super) inbound: Transfer,
}

/// Runs the caller's side.
pub(super) fn measure(
    channel: &mut Channel,
    duration: Duration,
    local: Settings,
) -> Result<Measurement, LinkError> {
    allow(channel, duration);
    let seconds = duration.as_secs_f64();
    channel.write_message(&Plan { seconds })?;
    let remote = channel.read_message()?;
    let round_trip = ping(channel)?;
    let outbound = Transfer {
        sent: transfer::send(channel, duration)?,
        received: channel.read_message()?,
    };
    let inbound = Transfer {
        received: transfer::receive(channel)?,
        sent: channel.read_message()?,
    };
    channel.write_frame(Frame::End)?;
    Ok(Measurement {
        duration,
        local,
        remote,
        round_trip,
        outbound,
        inbound,
    })
}

/// Runs the listener's side.
pub(super) fn serve(channel: &mut Channel, settings: &Settings) -> Result<(), LinkError> {
    channel.extend(channel.timeout());
    let Plan { seconds } = channel.read_message()?;
    if !SECONDS.contains(&seconds) {
        return Err(LinkError::Protocol);
    }
    let duration = Duration::from_secs_f64(seconds);
    allow(channel, duration);
    channel.write_message(settings)?;
    while channel.next_in_series(Frame::Ping)? {
        channel.write_frame(Frame::Ping)?;
    }
    let received = transfer::receive(channel)?;
    channel.write_message(&received)?;
    let sent = transfer::send(channel, duration)?;
    channel.write_message(&sent)?;
    channel.expect_frame(Frame::End)
}

/// Sets the deadline of the whole measurement.
fn allow(channel: &mut Channel, duration: Duration) {
    channel.extend(PING_TIME_MAX + 2 * duration + SPARE_TIMEOUT_COUNT * channel.timeout());
}

fn ping(channel: &mut Channel) -> Result<RoundTrip, LinkError> {
    let started = Instant::now();
    let mut times_us = Vec::new();
    loop {
        let sent = Instant::now();
        channel.write_frame(Frame::Ping)?;
        channel.expect_frame(Frame::Ping)?;
        times_us.push(sent.elapsed().as_micros() as u64);
        if times_us.len() == PING_COUNT_MAX || started.elapsed() >= PING_TIME_MAX {
            break;
        }
    }
    channel.write_frame(Frame::End)?;
    times_us.sort_unstable();
    let samples = times_us.len();
    Ok(RoundTrip {
        min_us: times_us[0],
        median_us: times_us[samples / 2],
        max_us: times_us[samples - 1],
        samples,
    })
}
