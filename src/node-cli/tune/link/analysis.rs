//! Derives the rate of one direction, and what limited it.

use serde::Serialize;

use super::session::{RoundTrip, Transfer};
use super::settings::Settings;

/// A buffer is the limit if one round trip's bytes fill this much of its largest size. The kernel
/// counts no wait for a send buffer while paced data is still queued in it.
const FULL_RATIO_MIN: f64 = 0.6;

/// It is also the limit if they fill this much, and the sender waited for it for this share of the
/// time. Some network drivers use most of a receive buffer for overhead.
const FILL_RATIO_MIN: f64 = 0.25;
const BUFFER_WAIT_RATIO_MIN: f64 = 0.1;

/// The share of the time from which waiting for the receiver's window blames that host.
const RECEIVER_WAIT_RATIO_MIN: f64 = 0.5;

/// The share of a CPU from which a host counts as the limit.
const CPU_RATIO_MIN: f64 = 0.85;

/// A link is lossy from this share of retransmitted segments, if there were enough to measure it.
const LOSS_RATIO_MIN: f64 = 0.001;
const LOSS_COUNT_MIN: u32 = 3;

/// A link whose round trip grows by this factor and by this time has a queue, so it is full.
const QUEUE_FACTOR: f64 = 1.25;
const QUEUE_US: f64 = 1000.0;

#[derive(Serialize, Clone, Copy, PartialEq, Eq, Debug)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Limit {
    SendBuffer,
    ReceiveBuffer,
    /// A host's CPU, or a receiver that reads too slowly.
    Host,
    /// The congestion control slows down for lost packets, although the link is not full.
    Loss,
    Link,
}

/// The result of one direction.
#[derive(Serialize, Clone, Debug)]
pub(super) struct Direction {
    pub(super) bytes_per_second: u64,
    pub(super) congestion_control: String,
    pub(super) segments: u32,
    pub(super) retransmissions: u32,
    pub(super) retransmission_ratio: f64,
    pub(super) loaded_round_trip_us: u64,
    /// The rate times the shortest round trip.
    pub(super) bandwidth_delay_bytes: u64,
    pub(super) send_buffer_limited_ratio: f64,
    pub(super) receive_window_limited_ratio: f64,
    pub(super) limited_by: Limit,
}

impl Direction {
    pub(super) fn of(
        transfer: &Transfer,
        round_trip: RoundTrip,
        sender: &Settings,
        receiver: &Settings,
    ) -> Direction {
        let sent = &transfer.sent;
        let bytes_per_us = ratio(sent.bytes, sent.elapsed_us);
        let share_of_time = |time_us| ratio(time_us, sent.elapsed_us).min(1.0);
        let mut direction = Direction {
            bytes_per_second: (bytes_per_us * 1e6).round() as u64,
            congestion_control: sent.congestion_control.clone(),
            segments: sent.segments,
            retransmissions: sent.retransmissions,
            retransmission_ratio: ratio(sent.retransmissions.into(), sent.segments.into()),
            loaded_round_trip_us: sent.round_trip_us,
            bandwidth_delay_bytes: (bytes_per_us * round_trip.min_us as f64).round() as u64,
            send_buffer_limited_ratio: share_of_time(sent.send_buffer_limited_us),
            receive_window_limited_ratio: share_of_time(sent.receive_window_limited_us),
            limited_by: Limit::Link,
        };
        direction.limited_by = direction.limit(transfer, round_trip, sender, receiver);
        direction
    }

    pub(super) fn is_lossy(&self) -> bool {
        self.retransmissions >= LOSS_COUNT_MIN && self.retransmission_ratio >= LOSS_RATIO_MIN
    }

    pub(super) fn uses_bbr(&self) -> bool {
        self.congestion_control.starts_with("bbr")
    }

    pub(super) fn is_limited_by_buffer(&self) -> bool {
        matches!(self.limited_by, Limit::SendBuffer | Limit::ReceiveBuffer)
    }

    fn limit(
        &self,
        transfer: &Transfer,
        round_trip: RoundTrip,
        sender: &Settings,
        receiver: &Settings,
    ) -> Limit {
        let cpu_ratio = transfer.sent.cpu_ratio.max(transfer.received.cpu_ratio);
        let queue_min_us = round_trip.median_us as f64 * QUEUE_FACTOR + QUEUE_US;
        if cpu_ratio >= CPU_RATIO_MIN {
            Limit::Host
        } else if self.loaded_round_trip_us as f64 >= queue_min_us {
            // The buffers may be full too, but larger ones would only lengthen the queue.
            Limit::Link
        } else if let Some(buffer) = self.limiting_buffer(sender, receiver) {
            buffer
        } else if self.is_lossy() && !self.uses_bbr() {
            Limit::Loss
        } else if self.receive_window_limited_ratio >= RECEIVER_WAIT_RATIO_MIN {
            Limit::Host
        } else {
            Limit::Link
        }
    }

    /// Returns the buffer that limited the result. If both did, returns the one with more evidence.
    fn limiting_buffer(&self, sender: &Settings, receiver: &Settings) -> Option<Limit> {
        let evidence = |size_max: u32, wait_ratio: f64| {
            let fill_ratio = ratio(self.bandwidth_delay_bytes, size_max.into());
            let waited = fill_ratio >= FILL_RATIO_MIN && wait_ratio >= BUFFER_WAIT_RATIO_MIN;
            (waited || fill_ratio >= FULL_RATIO_MIN).then_some(fill_ratio + wait_ratio)
        };
        let send = evidence(
            sender.send_buffer_size_max(),
            self.send_buffer_limited_ratio,
        );
        let receive = evidence(
            receiver.receive_buffer_size_max(),
            self.receive_window_limited_ratio,
        );
        if receive > send {
            return Some(Limit::ReceiveBuffer);
        }
        send.map(|_| Limit::SendBuffer)
    }
}

fn ratio(part: u64, whole: u64) -> f64 {
    part as f64 / whole.max(1) as f64
}
