//! Fills the link in one direction.

use std::io;
use std::time::{Duration, Instant};

use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;
use serde::{Deserialize, Serialize};

use super::channel::{Channel, Frame};
use super::error::LinkError;

/// The bytes of a `Data` frame after its first one.
const CHUNK_SIZE: usize = 128 << 10;

/// The first of this many parts of a transfer is not counted, because TCP's window still grows.
const WARM_UP_DIVISOR: u32 = 4;

const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);

/// What the sender saw after the warm-up.
#[derive(Serialize, Deserialize, Clone, Debug)]
pub(super) struct Sent {
    pub(super) congestion_control: String,
    pub(super) elapsed_us: u64,
    /// The bytes that the receiver acknowledged.
    pub(super) bytes: u64,
    pub(super) segments: u32,
    pub(super) retransmissions: u32,
    /// The mean, including the time in the link's queues.
    pub(super) round_trip_us: u64,
    pub(super) send_buffer_limited_us: u64,
    pub(super) receive_window_limited_us: u64,
    pub(super) cpu_ratio: f64,
}

/// What the receiver saw.
#[derive(Serialize, Deserialize, Clone, Debug)]
pub(super) struct Received {
    pub(super) cpu_ratio: f64,
}

pub(super) fn warm_up_of(duration: Duration) -> Duration {
    duration / WARM_UP_DIVISOR
}

pub(super) fn send(channel: &mut Channel, duration: Duration) -> Result<Sent, LinkError> {
    // Random bytes keep a link that compresses from looking faster than it is.
    let mut frame = vec![Frame::Data as u8; 1 + CHUNK_SIZE];
    fastrand::fill(&mut frame[1..]);
    let warm_up = warm_up_of(duration);
    fill(channel, &frame, warm_up)?;
    let stopwatch = Stopwatch::start()?;
    let before = channel.tcp_info()?;
    let round_trip_us = fill(channel, &frame, duration - warm_up)?;
    let after = channel.tcp_info()?;
    let sent = Sent {
        elapsed_us: stopwatch.elapsed_us(),
        cpu_ratio: stopwatch.cpu_ratio()?,
        congestion_control: channel.congestion_control()?,
        bytes: after.bytes_acked - before.bytes_acked,
        segments: after.segments.wrapping_sub(before.segments),
        retransmissions: after.retransmissions.wrapping_sub(before.retransmissions),
        round_trip_us,
        send_buffer_limited_us: (after.send_buffer_limited_us)
            .saturating_sub(before.send_buffer_limited_us),
        receive_window_limited_us: (after.receive_window_limited_us)
            .saturating_sub(before.receive_window_limited_us),
    };
    channel.write_frame(Frame::End)?;
    Ok(sent)
}

/// Writes a frame repeatedly, and returns the mean round trip in microseconds.
fn fill(channel: &mut Channel, frame: &[u8], duration: Duration) -> Result<u64, LinkError> {
    let started = Instant::now();
    let mut next_sample = Duration::ZERO;
    let mut sum_us = 0;
    let mut count = 0;
    loop {
        channel.write(frame)?;
        let elapsed = started.elapsed();
        if elapsed >= next_sample {
            sum_us += u64::from(channel.tcp_info()?.round_trip_us);
            count += 1;
            next_sample = elapsed + SAMPLE_INTERVAL;
        }
        if elapsed >= duration {
            return Ok(sum_us / count);
        }
    }
}

pub(super) fn receive(channel: &mut Channel) -> Result<Received, LinkError> {
    let stopwatch = Stopwatch::start()?;
    let mut chunk = vec![0; CHUNK_SIZE];
    while channel.next_in_series(Frame::Data)? {
        channel.read(&mut chunk)?;
    }
    let cpu_ratio = stopwatch.cpu_ratio()?;
    Ok(Received { cpu_ratio })
}

/// Measures the elapsed time and this thread's CPU time.
struct Stopwatch {
    started: Instant,
    cpu_us: i64,
}

impl Stopwatch {
    fn start() -> io::Result<Stopwatch> {
        Ok(Stopwatch {
            started: Instant::now(),
            cpu_us: cpu_us()?,
        })
    }

    fn elapsed_us(&self) -> u64 {
        self.started.elapsed().as_micros() as u64
    }

    fn cpu_ratio(&self) -> io::Result<f64> {
        Ok((cpu_us()? - self.cpu_us) as f64 / self.elapsed_us().max(1) as f64)
    }
}

fn cpu_us() -> io::Result<i64> {
    let usage = getrusage(UsageWho::RUSAGE_THREAD)?;
    Ok((usage.user_time() + usage.system_time()).num_microseconds())
}
