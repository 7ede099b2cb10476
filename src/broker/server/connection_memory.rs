//! What the requests of one connection hold of their shard's memory, and what it does when others
//! wait for that.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use super::node::Node;
use super::request_memory::{PARTS, RequestMemory, RequestPermit};
use crate::io::Notify;

/// Bytes that a connection holds of one memory, by part.
#[derive(Default)]
struct Held([Cell<usize>; PARTS.len()]);

impl Held {
    fn add(&self, permit: &RequestPermit) {
        let held = &self.0[permit.part as usize];
        held.set(held.get() + permit.amount());
    }

    fn remove(&self, permit: &RequestPermit) {
        let held = &self.0[permit.part as usize];
        held.set(held.get() - permit.amount());
    }

    fn total(&self) -> usize {
        self.0.iter().map(Cell::get).sum()
    }

    /// Those for which others wait.
    fn wanted(&self, memory: &RequestMemory) -> usize {
        let wanted = PARTS.into_iter().filter(|&part| memory.is_wanted(part));
        wanted.map(|part| self.0[part as usize].get()).sum()
    }
}

/// Shared by a connection and its requests.
#[derive(Default)]
pub(super) struct ConnectionMemory {
    /// Bytes for frames, and what requests and answers take beyond that.
    frames: Held,
    more: Held,
    wanted: Notify,
}

impl ConnectionMemory {
    /// Others wait for memory: what waits now for more to answer answers with what there is.
    pub(super) fn give_way(&self) {
        self.wanted.notify_all();
    }

    /// Bytes that the connection holds.
    pub(super) fn held(&self) -> usize {
        self.frames.total() + self.more.total()
    }

    /// Bytes that it holds for which others wait who could use them.
    pub(super) fn in_the_way(&self, node: &Node) -> usize {
        self.frames.wanted(&node.request_memory) + self.more.wanted(&node.decoded_memory)
    }
}

/// What one request holds until it is answered, and of that what its answer takes until it is sent.
/// Shared by its connection and its handler.
pub(super) struct RequestCharge {
    connection: Rc<ConnectionMemory>,
    frame: RefCell<RequestPermit>,
    /// For what the request and its answer take beyond the frame's size.
    more: RefCell<Vec<RequestPermit>>,
}

impl RequestCharge {
    pub(super) fn new(
        connection: &Rc<ConnectionMemory>,
        frame: RequestPermit,
    ) -> Rc<RequestCharge> {
        connection.frames.add(&frame);
        Rc::new(RequestCharge {
            connection: Rc::clone(connection),
            frame: RefCell::new(frame),
            more: RefCell::default(),
        })
    }

    pub(super) fn add(&self, permit: RequestPermit) {
        self.connection.more.add(&permit);
        self.more.borrow_mut().push(permit);
    }

    /// The request is answered: there is nothing left of it but an answer of `answer_size` bytes.
    pub(super) fn answered(&self, answer_size: usize) {
        let mut left = answer_size;
        let mut shrink = |permit: &mut RequestPermit, held: &Held| {
            held.remove(permit);
            permit.shrink_to(left);
            left -= permit.amount();
            held.add(permit);
        };
        for permit in self.more.borrow_mut().iter_mut() {
            shrink(permit, &self.connection.more);
        }
        shrink(&mut self.frame.borrow_mut(), &self.connection.frames);
    }

    /// Completes at the next [`ConnectionMemory::give_way`]. Who asks again at once waits again: a
    /// client would else ask without a pause as long as memory is short.
    pub(super) async fn wanted(&self) {
        self.connection.wanted.notified().await;
    }
}

impl Drop for RequestCharge {
    fn drop(&mut self) {
        for permit in self.more.get_mut() {
            self.connection.more.remove(permit);
        }
        self.connection.frames.remove(self.frame.get_mut());
    }
}
