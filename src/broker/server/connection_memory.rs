//! Tracks the shard memory that one connection's requests hold, and releases it when others wait.
//!
//! Requests that wait for a hung disk can be *parked*: they stay in memory, but outside the budget.
//! Their connection is admitted no further request until all of them have ended.

use std::cell::{Cell, OnceCell, RefCell};
use std::rc::{Rc, Weak};

use ringlog_io::Notify;

use super::node::Node;
use super::request_memory::{PARTS, RequestMemory, RequestPermit};
use super::response_memory::unsent::{ResponseClass, UnsentResponses};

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

    /// Returns the bytes held in parts that others wait for.
    fn wanted(&self, memory: &RequestMemory) -> usize {
        let wanted = PARTS.into_iter().filter(|&part| memory.is_wanted(part));
        wanted.map(|part| self.0[part as usize].get()).sum()
    }
}

/// Shared by a connection and its requests.
#[derive(Default)]
pub(super) struct ConnectionMemory {
    /// Bytes for frames; `more` has the further bytes that requests and responses need.
    frames: Held,
    more: Held,
    /// Bytes among the shard's [`UnsentResponses`].
    unsent_size: Cell<usize>,
    wanted: Notify,
    shortage: Notify,
    newest: Cell<Weak<RequestCharge>>,
    parked_count: Cell<usize>,
    unparked: Notify,
}

impl ConnectionMemory {
    /// Makes long polls respond with the data that they have, because others wait for memory.
    pub(super) fn give_way(&self) {
        self.wanted.notify_all();
    }

    /// Reports that requests of the shard wait for memory, whichever connections hold it.
    pub(super) fn report_shortage(&self) {
        self.shortage.notify_all();
    }

    /// Waits for the memory of a frame of `size` bytes, and until no request is parked.
    pub(super) async fn admit(
        &self,
        node: &Node,
        budget: &RequestMemory,
        size: usize,
    ) -> RequestPermit {
        loop {
            while self.parked_count.get() > 0 {
                self.unparked.notified().await;
            }
            let permit = node.admit(budget, size).await;
            if self.parked_count.get() == 0 {
                return permit;
            }
        }
    }

    /// Bytes that the connection holds.
    pub(super) fn held(&self) -> usize {
        self.frames.total() + self.more.total()
    }

    pub(super) fn unsent_size(&self) -> usize {
        self.unsent_size.get()
    }

    /// Returns the bytes that the connection holds and that waiting requests could use.
    pub(super) fn in_the_way(&self, node: &Node) -> usize {
        self.frames.wanted(&node.request_memory) + self.more.wanted(&node.decoded_memory)
    }
}

/// The memory that a request holds until its response is ready. The part that the response needs is
/// held until it is sent. Shared by the connection and the handler.
pub(super) struct RequestCharge {
    connection: Rc<ConnectionMemory>,
    frame: RefCell<RequestPermit>,
    /// Memory that the request and its response need beyond the frame's size.
    more: RefCell<Vec<RequestPermit>>,
    /// The connection's next request.
    next: RefCell<Weak<RequestCharge>>,
    is_parked: Cell<bool>,
    /// Set if the response counts among the shard's [`UnsentResponses`].
    unsent: OnceCell<Rc<UnsentResponses>>,
    response_size: Cell<usize>,
    class: Cell<ResponseClass>,
}

impl RequestCharge {
    pub(super) fn new(
        connection: &Rc<ConnectionMemory>,
        frame: RequestPermit,
    ) -> Rc<RequestCharge> {
        connection.frames.add(&frame);
        let charge = Rc::new(RequestCharge {
            connection: Rc::clone(connection),
            frame: RefCell::new(frame),
            more: RefCell::default(),
            next: RefCell::default(),
            is_parked: Cell::new(false),
            unsent: OnceCell::new(),
            response_size: Cell::new(0),
            class: Cell::new(ResponseClass::Immediate),
        });
        if let Some(previous) = connection.newest.replace(Rc::downgrade(&charge)).upgrade() {
            previous.next.replace(Rc::downgrade(&charge));
        }
        charge
    }

    pub(super) fn add(&self, permit: RequestPermit) {
        self.connection.more.add(&permit);
        self.more.borrow_mut().push(permit);
    }

    /// Makes the response count among the unsent ones of `node`.
    pub(super) fn classify(&self, node: &Node, class: ResponseClass) {
        self.unsent
            .get_or_init(|| Rc::clone(&node.unsent_responses));
        self.class.set(class);
    }

    /// Returns whether the response must be built in [`UnsentResponses::in_turn`].
    pub(super) fn is_listing(&self) -> bool {
        self.class() != ResponseClass::Immediate
    }

    pub(super) fn class(&self) -> ResponseClass {
        self.class.get()
    }

    /// Records the size of the response, or of the part that has been built.
    pub(super) fn set_response_size(&self, size: usize) {
        if let Some(unsent) = self.unsent.get() {
            let before = self.response_size.replace(size);
            unsent.resize(before, size);
            let of_connection = &self.connection.unsent_size;
            of_connection.update(|total| total - before + size);
        }
    }

    /// Keeps only the memory of a complete response of `size` bytes.
    pub(super) fn keep_response(&self, size: usize) {
        self.shrink_to(size);
        self.set_response_size(size);
    }

    /// Parks this request and the connection's later ones, whose responses must wait for it.
    pub(super) fn park(self: &Rc<RequestCharge>) {
        let next = |it: &Rc<RequestCharge>| it.next.borrow().upgrade();
        for charge in std::iter::successors(Some(Rc::clone(self)), next) {
            charge.shrink_to(0);
            if !charge.is_parked.replace(true) {
                self.connection.parked_count.update(|count| count + 1);
            }
        }
    }

    /// Completes at the next [`ConnectionMemory::report_shortage`].
    pub(super) async fn shortage(&self) {
        self.connection.shortage.notified().await;
    }

    /// Releases all but `size` bytes.
    pub(super) fn shrink_to(&self, size: usize) {
        let mut left = size;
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

    /// Completes at the next [`ConnectionMemory::give_way`]. A request that follows at once waits
    /// again; otherwise a client would poll in a tight loop while memory is short.
    pub(super) async fn wanted(&self) {
        self.connection.wanted.notified().await;
    }
}

impl Drop for RequestCharge {
    fn drop(&mut self) {
        self.set_response_size(0);
        for permit in self.more.get_mut() {
            self.connection.more.remove(permit);
        }
        self.connection.frames.remove(self.frame.get_mut());
        if self.is_parked.get() {
            self.connection.parked_count.update(|count| count - 1);
            self.connection.unparked.notify_all();
        }
    }
}
