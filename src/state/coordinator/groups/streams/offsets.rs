//! Fences the offset requests of a streams group's members.

use std::collections::BTreeMap;

use ringlog_protocol::messages::OffsetCommitRequest;
use ringlog_protocol::messages::offset_fetch_request::OffsetFetchRequestGroup;
use ringlog_protocol::types::KafkaErrorCode;

use super::group::StreamsGroup;
use super::topology::inputs;

impl StreamsGroup {
    /// Accepts an older epoch for tasks that the member has had since then. A commit that races
    /// with a heartbeat therefore does not abort its transaction.
    pub(in crate::coordinator::groups) fn check_commit(
        &self,
        request: &OffsetCommitRequest,
    ) -> Result<(), KafkaErrorCode> {
        let current = &self
            .members
            .get(&request.member_id)
            .ok_or(KafkaErrorCode::UNKNOWN_MEMBER_ID)?
            .current;
        let epoch = request.generation_id_or_member_epoch;
        if epoch == current.epoch {
            return Ok(());
        }
        let readers: BTreeMap<_, _> = (self.topology.subtopologies.iter())
            .flat_map(|it| inputs(it).map(move |topic| (topic, &it.subtopology_id)))
            .collect();
        let has_all_tasks = request.topics.iter().all(|topic| {
            let id = readers.get(&topic.name.0).copied();
            topic.partitions.iter().all(|it| {
                let since =
                    id.and_then(|id| current.active_since.get(&(id.clone(), it.partition_index)));
                since.is_some_and(|since| *since <= epoch)
            })
        });
        (epoch < current.epoch && has_all_tasks)
            .then_some(())
            .ok_or(KafkaErrorCode::STALE_MEMBER_EPOCH)
    }

    pub(in crate::coordinator::groups) fn check_fetch(
        &self,
        request: &OffsetFetchRequestGroup,
    ) -> Result<(), KafkaErrorCode> {
        if request.member_id.is_none() && request.member_epoch < 0 {
            return Ok(());
        }
        let member = request
            .member_id
            .as_ref()
            .and_then(|id| self.members.get(id));
        let is_current = member
            .ok_or(KafkaErrorCode::UNKNOWN_MEMBER_ID)?
            .current
            .epoch
            == request.member_epoch;
        is_current
            .then_some(())
            .ok_or(KafkaErrorCode::STALE_MEMBER_EPOCH)
    }
}
