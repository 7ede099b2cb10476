//! Where a shard is between startup and shutdown.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use ringlog_machines::metadata::Endpoint;
use ringlog_runtime::io::Notify;

use super::core::{Core, Shard};
use super::error::ShardError;
use super::items::ServerEvent;

#[derive(Default)]
pub(in crate::shard) struct Lifecycle {
    pub(in crate::shard) server: RefCell<Option<ServerHandler>>,
    pub(in crate::shard) server_start: RefCell<Option<ServerStart>>,
    /// On shard 0: the directories are open, until a clean shutdown.
    pub(in crate::shard) is_open: Cell<bool>,
    /// On shard 0: the logs are about to close.
    pub(in crate::shard) is_closing: Cell<bool>,
    pub(in crate::shard) failure: RefCell<Option<ShardError>>,
    pub(in crate::shard) has_ended: Cell<bool>,
    /// The server started, or the shard failed or ended.
    pub(in crate::shard) changed: Notify,
}

/// Handles what happens on a shard for its server part.
pub(in crate::shard) type ServerHandler = Rc<dyn Fn(ServerEvent)>;

/// What a shard needs to serve clients.
#[derive(Clone)]
pub struct ServerStart {
    pub cluster_id: Arc<str>,
    /// What clients are told, for each listener; `None` for one that is not advertised.
    pub endpoints: Arc<[Option<Endpoint>]>,
}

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

    /// Writes a directory's checkpoint files from what all shards say; `false` when the broker
    /// stops.
    pub(in crate::shard) async fn write_checkpoint_files(self: &Rc<Core>, index: usize) -> bool {
        let mut entries = Vec::new();
        let of_shard =
            async move |core: Rc<Core>| Some(core.directory_at(index)?.checkpoint_entries());
        for reply in self.ask_all(of_shard) {
            entries.extend(reply.await.flatten().unwrap_or_default());
        }
        if !self.lifecycle.is_open.get() {
            return false;
        }
        let directory = self.directory_at(index);
        let Some(directory) = directory.filter(|directory| !directory.has_failed()) else {
            return true;
        };
        match directory.write_checkpoints(&entries).await {
            // The directory is gone, while what is open in it could be written for ever.
            Err(error) if error.is_not_found() => directory.fail(&error),
            Err(error) => logging::error!(%error, "failed to write the checkpoint files"),
            Ok(()) => {}
        }
        true
    }

    /// Waits until every shard has told the controller which of its replicas are faulty.
    pub(in crate::shard) async fn all_faults_reported(self: &Rc<Core>) {
        for reply in self.ask_all(async |core| core.faults_reported().await) {
            let _ = reply.await;
        }
    }
}
