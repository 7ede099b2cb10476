//! Ringlog's own counters, summed over shards and nodes.

use std::io::{Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;

use anyhow::{Context, Result};
use ringlog_protocol::Api;
use ringlog_protocol::metrics::{Counter, Snapshot};

use super::report::{REQUESTS, Totals};

const SCRAPE_TIME_MAX: Duration = Duration::from_secs(30);
const SCRAPE_SIZE_MAX: u64 = 64 << 20;
const DEFAULT_PORT: u16 = 9640;

/// The name in the report, and the metric that adds to it.
const COUNTERS: [(&str, &str); 11] = [
    ("broker_writes", "disk_writes"),
    ("broker_flushes", "disk_flushes"),
    ("journal_bytes", "journal_bytes"),
    ("segments_rolled", "segments_rolled"),
    ("shard_messages", "mesh_messages"),
    ("shard_wakeups", "shard_wakeups"),
    ("fetched_memory_bytes", "fetched_memory_bytes"),
    ("fetched_file_bytes", "fetched_direct_bytes"),
    ("fetched_file_bytes", "fetched_sendfile_bytes"),
    ("fetched_file_bytes", "fetched_splice_bytes"),
    ("fetched_file_bytes", "fetched_copied_bytes"),
];

fn totals(requests: u64, value_of: impl Fn(&str) -> Option<u64>) -> Totals {
    let mut totals = Totals::from([(REQUESTS, requests)]);
    for (name, metric) in COUNTERS {
        if let Some(value) = value_of(metric) {
            *totals.entry(name).or_default() += value;
        }
    }
    totals
}

pub(super) fn of_snapshot(snapshot: &Snapshot) -> Totals {
    let produce = snapshot.apis.get(&Api::Produce.code());
    totals(produce.map_or(0, |it| it.request_time.count()), |name| {
        let counter = Counter::ALL.iter().find(|it| it.metric().name == name);
        counter.map(|it| snapshot.counter(*it))
    })
}

pub(super) fn of_listeners(urls: &[String]) -> Result<Totals> {
    let text: String = urls.iter().map(|url| scrape(url)).collect::<Result<_>>()?;
    let sum = |name: &str, label: &str| {
        let samples = text.lines().filter_map(|it| it.strip_prefix(name));
        let samples = samples.filter(|it| it.starts_with(['{', ' ']) && it.contains(label));
        let values = samples.filter_map(|it| it.rsplit(' ').next()?.parse::<u64>().ok());
        values.reduce(u64::saturating_add)
    };
    let requests = sum("ringlog_request_time_seconds_count", r#"api="Produce""#);
    Ok(totals(requests.unwrap_or(0), |name| {
        sum(&format!("ringlog_{name}_total"), "")
    }))
}

/// Returns the response of a Ringlog metrics listener to `GET /metrics`.
pub(crate) fn scrape(url: &str) -> Result<String> {
    let host = url
        .trim_start_matches("http://")
        .split('/')
        .next()
        .unwrap_or_default();
    let get = || {
        let addresses = host
            .to_socket_addrs()
            .or_else(|_| (host, DEFAULT_PORT).to_socket_addrs());
        let mut stream = Err(std::io::ErrorKind::NotFound.into());
        for address in addresses? {
            stream = stream.or_else(|_| TcpStream::connect_timeout(&address, SCRAPE_TIME_MAX));
        }
        let mut stream = stream?;
        stream.set_read_timeout(Some(SCRAPE_TIME_MAX))?;
        stream.write_all(format!("GET /metrics HTTP/1.0\r\nHost: {host}\r\n\r\n").as_bytes())?;
        let mut response = String::new();
        let size = stream.take(SCRAPE_SIZE_MAX).read_to_string(&mut response)?;
        let is_valid = (size as u64) < SCRAPE_SIZE_MAX && response.contains("\nringlog_");
        is_valid
            .then_some(response)
            .context("the response is too long, or not Ringlog's")
    };
    get().with_context(|| format!("cannot read the metrics of {host}"))
}
