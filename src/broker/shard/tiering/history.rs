//! The store as the history below a replica's local log.

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ringlog_config::TopicConfig;
use ringlog_io::Boxed;
use ringlog_log_state::{LeaderEpochCache, ProducerState};
use ringlog_protocol::types::{KafkaErrorCode, Offset, Timestamp};
use ringlog_storage::log::{ReadRequest, TimestampOffset};
use ringlog_storage::remote::Limits;

use super::session::Session;
use super::state::{Activity, Policy, Tier, Tiering};
use super::{lookup, mark, read, seed};
use crate::shard::kernel::core::Core;
use crate::shard::kernel::features::Feature;
use crate::shard::kernel::history::{History, HistoryOffset, RemoteBatches};
use crate::shard::kernel::items::ListedOffset;
use crate::shard::kernel::replicas::replica::Replica;
use crate::shard::kernel::seams::Outcome;

impl History for Tier {
    fn configure(&self, core: &Core, replica: &Replica, settings: &TopicConfig) {
        let (tier, config) = (self, &settings.tiering);
        let is_switched = replica.has_history() != config.is_enabled
            || tier
                .policy()
                .is_some_and(|it| it.config.disable_count != config.disable_count);
        let may_purge = config.deletes_on_disable || config.disable_count > 0;
        let may_have_stale_mark = if tier.is_configured.replace(true) {
            is_switched
        } else {
            !config.is_enabled && may_purge
        };
        if may_have_stale_mark {
            mark::start_removal(core, replica);
        }
        tier.was_enabled.update(|was| was || config.is_enabled);
        if is_switched {
            replica.history_session.take();
            tier.first_start.set(replica.local_start());
            if replica.is_leader() && !config.is_enabled {
                tier.purged_in.set(Some(replica.leader().leader_epoch()));
            }
        }
        let limits = |age, size| {
            if settings.cleanup_policy.delete {
                Limits { age, size }
            } else {
                Limits::default()
            }
        };
        let policy = (tier.was_enabled.get() || may_purge).then(|| Policy {
            config: config.clone(),
            total: limits(settings.retention, settings.retention_bytes),
            local: limits(config.local_retention, config.local_retention_bytes),
        });
        tier.policy.replace(policy.map(Arc::new));
        let tiering = Tiering::of(core);
        if config.is_enabled
            && tiering.store.is_none()
            && tiering.may_log(Activity::Configuration, core.reactor().now())
        {
            logging::error!(partition = %replica.log().partition(),
                "the topic has remote.storage.enable=true, but this broker has no store: as the \
                 leader it serves no remote records and deletes no local ones. Set \
                 remote.log.storage.system.enable and remote.log.storage.url");
        }
    }

    fn start(&self, replica: &Replica) -> Option<Offset> {
        Some(
            Session::of(replica)?
                .manifest()?
                .readable_start(replica.local_start()),
        )
    }

    fn epochs(&self, replica: &Replica) -> Option<LeaderEpochCache> {
        Some(Session::of(replica)?.manifest()?.epochs.clone())
    }

    fn size(&self, replica: &Replica) -> Option<u64> {
        Some(Session::of(replica)?.manifest()?.size())
    }

    fn try_read(
        &self,
        core: &Rc<Core>,
        replica: &Rc<Replica>,
        request: ReadRequest,
    ) -> Result<Option<RemoteBatches>, KafkaErrorCode> {
        read::try_read(core, replica, request)
    }

    fn read<'a>(
        &self,
        core: &'a Rc<Core>,
        replica: &'a Rc<Replica>,
        request: ReadRequest,
    ) -> Outcome<'a, Option<RemoteBatches>> {
        Box::pin(read::read(core, replica, request))
    }

    fn offset<'a>(
        &self,
        core: &'a Rc<Core>,
        replica: &'a Rc<Replica>,
        wanted: HistoryOffset,
    ) -> Outcome<'a, ListedOffset> {
        Box::pin(lookup::offset(core, replica, wanted))
    }

    fn search<'a>(
        &self,
        core: &'a Rc<Core>,
        replica: &'a Rc<Replica>,
        timestamp: Option<Timestamp>,
        known: Option<TimestampOffset>,
        timeout: Option<Duration>,
    ) -> Outcome<'a, Option<TimestampOffset>> {
        Box::pin(lookup::search(core, replica, timestamp, known, timeout))
    }

    fn delete_before<'a>(
        &self,
        core: &'a Rc<Core>,
        replica: &'a Rc<Replica>,
        offset: Offset,
        timeout: Duration,
    ) -> Outcome<'a, ()> {
        Box::pin(lookup::delete_records(core, replica, offset, timeout))
    }

    fn producers_at<'a>(
        &self,
        core: &'a Core,
        replica: &'a Replica,
        offset: Offset,
    ) -> Boxed<'a, Option<ProducerState>> {
        Box::pin(seed::producers_at(core, replica, offset))
    }
}
