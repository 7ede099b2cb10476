//! Where a shard is between startup and shutdown.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;

use ringlog_io::{Notify, oneshot};
use ringlog_state::metadata::Endpoint;

use super::calls::{ShardMoves, command};
use super::core::{Core, Shard};
use super::error::ShardError;
use super::items::ServerEvent;

#[derive(Default)]
pub(in crate::shard) struct Lifecycle {
    pub(super) server: RefCell<Option<ServerHandler>>,
    pub(super) server_start: RefCell<Option<ServerStart>>,
    /// On shard 0: the directories are open, until a clean shutdown.
    is_open: Cell<bool>,
    /// On shard 0: the logs are about to close.
    pub(super) is_closing: Cell<bool>,
    pub(super) failure: RefCell<Option<ShardError>>,
    has_ended: Cell<bool>,
    /// The server started, or the shard failed or ended.
    pub(super) changed: Notify,
}

/// Handles the events for a shard's server part.
pub(in crate::shard) type ServerHandler = Rc<dyn Fn(ServerEvent)>;

/// The parameters that a shard needs to serve clients.
#[derive(Clone)]
pub struct ServerStart {
    pub cluster_id: Arc<str>,
    /// The advertised endpoint of each listener, or `None` if it is not advertised.
    pub endpoints: Arc<[Option<Endpoint>]>,
}

impl Shard {
    /// Registers the handler of this shard's server events.
    pub fn on_server_event(&self, handler: ServerHandler) {
        *self.core.lifecycle.server.borrow_mut() = Some(handler);
        self.core.lifecycle.changed.notify_all();
    }

    /// On shard 0: lets the other shards serve connections, and waits until they do.
    pub async fn start_servers(&self, start: &ServerStart) {
        let here = self.core.reactor.shard();
        let others = self.core.shard_ids().filter(|&shard| shard != here);
        let asked = others.map(|shard| {
            let start = start.clone();
            let work = async move |core: Rc<Core>| start_server(&core, start).await;
            self.core.ask(shard, command(ShardMoves::Wait, work))
        });
        for started in asked.collect::<Vec<_>>() {
            let _ = started.await;
        }
    }

    /// On shards other than 0: waits for the server's parameters. Returns `None` if the broker
    /// stops first.
    pub async fn wait_for_server_start(&self) -> Option<ServerStart> {
        loop {
            let changed = self.core.lifecycle.changed.notified();
            if let Some(start) = self.core.lifecycle.server_start.borrow().clone() {
                return Some(start);
            }
            if self.core.has_ended() {
                return None;
            }
            changed.await;
        }
    }

    /// Completes after a fatal error.
    pub async fn failed(&self) {
        self.core.failure().await;
    }

    /// Completes when shard 0 has ordered this shard to stop.
    pub async fn ended(&self) {
        loop {
            let changed = self.core.lifecycle.changed.notified();
            if self.core.has_ended() {
                return;
            }
            changed.await;
        }
    }

    /// On shard 0: makes every connection respond to the requests that it has read, and close.
    pub async fn drain_connections(&self) {
        for reply in self.core.ask_all_while(ShardMoves::End, drain) {
            let _ = reply.await;
        }
    }

    /// On shard 0: sends every shard its last message, which stops it.
    pub async fn end_all(&self) {
        for shard in self.core.shard_ids() {
            self.core.peers.notify(shard, |core| core.end());
        }
        self.ended().await;
    }
}

/// Lets this shard's server part start, and waits until it takes connections.
async fn start_server(core: &Core, start: ServerStart) {
    *core.lifecycle.server_start.borrow_mut() = Some(start);
    core.lifecycle.changed.notify_all();
    loop {
        let changed = core.lifecycle.changed.notified();
        if core.server().is_some() || core.has_ended() {
            return;
        }
        changed.await;
    }
}

async fn drain(core: Rc<Core>) {
    core.features.notify(|it| it.drain(&core));
    let server = core.server();
    if let Some(server) = server {
        let (done, drained) = oneshot();
        server(ServerEvent::Drain(done));
        let _ = drained.await;
    }
}

impl Core {
    /// On shard 0: records that all logs are open.
    pub(in crate::shard) fn mark_open(&self) {
        self.lifecycle.is_open.set(true);
    }

    pub(in crate::shard) fn is_open(&self) -> bool {
        self.lifecycle.is_open.get()
    }

    /// On shard 0: records that the logs are about to close.
    pub(in crate::shard) fn begin_closing(&self) {
        self.lifecycle.is_closing.set(true);
    }

    pub(in crate::shard) fn is_closing(&self) -> bool {
        self.lifecycle.is_closing.get()
    }

    /// Returns whether the directories were open, and so need their shutdown markers.
    pub(in crate::shard) fn finish_closing(&self) -> bool {
        assert!(self.is_closing());
        self.lifecycle.is_open.take()
    }

    pub(in crate::shard) fn first_failure(&self) -> Option<ShardError> {
        self.lifecycle.failure.borrow().clone()
    }

    /// The server's event handler, once this shard accepts connections.
    pub(in crate::shard) fn server(&self) -> Option<ServerHandler> {
        self.lifecycle.server.borrow().clone()
    }

    /// Returns whether the shard has finished opening its logs at startup.
    pub(in crate::shard) fn is_running(&self) -> bool {
        if self.is_cluster() {
            self.image().broker(self.config.node_id).is_some()
        } else {
            self.server().is_some()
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
            if let Some(error) = self.first_failure() {
                return error;
            }
            changed.await;
        }
    }

    /// Records a fatal error. Only the first one is kept.
    pub(in crate::shard) fn fail(&self, error: ShardError) {
        self.lifecycle.failure.borrow_mut().get_or_insert(error);
        self.lifecycle.changed.notify_all();
    }

    /// Writes a directory's checkpoint files with the entries of all shards. Returns `false` if the
    /// broker stops.
    pub(in crate::shard) async fn write_checkpoint_files(self: &Rc<Core>, index: usize) -> bool {
        let mut entries = Vec::new();
        let of_shard =
            async move |core: Rc<Core>| Some(core.directory_at(index)?.checkpoint_entries());
        for reply in self.ask_all(of_shard) {
            entries.extend(reply.await.flatten().unwrap_or_default());
        }
        if !self.is_open() {
            return false;
        }
        let directory = self.directory_at(index);
        let Some(directory) = directory.filter(|directory| !directory.has_failed()) else {
            return true;
        };
        match directory.offset_files().write_checkpoints(&entries).await {
            // The directory is gone, but writes to its open files would keep succeeding.
            Err(error) if error.is_not_found() => directory.fail(&error),
            Err(error) => logging::error!(%error, "failed to write the checkpoint files"),
            Ok(()) => {}
        }
        true
    }

    /// Waits until every shard has reported its faulty replicas to the controller.
    pub(in crate::shard) async fn all_faults_reported(self: &Rc<Core>) {
        for reply in self.ask_all(async |core| core.faults_reported().await) {
            let _ = reply.await;
        }
    }
}
