//! Derives kernel settings for both hosts from the results. Limits are raised, never lowered.

use std::ops::RangeInclusive;

use serde::Serialize;

use super::analysis::{Direction, Limit};
use super::session::RoundTrip;
use super::settings::Settings;

/// A buffer holds this many bandwidth-delay products, because the kernel counts its own data too.
const BUFFER_FACTOR: f64 = 2.0;
/// On a lossy link, it also holds the data that follows a lost packet until that is repaired.
const LOSSY_BUFFER_FACTOR: f64 = 4.0;

/// A buffer that limited the result hides the link's rate, so aim at this multiple of the result.
const HIDDEN_RATE_FACTOR: f64 = 4.0;

/// In bytes. TCP's largest window (RFC 7323).
const BUFFER_SIZE_MAX: u32 = 1 << 30;

/// The kernels that have `net.ipv4.tcp_rto_min_us`, but no such option for one socket.
const RTO_SYSCTL_VERSIONS: RangeInclusive<(u32, u32)> = (6, 11)..=(6, 14);

/// The minimum retransmission timeout if both hosts set it, which also shortens their delayed
/// acknowledgements.
const RTO_MIN_US: u64 = 10_000;
/// The same if the other host can delay an acknowledgement for 40 ms.
const ONE_SIDED_RTO_MIN_US: u64 = 50_000;

#[derive(Serialize, Clone, Copy, PartialEq, Eq, Debug)]
#[serde(rename_all = "lowercase")]
pub(super) enum Side {
    Local,
    Remote,
}

/// One sysctl to change.
#[derive(Serialize, Clone, Debug)]
pub(super) struct Recommendation {
    pub(super) host: Side,
    pub(super) setting: &'static str,
    pub(super) current: String,
    pub(super) recommended: String,
    pub(super) reason: String,
}

/// The results as one of the two hosts sees them.
pub(super) struct View<'a> {
    pub(super) host: Side,
    pub(super) own: &'a Settings,
    pub(super) other: &'a Settings,
    pub(super) sending: &'a Direction,
    pub(super) receiving: &'a Direction,
    pub(super) round_trip: RoundTrip,
    /// The operator's rate, in bytes per second.
    pub(super) stated_rate: Option<u64>,
}

impl View<'_> {
    pub(super) fn recommendations(&self) -> impl Iterator<Item = Recommendation> {
        let recommendations = [
            self.buffer(Limit::SendBuffer),
            self.buffer(Limit::ReceiveBuffer),
            self.congestion_control(),
            self.retransmission_timeout(),
        ];
        recommendations.into_iter().flatten()
    }

    fn buffer(&self, buffer: Limit) -> Option<Recommendation> {
        let (setting, [min, first, max], direction) = match buffer {
            Limit::SendBuffer => ("net.ipv4.tcp_wmem", self.own.tcp_wmem, self.sending),
            _ => ("net.ipv4.tcp_rmem", self.own.tcp_rmem, self.receiving),
        };
        let measured = direction.bytes_per_second as f64;
        let (rate, origin) = match self.stated_rate {
            Some(rate) => (rate as f64, "the stated rate".to_owned()),
            None if direction.is_limited_by_buffer() => (
                measured * HIDDEN_RATE_FACTOR,
                format!("{HIDDEN_RATE_FACTOR} times the measured rate"),
            ),
            None => (measured, "the measured rate".to_owned()),
        };
        let mut factor = if direction.is_lossy() {
            LOSSY_BUFFER_FACTOR
        } else {
            BUFFER_FACTOR
        };
        if direction.limited_by == buffer {
            // The result shows how much of this buffer holds data.
            let observed = f64::from(max) / direction.bandwidth_delay_bytes.max(1) as f64;
            factor = factor.max(observed.ceil());
        }
        let product = rate * self.round_trip.min_us as f64 / 1e6;
        let needed = (product * factor).min(BUFFER_SIZE_MAX.into()) as u32;
        (needed > max).then(|| Recommendation {
            host: self.host,
            setting,
            current: format!("{min} {first} {max}"),
            recommended: format!("{min} {first} {}", needed.next_multiple_of(1 << 20)),
            reason: format!(
                "At {:.1} MB/s, {origin}, one round trip holds {:.1} MB. The buffer needs {factor} \
                 times that, up to TCP's limit of 1 GiB.",
                rate / 1e6,
                product / 1e6
            ),
        })
    }

    fn congestion_control(&self) -> Option<Recommendation> {
        let sending = self.sending;
        let suffers = sending.is_lossy() && sending.limited_by != Limit::Host;
        (suffers && !sending.uses_bbr()).then(|| Recommendation {
            host: self.host,
            setting: "net.ipv4.tcp_congestion_control",
            current: sending.congestion_control.clone(),
            recommended: "bbr".to_owned(),
            reason: "BBR keeps its rate when packets are lost. It needs the module tcp_bbr, and \
                     a route's `congctl` overrides the sysctl."
                .to_owned(),
        })
    }

    fn retransmission_timeout(&self) -> Option<Recommendation> {
        let needs_sysctl = |host: &Settings| {
            (host.version()).is_some_and(|version| RTO_SYSCTL_VERSIONS.contains(&version))
        };
        let is_lossy = self.sending.is_lossy() || self.receiving.is_lossy();
        let current = self.own.tcp_rto_min_us?;
        let wanted = if needs_sysctl(self.other) {
            RTO_MIN_US
        } else {
            ONE_SIDED_RTO_MIN_US
        };
        (is_lossy && needs_sysctl(self.own) && current > wanted).then(|| Recommendation {
            host: self.host,
            setting: "net.ipv4.tcp_rto_min_us",
            current: current.to_string(),
            recommended: wanted.to_string(),
            reason: "If the last packet of a request is lost, TCP waits at least this long. The \
                     sysctl applies to every connection, so clients that delay their \
                     acknowledgements may get needless retransmissions."
                .to_owned(),
        })
    }
}
