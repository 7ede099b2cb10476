//! Collects the slow requests and the profiling windows of all shards.

use std::sync::Arc;

use super::core::{Core, Shard};
use super::message::{Command, Reply};
use crate::profile::{Kept, KeptDelay, Recorder, WindowFilter, WindowId, WindowPart};
use crate::types::Monotonic;

#[derive(Clone)]
pub(super) enum ProfileCommand {
    Recent,
    DelaysSince(Monotonic),
    BeginWindow(WindowId, Monotonic, Arc<WindowFilter>),
    EndWindow(WindowId),
}

/// Each command fills one field.
#[derive(Default)]
pub(super) struct ProfileReply {
    recent: Vec<Arc<Kept>>,
    delays: Vec<KeptDelay>,
    thread_id: Option<i32>,
    window: Option<WindowPart>,
}

impl Core {
    pub(super) fn profile(&self, command: ProfileCommand) -> ProfileReply {
        let mut reply = ProfileReply::default();
        match command {
            ProfileCommand::Recent => reply.recent = self.recorder.recent(),
            ProfileCommand::DelaysSince(start) => reply.delays = self.recorder.delays_since(start),
            ProfileCommand::BeginWindow(id, until, filter) => {
                self.recorder.begin_window(id, until, filter);
                reply.thread_id = self.recorder.thread_id();
            }
            ProfileCommand::EndWindow(id) => reply.window = self.recorder.end_window(id),
        }
        reply
    }
}

/// The calls to all shards return `None` when the broker stops.
impl Shard {
    pub(crate) fn recorder(&self) -> &Recorder {
        &self.core.recorder
    }

    #[doc(hidden)]
    pub async fn slow_requests(&self) -> Option<Vec<Arc<Kept>>> {
        let replies = self.profile_all(ProfileCommand::Recent).await?;
        Some(replies.into_iter().flat_map(|it| it.recent).collect())
    }

    pub(crate) async fn delays_since(&self, start: Monotonic) -> Option<Vec<KeptDelay>> {
        let replies = self.profile_all(ProfileCommand::DelaysSince(start)).await?;
        Some(replies.into_iter().flat_map(|it| it.delays).collect())
    }

    /// Returns each log directory's index in `log.dirs`, its path and its device numbers.
    pub(crate) fn log_dir_devices(&self) -> Vec<(usize, String, Vec<u64>)> {
        let is_real = !self.core.reactor.is_simulated();
        let directories = self.core.opened_directories().into_iter();
        let described = directories.map(|(index, directory)| {
            let devices = directory.facts().disks.iter().copied().filter(|_| is_real);
            (
                index,
                directory.path().display().to_string(),
                devices.collect(),
            )
        });
        described.collect()
    }

    /// Returns the shards' thread IDs, of which a simulation has none.
    pub(crate) async fn begin_window(
        &self,
        id: WindowId,
        until: Monotonic,
        filter: WindowFilter,
    ) -> Option<Vec<i32>> {
        let command = ProfileCommand::BeginWindow(id, until, Arc::new(filter));
        let replies = self.profile_all(command).await?;
        Some(replies.iter().filter_map(|it| it.thread_id).collect())
    }

    /// A shard that has discarded the window returns no part.
    pub(crate) async fn end_window(&self, id: WindowId) -> Option<Vec<Option<WindowPart>>> {
        let replies = self.profile_all(ProfileCommand::EndWindow(id)).await?;
        Some(replies.into_iter().map(|it| it.window).collect())
    }

    async fn profile_all(&self, command: ProfileCommand) -> Option<Vec<ProfileReply>> {
        let mut replies = Vec::new();
        for reply in self.core.ask_all(|| Command::Profile(command.clone())) {
            let Reply::Profile(reply) = reply.await? else {
                return None;
            };
            replies.push(reply);
        }
        Some(replies)
    }
}
