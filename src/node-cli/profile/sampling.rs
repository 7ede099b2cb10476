//! Waits for a broker's stack samples.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use ringlog_broker::profile::{ProfileClient, Stacks, WindowId};

pub const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How long the broker may take to resolve the symbols.
const STACKS_TIME_MAX: Duration = Duration::from_secs(120);

/// Takes an empty CPU profile. A broker's first one builds the unwinder, which can take longer than
/// a window waits for it, and a different time on each broker.
pub fn prepare_sampling(client: &ProfileClient) -> Result<()> {
    let window = client.begin_sampling(Duration::from_millis(1), Some(1))?;
    client.end(window)?;
    wait_for_stacks(client, window).map(drop)
}

/// Returns the stacks of a closed window, once the broker has resolved their symbols.
pub fn wait_for_stacks(client: &ProfileClient, window: WindowId) -> Result<Stacks> {
    let began = Instant::now();
    while began.elapsed() < STACKS_TIME_MAX {
        match client.stacks(window)? {
            Some(stacks) => return Ok(stacks),
            None => sleep(POLL_INTERVAL),
        }
    }
    bail!("the broker did not resolve the stacks in {STACKS_TIME_MAX:?}; try a shorter profile")
}
