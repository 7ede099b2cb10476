//! How tiered storage follows the shard's settings, moves and shutdown.

use ringlog_config::{RemoteSettings, Settings};
use ringlog_protocol::metrics::Gauge;
use ringlog_protocol::types::{Monotonic, ShardId};

use super::session::{self, Leadership, Session};
use super::state::{Tier, Tiering};
use crate::shard::kernel::core::Core;
use crate::shard::kernel::features::{Arrival, Feature};
use crate::shard::kernel::gauges::gauge;
use crate::shard::kernel::replicas::replica::Replica;

impl Feature for Tiering {
    fn configure(&self, settings: &Settings) {
        self.settings.set(RemoteSettings::of(settings));
        self.cache.rescheduled.notify_all();
    }

    fn metadata_was_current(&self, time: Monotonic) {
        self.node.standing.set_current_at(time);
    }

    fn set_leaving(&self, replica: &Replica, is_leaving: bool) {
        Tier::of(replica).is_leaving.set(is_leaving);
        if let Some(session) = Session::of(replica) {
            session.leaving.notify_all();
        }
    }

    fn has_long_work(&self, replica: &Replica) -> bool {
        Session::of(replica)
            .is_some_and(|it| it.schedule.is_running.get() || it.schedule.is_releasing.get())
    }

    /// The session continues as a closed one: it serves reads from its manifest, and claims the
    /// partition again before it changes the store or deletes local records.
    fn leave(&self, _core: &Core, replica: &Replica) -> Option<Arrival> {
        self.set_leaving(replica, false);
        let (former, policy) = Session::of(replica).zip(Tier::of(replica).policy())?;
        let (later_term, disable_count) = (former.later_term.get(), former.disable_count.get());
        let manifest = former.manifest();
        Some(Box::new(move |core, replica| {
            let session = session::begin(core, replica, &policy);
            session.manifest.replace(manifest);
            session.later_term.set(later_term);
            session.disable_count.set(disable_count);
            Leadership::of(core, replica).inspect(|it| it.start_round());
        }))
    }

    fn set_gauges(&self, core: &Core) {
        let (mut size, mut segment_count, mut lag, mut failing_count) = (0, 0, 0, 0);
        for replica in core.open_replicas().iter().filter(|it| it.is_leader()) {
            let session = Session::of(replica);
            let is_failing = session.as_ref().map(|it| it.is_failing());
            failing_count += i64::from(match self.store {
                Some(_) => is_failing == Some(true),
                None => replica.has_history(),
            });
            let Some(policy) = Tier::of(replica).policy().filter(|it| it.config.is_enabled) else {
                continue;
            };
            let manifest = session.and_then(|it| it.manifest());
            size += manifest.as_ref().map_or(0, |it| it.size());
            segment_count += manifest.as_ref().map_or(0, |it| it.segments().len());
            if !policy.config.is_copy_disabled {
                let copied_end = manifest.map_or(0, |it| it.end_offset());
                lag += (replica.log()).rolled_size_after(copied_end.max(replica.local_start()));
            }
        }
        let mut memory_size = self.cache.index_size();
        // The gauges of all shards are added up.
        if core.reactor().shard() == ShardId(0) {
            memory_size += self.node.read_memory.used_size();
            let is_held = self.node.standing.copy_hold().is_some();
            core.metrics()
                .set_gauge(Gauge::RemoteCopyHold, is_held.into());
        }
        for (name, value) in [
            (Gauge::RemoteSizeBytes, gauge(size)),
            (Gauge::RemoteSegments, gauge(segment_count)),
            (Gauge::RemoteCopyLagBytes, gauge(lag)),
            (Gauge::RemoteFailingPartitions, failing_count),
            (Gauge::RemoteReadMemoryBytes, gauge(memory_size)),
        ] {
            core.metrics().set_gauge(name, value);
        }
    }

    fn drain(&self, _core: &Core) {
        self.is_draining.set(true);
        self.cache.rescheduled.notify_all();
    }
}
