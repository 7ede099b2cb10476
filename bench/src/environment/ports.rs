//! Free ports for the listeners of started brokers.

use std::net::{Ipv4Addr, TcpListener};
use std::time::SystemTime;

use anyhow::{Result, ensure};

/// Below Linux's ephemeral range, so that no connection takes the port of a node that is down.
const PORTS: std::ops::Range<u16> = 10_000..20_000;

/// Returns loopback addresses that were free a moment ago.
pub(crate) fn free_addresses(count: usize) -> Result<Vec<String>> {
    // Concurrent runs start at different ports.
    let first = SystemTime::UNIX_EPOCH.elapsed()?.subsec_micros() as usize % PORTS.len();
    let ports = PORTS.cycle().skip(first).take(PORTS.len());
    let free = ports.filter(|&port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok());
    let free = Vec::from_iter(free.take(count).map(|port| format!("127.0.0.1:{port}")));
    ensure!(free.len() == count, "too few ports in {PORTS:?} are free");
    Ok(free)
}
