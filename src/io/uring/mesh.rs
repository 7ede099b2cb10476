//! Messages between shards: one lock-free channel to each shard.
//!
//! A sender wakes the receiver only after its own runnable tasks have run, so all messages that
//! they cause share one wake-up. The admission of requests bounds the channels.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::rc::{Rc, Weak};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use ringlog_protocol::types::ShardId;

use super::handle::Handle;
use super::wakes::locked;
use crate::Notify;

/// Messages that a shard takes from its channel before its other tasks run.
const MESSAGES_PER_YIELD_MAX: usize = 1024;

/// The channels of a mesh.
pub struct UringMeshBuilder<M: Send + 'static> {
    ports: Arc<[Port<M>]>,
}

/// The way to one shard, in cache lines of its own.
#[repr(align(128))]
struct Port<M> {
    sender: Sender<Envelope<M>>,
    /// Until the shard joins.
    receiver: Mutex<Option<Receiver<Envelope<M>>>>,
    /// The next sender must wake the task that empties the channel.
    needs_wake: AtomicBool,
    waker: Mutex<Option<Waker>>,
}

enum Envelope<M> {
    Joined,
    Message { from: ShardId, message: M },
}

impl<M: Send + 'static> Clone for UringMeshBuilder<M> {
    fn clone(&self) -> Self {
        UringMeshBuilder {
            ports: Arc::clone(&self.ports),
        }
    }
}

impl<M: Send + 'static> UringMeshBuilder<M> {
    pub(crate) fn new(shard_count: usize) -> Self {
        let port = |_| {
            let (sender, receiver) = channel();
            Port {
                sender,
                receiver: Mutex::new(Some(receiver)),
                needs_wake: AtomicBool::new(false),
                waker: Mutex::new(None),
            }
        };
        UringMeshBuilder {
            ports: (0..shard_count).map(port).collect(),
        }
    }

    pub(crate) async fn join(self, handle: &Handle) -> UringMesh<M> {
        let (me, count) = (handle.shard().index(), handle.shard_count());
        assert_eq!(
            self.ports.len(),
            count,
            "the mesh was made for another number of shards"
        );
        let receiver = locked(&self.ports[me].receiver).take();
        let receiver = receiver.expect("a shard joins once");
        let mesh = UringMesh {
            handle: handle.clone(),
            ports: Arc::clone(&self.ports),
            inbox: Rc::new(Inbox::new(count)),
        };
        let inbox = Rc::downgrade(&mesh.inbox);
        let moving = poll_fn(move |cx| self.ports[me].move_in(cx, &receiver, &inbox));
        handle.spawn(Box::pin(moving));
        for port in mesh.ports.iter() {
            port.send(handle, Envelope::Joined);
        }
        while mesh.inbox.joined_count.get() < count {
            mesh.inbox.joined.notified().await;
        }
        mesh
    }
}

impl<M> Port<M> {
    fn send(&self, handle: &Handle, envelope: Envelope<M>) {
        // An error means that the peer has ended.
        if self.sender.send(envelope).is_ok()
            && self.needs_wake.swap(false, SeqCst)
            && let Some(waker) = locked(&self.waker).take()
        {
            handle.driver().wake_later(waker);
        }
    }

    /// Moves messages from the channel to the inbox, until that is dropped.
    fn move_in(
        &self,
        cx: &mut Context<'_>,
        receiver: &Receiver<Envelope<M>>,
        inbox: &Weak<Inbox<M>>,
    ) -> Poll<()> {
        let Some(inbox) = inbox.upgrade() else {
            return Poll::Ready(());
        };
        *locked(&self.waker) = Some(cx.waker().clone());
        // A swap, to see the messages of all senders that found the flag clear.
        self.needs_wake.swap(true, SeqCst);
        for _ in 0..MESSAGES_PER_YIELD_MAX {
            match receiver.try_recv() {
                Ok(Envelope::Message { from, message }) => inbox.push(from.index(), message),
                Ok(Envelope::Joined) => {
                    inbox.joined_count.update(|count| count + 1);
                    inbox.joined.notify_all();
                }
                Err(_) => return Poll::Pending,
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}

/// One shard's end.
pub struct UringMesh<M: Send + 'static> {
    handle: Handle,
    ports: Arc<[Port<M>]>,
    inbox: Rc<Inbox<M>>,
}

impl<M: Send + 'static> UringMesh<M> {
    pub(crate) fn push(&self, to: ShardId, message: M) {
        let from = self.handle.shard();
        if to == from {
            self.inbox.push(to.index(), message);
        } else {
            self.ports[to.index()].send(&self.handle, Envelope::Message { from, message });
        }
    }

    pub(crate) async fn receive(&self) -> (ShardId, M) {
        poll_fn(|cx| match self.inbox.pop() {
            Some((from, message)) => Poll::Ready((ShardId(from as u16), message)),
            None => {
                self.inbox.receiver.replace(Some(cx.waker().clone()));
                Poll::Pending
            }
        })
        .await
    }
}

impl<M: Send + 'static> Drop for UringMesh<M> {
    fn drop(&mut self) {
        // The task that fills the inbox closes the channel; peers then drop what they send.
        let waker = locked(&self.ports[self.handle.shard().index()].waker).take();
        waker.into_iter().for_each(Waker::wake);
    }
}

/// Received messages, by sender.
struct Inbox<M> {
    queues: Vec<RefCell<VecDeque<M>>>,
    /// The senders whose queues are not empty, in round-robin order.
    turns: RefCell<VecDeque<usize>>,
    /// The task that receives.
    receiver: RefCell<Option<Waker>>,
    joined_count: Cell<usize>,
    joined: Notify,
}

impl<M> Inbox<M> {
    fn new(shard_count: usize) -> Inbox<M> {
        Inbox {
            queues: (0..shard_count).map(|_| RefCell::default()).collect(),
            turns: RefCell::default(),
            receiver: RefCell::new(None),
            joined_count: Cell::new(0),
            joined: Notify::new(),
        }
    }

    fn push(&self, from: usize, message: M) {
        let mut queue = self.queues[from].borrow_mut();
        if queue.is_empty() {
            self.turns.borrow_mut().push_back(from);
        }
        queue.push_back(message);
        if let Some(receiver) = self.receiver.take() {
            receiver.wake();
        }
    }

    fn pop(&self) -> Option<(usize, M)> {
        let mut turns = self.turns.borrow_mut();
        let from = turns.pop_front()?;
        let mut queue = self.queues[from].borrow_mut();
        let message = queue
            .pop_front()
            .expect("a sender with a turn has a message");
        if !queue.is_empty() {
            turns.push_back(from);
        }
        Some((from, message))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_inbox_is_fair_between_senders() {
        let inbox = Inbox::new(3);
        for message in 0..100 {
            inbox.push(1, message);
        }
        assert_eq!(inbox.pop(), Some((1, 0)));
        inbox.push(0, 1000);
        inbox.push(2, 2000);
        inbox.push(2, 2001);
        let order: Vec<_> = std::iter::from_fn(|| inbox.pop()).take(6).collect();
        let expected = [(1, 1), (0, 1000), (2, 2000), (1, 2), (2, 2001), (1, 3)];
        assert_eq!(order, expected);
    }
}
