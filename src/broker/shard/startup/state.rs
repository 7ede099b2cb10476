//! Where a shard is between startup and shutdown.

use std::cell::{Cell, RefCell};
use std::rc::Rc;

use super::lifecycle::ServerStart;
use crate::io::Notify;
use crate::shard::core::{Core, Shard};
use crate::shard::error::ShardError;
use crate::shard::message::ServerEvent;

#[derive(Default)]
pub(in crate::shard) struct Lifecycle {
    pub(super) server: RefCell<Option<ServerHandler>>,
    pub(super) server_start: RefCell<Option<ServerStart>>,
    /// On shard 0: the directories are open, until a clean shutdown.
    pub(in crate::shard) is_open: Cell<bool>,
    pub(super) failure: RefCell<Option<ShardError>>,
    pub(super) has_ended: Cell<bool>,
    /// The server started, or the shard failed or ended.
    pub(super) changed: Notify,
}

/// Handles what happens on a shard for its server part.
pub(in crate::shard) type ServerHandler = Rc<dyn Fn(ServerEvent)>;

impl Shard {
    /// Registers who handles this shard's server events.
    pub fn on_server_event(&self, handler: ServerHandler) {
        *self.core.lifecycle.server.borrow_mut() = Some(handler);
        self.core.lifecycle.changed.notify_all();
    }
}

impl Core {
    /// The server's event handler, once this shard accepts connections.
    pub(in crate::shard) fn server(&self) -> Option<ServerHandler> {
        self.lifecycle.server.borrow().clone()
    }

    /// Returns whether the shard has finished opening its logs at startup.
    pub(in crate::shard) fn is_running(&self) -> bool {
        match self.is_cluster() {
            true => self.image().broker(self.config.node_id).is_some(),
            false => self.server().is_some(),
        }
    }

    pub(in crate::shard) fn has_ended(&self) -> bool {
        self.lifecycle.has_ended.get()
    }

    pub(in crate::shard) fn end(&self) {
        self.lifecycle.has_ended.set(true);
        self.lifecycle.changed.notify_all();
    }

    /// Waits for a failure that ends the broker.
    pub(in crate::shard) async fn failure(&self) -> ShardError {
        loop {
            let changed = self.lifecycle.changed.notified();
            if let Some(error) = self.lifecycle.failure.borrow().clone() {
                return error;
            }
            changed.await;
        }
    }

    /// Notes a failure that ends the broker; the first one counts.
    pub(in crate::shard) fn fail(&self, error: ShardError) {
        self.lifecycle.failure.borrow_mut().get_or_insert(error);
        self.lifecycle.changed.notify_all();
    }
}
