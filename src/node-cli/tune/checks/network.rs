//! Socket buffers and other TCP settings. Limits are raised, never lowered.

use super::setting::{compare, sysctl, sysctl_within};
use crate::tune::finding::{Advice, Finding};
use crate::tune::host::Host;
use crate::tune::tree::{Tree, unexpected};

/// In bytes. Fills a 25 Gbit/s link with a round trip of 2.5 ms, if half of it holds data.
const BUFFER_SIZE_MIN: u64 = 16 << 20;

/// The default since Linux 5.4.
const BACKLOG_MIN: u64 = 4096;

pub(super) fn check(host: &Host) -> Vec<Finding> {
    let backlog = Advice {
        check: "net.backlog",
        subject: "net.core.somaxconn".to_owned(),
        recommended: format!("at least {BACKLOG_MIN}"),
        reason: "All clients reconnect at once after a restart. Those that do not fit the accept \
                 queue retry a second later.",
    };
    let slow_start = Advice {
        check: "net.slow_start",
        subject: "net.ipv4.tcp_slow_start_after_idle".to_owned(),
        recommended: "0".to_owned(),
        reason: "Otherwise a connection that was idle, as in a long poll, needs several round \
                 trips for its next large response.",
    };
    let (tree, config) = (host.tree, host.config);
    vec![
        buffer(
            tree,
            "net.receive_buffer",
            "rmem",
            config.socket_receive_buffer_bytes,
        ),
        buffer(
            tree,
            "net.send_buffer",
            "wmem",
            config.socket_send_buffer_bytes,
        ),
        sysctl_within(tree, backlog, BACKLOG_MIN..=u64::MAX),
        sysctl_within(tree, slow_start, 0..=0),
    ]
}

/// A size that the broker sets is capped by `net.core`; automatic sizing by `net.ipv4`.
fn buffer(tree: &Tree, check: &'static str, name: &str, configured: Option<usize>) -> Finding {
    if let Some(size) = configured {
        let advice = Advice {
            check,
            subject: format!("net.core.{name}_max"),
            recommended: format!("at least {size}"),
            reason: "The kernel silently caps the broker's `socket.*.buffer.bytes` at this value.",
        };
        return sysctl_within(tree, advice, size as u64..=u64::MAX);
    }
    let advice = Advice {
        check,
        subject: format!("net.ipv4.tcp_{name}"),
        recommended: format!("a third value of at least {BUFFER_SIZE_MIN}"),
        reason: "The third value caps the automatic buffer size, and so the bytes that one \
                 connection can transfer per round trip.",
    };
    let path = sysctl(&advice.subject);
    let current = match tree.value(&path) {
        Ok(current) => current,
        Err(error) => return advice.unknown(error),
    };
    let sizes: Result<Vec<u64>, _> = current.split(' ').map(str::parse).collect();
    let Ok(&[min, default, max]) = sizes.as_deref() else {
        return advice.unknown(unexpected(&path));
    };
    let wanted = format!("{min} {default} {}", max.max(BUFFER_SIZE_MIN));
    compare(advice, &path, current, wanted)
}
