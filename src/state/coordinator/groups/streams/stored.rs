//! A streams group while its records are loaded.

use std::collections::BTreeMap;

use ringlog_protocol::StrBytes;
use ringlog_protocol::messages::streams_group_heartbeat_request::Topology;

use super::group::{GroupEpoch, INITIAL_EPOCH, StreamsGroup};
use super::member::{Current, MemberMetadata, StreamsMember, Tasks};
use crate::coordinator::groups::consumer::set_or_remove;
use crate::coordinator::groups::records::{Subject, streams as record};
use crate::coordinator::machine::Unreadable;

/// The latest value of each key.
#[derive(Default)]
pub(in crate::coordinator::groups) struct StoredStreamsGroup {
    epoch: Option<GroupEpoch>,
    target_epoch: Option<i32>,
    topology: Option<Topology>,
    metadata: BTreeMap<StrBytes, MemberMetadata>,
    targets: BTreeMap<StrBytes, Tasks>,
    currents: BTreeMap<StrBytes, Current>,
}

impl StoredStreamsGroup {
    pub(in crate::coordinator::groups) fn replay(
        &mut self,
        subject: Subject<'_>,
        value: Option<&[u8]>,
    ) -> Result<(), Unreadable> {
        match subject {
            Subject::StreamsGroupEpoch => {
                self.epoch = value.map(record::decode_group_epoch).transpose()?;
            }
            Subject::StreamsTargetEpoch => {
                self.target_epoch = value.map(record::decode_target_epoch).transpose()?;
            }
            Subject::StreamsTopology => {
                self.topology = value.map(record::decode_topology).transpose()?;
            }
            Subject::StreamsMember(id) => {
                set_or_remove(&mut self.metadata, id, value.map(record::decode_metadata))?;
            }
            Subject::StreamsTarget(id) => {
                set_or_remove(&mut self.targets, id, value.map(record::decode_target))?;
            }
            Subject::StreamsAssignment(id) => {
                set_or_remove(&mut self.currents, id, value.map(record::decode_current))?;
            }
            _ => {}
        }
        Ok(())
    }

    pub(in crate::coordinator::groups) fn is_deleted(&self) -> bool {
        self.epoch.is_none()
            && self.target_epoch.is_none()
            && self.topology.is_none()
            && self.metadata.is_empty()
            && self.targets.is_empty()
            && self.currents.is_empty()
    }

    /// Returns `None` unless the log has the group's topology and epoch.
    pub(in crate::coordinator::groups) fn into_group(mut self) -> Option<Box<StreamsGroup>> {
        let mut group = Box::new(StreamsGroup::new(self.topology?));
        group.epoch = self.epoch?;
        group.target_epoch = self.target_epoch.unwrap_or(INITIAL_EPOCH);
        for (id, metadata) in self.metadata {
            let member = StreamsMember {
                reported_size: id.len() + metadata.size(),
                metadata,
                target: self.targets.remove(&id).unwrap_or_default(),
                current: self.currents.remove(&id).unwrap_or_default(),
                ..StreamsMember::default()
            };
            group.insert(id, member);
        }
        Some(group)
    }
}
