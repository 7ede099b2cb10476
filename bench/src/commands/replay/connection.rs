//! One connection, which keeps prepared requests in flight from a thread of its own.

use std::collections::VecDeque;
use std::io::{ErrorKind, Read};
use std::net::{TcpStream, ToSocketAddrs};
use std::ops::Range;
use std::os::fd::AsFd;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use bytes::{Bytes, BytesMut};
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, poll};
use nix::sys::sendfile::sendfile;
use ringlog_client::client::BrokerAddress;
use ringlog_protocol::messages::ProduceRequest;
use ringlog_protocol::{FRAME_PREFIX_SIZE, decode_response};

use super::requests::{Acknowledged, Prepared, Request, VERSION};
use crate::measurement::latency_log::LatencyLog;
use crate::options::replay::ReplayLoad;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest time in which a broker may neither read nor respond.
const STALL_MS_MAX: u16 = 60_000;
const RESPONSE_SIZE_MAX: usize = 64 << 20;
const READ_SIZE: usize = 16 << 10;

/// The state that all connections share with the thread that measures.
#[derive(Default)]
pub(super) struct Control {
    pub(super) is_measuring: AtomicBool,
    pub(super) is_stopping: AtomicBool,
    pub(super) measured_records: AtomicU64,
    pub(super) sent_bytes: AtomicU64,
    pub(super) bytes_max: u64,
}

impl Control {
    /// Returns whether `request` may be sent, and counts it against the limit.
    fn admit(&self, request: &Request) -> bool {
        let size = request.positions.end.abs_diff(request.positions.start);
        !self.is_stopping.load(Relaxed) && self.sent_bytes.fetch_add(size, Relaxed) < self.bytes_max
    }
}

pub(super) struct Connection<'a> {
    leader: &'a BrokerAddress,
    stream: TcpStream,
    prepared: &'a Prepared,
    requests: &'a [Request],
    next_index: usize,
    in_flight_max: usize,
    in_flight: VecDeque<(&'a Request, Instant)>,
    /// The rest of the newest request in the file.
    unsent: Range<i64>,
    received: BytesMut,
    /// By partition, including the warm-up.
    pub(super) acknowledged: Vec<Acknowledged>,
    pub(super) latencies: LatencyLog,
}

fn connect(address: &BrokerAddress) -> Result<TcpStream> {
    let mut error = anyhow!("the host has no address");
    for candidate in (address.host.as_str(), address.port).to_socket_addrs()? {
        match TcpStream::connect_timeout(&candidate, CONNECT_TIMEOUT) {
            Ok(stream) => return Ok(stream),
            Err(cause) => error = cause.into(),
        }
    }
    Err(error)
}

impl<'a> Connection<'a> {
    /// Opens connection number `index` to a leader. Each starts with another request.
    pub(super) fn open(
        prepared: &'a Prepared,
        leader: &'a BrokerAddress,
        index: usize,
        load: &ReplayLoad,
    ) -> Result<Connection<'a>> {
        let stream = connect(leader).with_context(|| format!("cannot connect to {leader}"))?;
        stream.set_nodelay(true)?;
        stream.set_nonblocking(true)?;
        Ok(Connection {
            leader,
            stream,
            prepared,
            requests: &prepared.by_leader[leader],
            next_index: index,
            in_flight_max: load.in_flight,
            in_flight: VecDeque::new(),
            unsent: 0..0,
            received: BytesMut::new(),
            acknowledged: vec![Acknowledged::default(); load.partitions],
            latencies: LatencyLog::new(),
        })
    }

    /// Produces until `control` admits no more requests and all have their responses. An error also
    /// stops the other connections.
    pub(super) fn run(&mut self, control: &Control) -> Result<()> {
        let outcome = self.exchange(control);
        control.is_stopping.fetch_or(outcome.is_err(), Relaxed);
        outcome.with_context(|| format!("cannot produce to {}", self.leader))
    }

    fn exchange(&mut self, control: &Control) -> Result<()> {
        let mut buffer = [0; READ_SIZE];
        loop {
            self.send(control)?;
            if self.in_flight.is_empty() {
                return Ok(());
            }
            self.wait()?;
            match self.stream.read(&mut buffer) {
                Ok(0) => bail!("the broker closed the connection; see its log"),
                Ok(size) => self.received.extend_from_slice(&buffer[..size]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) => return Err(error.into()),
            }
            while let Some(frame) = take_frame(&mut self.received)? {
                self.complete(frame, control)?;
            }
        }
    }

    /// Sends until the socket is full or no further request may start.
    fn send(&mut self, control: &Control) -> Result<()> {
        loop {
            if self.unsent.is_empty() {
                let request = &self.requests[self.next_index % self.requests.len()];
                if self.in_flight.len() == self.in_flight_max || !control.admit(request) {
                    return Ok(());
                }
                self.next_index += 1;
                self.unsent = request.positions.clone();
                self.in_flight.push_back((request, Instant::now()));
            }
            let size = (self.unsent.end - self.unsent.start) as usize;
            let position = Some(&mut self.unsent.start);
            match sendfile(&self.stream, &self.prepared.file, position, size) {
                Ok(sent) if sent == size => {}
                Ok(_) | Err(Errno::EAGAIN | Errno::EINTR) => return Ok(()),
                Err(error) => return Err(error.into()),
            }
        }
    }

    fn wait(&self) -> Result<()> {
        let mut events = PollFlags::POLLIN;
        events.set(PollFlags::POLLOUT, !self.unsent.is_empty());
        match poll(
            &mut [PollFd::new(self.stream.as_fd(), events)],
            STALL_MS_MAX,
        ) {
            Ok(0) => bail!("the broker did not respond for {STALL_MS_MAX} ms"),
            Ok(_) | Err(Errno::EINTR) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    fn complete(&mut self, frame: Bytes, control: &Control) -> Result<()> {
        let oldest = self.in_flight.pop_front();
        let (request, sent_at) = oldest.context("a response has no request")?;
        ensure!(
            frame.starts_with(&request.correlation_id.to_be_bytes()),
            "a response has the wrong correlation ID"
        );
        let response = decode_response::<ProduceRequest>(VERSION, frame)?;
        let records_per_batch = self.prepared.records_per_batch;
        request.acknowledge(&response, records_per_batch, &mut self.acknowledged)?;
        if control.is_measuring.load(Relaxed) {
            let batch_count = request.partitions.len() as u64;
            self.latencies.record_many(sent_at.elapsed(), batch_count);
            let record_count = batch_count * records_per_batch;
            control.measured_records.fetch_add(record_count, Relaxed);
        }
        Ok(())
    }
}

/// Removes the first frame if it is complete, and returns it without its size.
pub(super) fn take_frame(received: &mut BytesMut) -> Result<Option<Bytes>> {
    let Some(prefix) = received.first_chunk() else {
        return Ok(None);
    };
    let size = u32::from_be_bytes(*prefix) as usize;
    ensure!(
        size <= RESPONSE_SIZE_MAX,
        "a response has {size} bytes, and the limit is {RESPONSE_SIZE_MAX}"
    );
    let end = FRAME_PREFIX_SIZE + size;
    Ok((received.len() >= end).then(|| received.split_to(end).freeze().slice(FRAME_PREFIX_SIZE..)))
}
