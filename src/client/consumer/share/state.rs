//! The state that the handle of a share consumer shares with its tasks.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ringlog_io::{Notify, Reactor};
use ringlog_protocol::StrBytes;
use ringlog_protocol::messages::GroupId;
use ringlog_protocol::types::{TopicId, TopicIdPartition, TopicPartition};

use super::options::ShareConsumerOptions;
use super::records::ShareRecord;
use crate::consumer::ConsumerError;
use crate::routing::Client;

pub(super) struct Shared {
    pub(super) client: Client,
    pub(super) reactor: Reactor,
    pub(super) options: ShareConsumerOptions,
    pub(super) group_id: GroupId,
    pub(super) member_id: StrBytes,
    pub(super) topics: RefCell<BTreeSet<Arc<str>>>,
    pub(super) assignment: RefCell<BTreeSet<TopicIdPartition>>,
    /// The subscription or the assignment has changed since partitions were mapped to leaders.
    pub(super) needs_routing: Cell<bool>,
    /// The records of each response that no poll has returned. A session adds at most one.
    pub(super) arrivals: RefCell<VecDeque<Vec<ShareRecord>>>,
    /// For the next poll.
    pub(super) error: RefCell<Option<ConsumerError>>,
    /// The first acknowledgement that has failed since the last commit.
    pub(super) failed_acknowledgement: RefCell<Option<ConsumerError>>,
    pub(super) accepted_count: Cell<u64>,
    /// From the latest response that had one.
    pub(super) lock_timeout: Cell<Option<Duration>>,
    /// The most records that the application still wants.
    pub(super) demand: Cell<usize>,
    pub(super) is_closed: Cell<bool>,
    pub(super) task_count: Cell<usize>,
    /// Wakes the handle.
    pub(super) changed: Notify,
    /// Wakes the heartbeat task.
    pub(super) membership_changed: Notify,
}

impl Shared {
    pub(super) fn new(client: &Client, options: ShareConsumerOptions) -> Shared {
        let reactor = client.reactor().clone();
        // The member chooses its ID, in the same form as a topic ID.
        let id = u128::from(reactor.random()) << 64 | u128::from(reactor.random());
        Shared {
            client: client.clone(),
            reactor,
            group_id: GroupId(StrBytes::from_string(options.group_id.clone())),
            member_id: StrBytes::from_string(TopicId(id.to_be_bytes()).to_string()),
            options,
            topics: RefCell::default(),
            assignment: RefCell::default(),
            needs_routing: Cell::new(false),
            arrivals: RefCell::default(),
            error: RefCell::default(),
            failed_acknowledgement: RefCell::default(),
            accepted_count: Cell::new(0),
            lock_timeout: Cell::new(None),
            demand: Cell::new(usize::MAX),
            is_closed: Cell::new(false),
            task_count: Cell::new(0),
            changed: Notify::new(),
            membership_changed: Notify::new(),
        }
    }

    /// Starts a task that `close` waits for.
    pub(super) fn spawn(self: &Rc<Self>, task: impl Future<Output = ()> + 'static) {
        self.task_count.update(|count| count + 1);
        let shared = Rc::clone(self);
        let counted = async move {
            task.await;
            shared.task_count.update(|count| count - 1);
            shared.changed.notify_all();
        };
        self.reactor.spawn(counted).detach();
    }

    pub(super) fn set_lock_timeout(&self, ms: i32) {
        if let Ok(ms @ 1..) = u64::try_from(ms) {
            self.lock_timeout.set(Some(Duration::from_millis(ms)));
        }
    }

    pub(super) fn subject(&self) -> String {
        format!("share group `{}`", self.options.group_id.escape_debug())
    }

    /// Keeps an error for the next poll, unless an earlier one is waiting.
    pub(super) fn report(&self, error: ConsumerError) {
        self.error.borrow_mut().get_or_insert(error);
        self.changed.notify_all();
    }

    pub(super) fn fail_acknowledgement(&self, partition: &TopicPartition, reason: &dyn ToString) {
        let mut failed = self.failed_acknowledgement.borrow_mut();
        failed.get_or_insert_with(|| ConsumerError::Acknowledge {
            partition: partition.clone(),
            reason: reason.to_string().into(),
        });
    }
}
