//! Reading from and writing to an established TLS connection.

use std::cell::RefCell;
use std::io::{Error, ErrorKind, Result};
use std::mem::{replace, take};
use std::rc::{Rc, Weak};

use bytes::{Buf, Bytes, BytesMut};

use super::session::{Action, Session};
use crate::FileSlice;
use crate::net::{ReadTarget, ReaderSide, WriterSide};

/// The maximum plaintext in one record.
const RECORD_SIZE: usize = 16 << 10;
/// An upper bound on what a record adds to its plaintext: header, nonce and tag.
const RECORD_OVERHEAD: usize = 32;

/// A caller's buffer with less free space than this is grown, as without TLS.
const SPACE_MIN: usize = 2 << 10;
/// The size of a socket read for a caller whose buffer has no space yet.
const READ_SIZE: usize = 64 << 10;
/// The maximum size of a socket read. The bytes stay in the CPU cache until they are decrypted.
const READ_SIZE_MAX: usize = 256 << 10;

/// The plaintext that is encrypted for one socket write. A stalled peer holds no more than this.
const SEND_SIZE: usize = 128 << 10;
/// Smaller buffers are gathered, so that they do not each become a record.
const GATHERED_SIZE_MAX: usize = 4 << 10;
/// The socket writes after which a sender lets other tasks run.
const SENDS_PER_YIELD: usize = 4;

/// The TLS state of a reading half.
pub(crate) struct TlsReader {
    pub(super) session: Rc<RefCell<Session>>,
}

impl TlsReader {
    /// Returns the bytes that have left the socket and have not been read, encrypted or not.
    pub(crate) fn buffered_size(&self) -> usize {
        let session = self.session.borrow();
        session.incoming.len() + session.plaintext.len()
    }

    /// Reads like [`Reader::read`](crate::Reader::read).
    pub(crate) async fn read(
        &self,
        socket: &mut ReaderSide,
        into: &mut impl ReadTarget,
        size_max: usize,
    ) -> Result<usize> {
        loop {
            {
                let mut session = self.session.borrow_mut();
                if !session.plaintext.is_empty() {
                    let size = make_space(into, size_max, session.plaintext.len());
                    into.put_slice(&session.plaintext[..size]);
                    session.plaintext.advance(size);
                    if session.plaintext.is_empty() {
                        session.plaintext = BytesMut::new();
                    }
                    return Ok(size);
                }
                session.check()?;
                if session.is_peer_closed {
                    return Ok(0);
                }
            }
            let wanted = match into.spare_size() {
                space if space >= SPACE_MIN => space.min(size_max),
                _ => READ_SIZE.min(size_max),
            };
            let overhead = wanted.div_ceil(RECORD_SIZE) * RECORD_OVERHEAD;
            let size = (wanted + overhead).clamp(RECORD_SIZE + RECORD_OVERHEAD, READ_SIZE_MAX);
            if self.receive(socket, size).await? == 0 {
                return Ok(0);
            }
            let mut session = self.session.borrow_mut();
            let limit = make_space(into, size_max, session.incoming.len());
            let mut left = limit;
            // An error is kept and returned after the bytes that preceded it.
            let _ = session.advance(Action::Receive(&mut *into, &mut left));
            if left < limit {
                return Ok(limit - left);
            }
        }
    }

    /// Appends at most `size_max` bytes from the socket to the session's input.
    pub(super) async fn receive(&self, socket: &mut ReaderSide, size_max: usize) -> Result<usize> {
        // The session cannot stay borrowed while this waits, so its free space is split off and
        // joined again. Neither step copies.
        let mut space = {
            let incoming = &mut self.session.borrow_mut().incoming;
            if incoming.is_empty() {
                BytesMut::new()
            } else {
                if !incoming.try_reclaim(size_max) {
                    let mut larger =
                        BytesMut::with_capacity(incoming.len() + size_max + RECORD_SIZE);
                    larger.extend_from_slice(incoming);
                    *incoming = larger;
                }
                incoming.split_off(incoming.len())
            }
        };
        let size = socket.read(&mut space, size_max).await?;
        self.session.borrow_mut().incoming.unsplit(space);
        Ok(size)
    }
}

/// Returns how many of `available` bytes may be appended to `into` without reallocating it. Grows
/// `into` first if it is almost full.
fn make_space(into: &mut impl ReadTarget, size_max: usize, available: usize) -> usize {
    let wanted = size_max.min(available);
    if into.spare_size() < wanted.min(SPACE_MIN) {
        into.make_space(wanted);
    }
    wanted.min(into.spare_size())
}

/// The TLS state of a writing half.
pub(crate) struct TlsWriter {
    pub(super) session: Rc<RefCell<Session>>,
}

impl TlsWriter {
    /// Sends like [`Writer::send`](crate::Writer::send).
    pub(crate) async fn send(&self, socket: &mut WriterSide, chunks: &[Bytes]) -> Result<()> {
        if replace(&mut self.session.borrow_mut().is_output_blocked, true) {
            let message = "the connection was finished, or an earlier send did not complete";
            return Err(Error::new(ErrorKind::BrokenPipe, message));
        }
        let mut unsent = Unsent {
            first: &[],
            rest: chunks,
            size: chunks.iter().map(Bytes::len).sum(),
        };
        let mut sends = 0_usize;
        while unsent.size > 0 {
            if sends > 0 && sends.is_multiple_of(SENDS_PER_YIELD) {
                socket.yield_now().await;
            }
            unsent.encrypt_some(&mut self.session.borrow_mut())?;
            let buffer = self.flush(socket).await?;
            let outgoing = &mut self.session.borrow_mut().outgoing;
            if unsent.size > 0 && outgoing.size == 0 {
                outgoing.buffer = buffer;
            }
            sends += 1;
        }
        self.session.borrow_mut().is_output_blocked = false;
        Ok(())
    }

    /// Sends like [`Writer::send_file`](crate::Writer::send_file).
    pub(crate) async fn send_file(
        &self,
        socket: &mut WriterSide,
        before: &[Bytes],
        slice: &mut FileSlice,
    ) -> Result<()> {
        let mut chunks = before.to_vec();
        for count in 1_usize.. {
            chunks.extend(slice.take_copy(SEND_SIZE)?);
            if chunks.is_empty() {
                break;
            }
            self.send(socket, &chunks).await?;
            chunks.clear();
            if count.is_multiple_of(SENDS_PER_YIELD) {
                socket.yield_now().await;
            }
        }
        Ok(())
    }

    /// Sends the session's pending records, and returns their buffer for reuse.
    pub(super) async fn flush(&self, socket: &mut WriterSide) -> Result<BytesMut> {
        let outgoing = take(&mut self.session.borrow_mut().outgoing);
        let buffer = outgoing.buffer.freeze();
        if outgoing.size > 0 {
            socket.send(&[buffer.slice(..outgoing.size)]).await?;
        }
        Ok(buffer.try_into_mut().unwrap_or_default())
    }

    /// Sends `close_notify` if the socket takes it without waiting.
    pub(crate) fn close(&self, socket: &mut WriterSide) {
        socket.try_send(&last_records(&self.session));
    }
}

/// The TLS state of a closer, which does not keep the session alive.
#[derive(Clone)]
pub(crate) struct TlsCloser {
    pub(super) session: Weak<RefCell<Session>>,
}

impl TlsCloser {
    /// Ends the output, and returns the records to send before the socket is closed.
    pub(crate) fn last_records(&self) -> BytesMut {
        let session = self.session.upgrade();
        session.map(|it| last_records(&it)).unwrap_or_default()
    }
}

/// The TLS state of a connection between two shards.
pub(crate) struct DetachedSession(Box<Session>);

impl DetachedSession {
    pub(crate) fn new(reader: TlsReader, writer: TlsWriter) -> DetachedSession {
        drop(writer);
        let session = Rc::into_inner(reader.session).expect("only the halves own the session");
        DetachedSession(Box::new(session.into_inner()))
    }

    pub(crate) fn split(self) -> (TlsReader, TlsWriter, TlsCloser) {
        let session = Rc::new(RefCell::new(*self.0));
        let closer = TlsCloser {
            session: Rc::downgrade(&session),
        };
        let reader = TlsReader {
            session: Rc::clone(&session),
        };
        (reader, TlsWriter { session }, closer)
    }
}

/// Ends the output and returns `close_notify`, because OpenSSL logs an error for a stream that ends
/// without it. Returns nothing if the peer may have received only part of a send.
fn last_records(session: &RefCell<Session>) -> BytesMut {
    let mut session = session.borrow_mut();
    if replace(&mut session.is_output_blocked, true) {
        return BytesMut::new();
    }
    // A failed session has queued its alert instead.
    let _ = session.advance(Action::Close);
    let mut outgoing = take(&mut session.outgoing);
    outgoing.buffer.split_to(outgoing.size)
}

/// The plaintext of a send that is not encrypted yet.
struct Unsent<'a> {
    first: &'a [u8],
    rest: &'a [Bytes],
    size: usize,
}

impl Unsent<'_> {
    /// Encrypts up to [`SEND_SIZE`] bytes into the session's output.
    fn encrypt_some(&mut self, session: &mut Session) -> Result<()> {
        let mut left = self.size.min(SEND_SIZE);
        self.size -= left;
        // Each directly encrypted buffer may add a short record before and after it.
        let records = 2 * left.div_ceil(GATHERED_SIZE_MAX);
        session.outgoing.reserve(left + records * RECORD_OVERHEAD);
        let mut gathered = Vec::new();
        while left > 0 {
            while self.first.is_empty() {
                let rest = self.rest;
                (self.first, self.rest) = (&rest[0][..], &rest[1..]);
            }
            let (part, after) = self.first.split_at(self.first.len().min(left));
            (self.first, left) = (after, left - part.len());
            let is_direct = part.len() > GATHERED_SIZE_MAX || (left == 0 && gathered.is_empty());
            if !gathered.is_empty() && (is_direct || gathered.len() + part.len() > RECORD_SIZE) {
                session.advance(Action::Encrypt(&gathered))?;
                gathered.clear();
            }
            if is_direct {
                session.advance(Action::Encrypt(part))?;
            } else {
                gathered.reserve((part.len() + left).min(RECORD_SIZE - gathered.len()));
                gathered.extend_from_slice(part);
            }
        }
        if gathered.is_empty() {
            Ok(())
        } else {
            session.advance(Action::Encrypt(&gathered))
        }
    }
}
