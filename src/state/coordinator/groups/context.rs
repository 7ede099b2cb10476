//! The context that a group can use during one step.

use std::sync::Arc;
use std::time::Duration;

use ringlog_config::{GroupSettings, Overrides};
use ringlog_protocol::StrBytes;
use ringlog_protocol::types::{KafkaErrorCode, Monotonic, TopicId};

use super::limits::{MEMBERS_SIZE_MAX, STRING_SIZE_MAX};
use super::request::GroupResponse;
use super::share::DeletedEpochs;
use crate::coordinator::machine::{Failure, Now, Output, Record, Token};
use crate::coordinator::memory::MemoryShare;
pub(super) use crate::coordinator::wire::own;
use crate::metadata::MetadataImage;

/// The shortest time between two warnings about the memory limit.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The state that the groups of one coordinator share.
pub(super) struct Shared {
    pub(super) settings: Arc<GroupSettings>,
    pub(super) image: Arc<MetadataImage>,
    /// Increases when topics, partitions or ACLs change. Starts at 1.
    pub(super) topics_version: u64,
    pub(super) memory: MemoryShare,
    /// The states of two SplitMix64 generators, for member IDs.
    pub(super) random: [u64; 2],
    pub(super) next_warning: Monotonic,
    pub(super) deleted_share_groups: DeletedEpochs,
}

impl Shared {
    /// Returns whether a new group of `size` bytes may be created, and warns if not.
    pub(super) fn admits_group(&mut self, now: Now, size: usize) -> bool {
        self.warn_unless(self.memory.admits_entry(size), now, "groups")
    }

    /// Returns whether a group's offsets may grow by `size` bytes, and warns if not.
    pub(super) fn has_room(&mut self, now: Now, size: usize) -> bool {
        self.warn_unless(self.memory.has_room(size), now, "offsets")
    }

    fn admits_members(&mut self, now: Now, size: usize) -> bool {
        self.warn_unless(self.memory.admits_activity(size), now, "members")
    }

    fn warn_unless(&mut self, is_admitted: bool, now: Now, kind: &str) -> bool {
        if !is_admitted && now.monotonic >= self.next_warning {
            self.next_warning = now.monotonic + WARNING_INTERVAL;
            logging::warn!(
                "rejecting new {kind} because of group.coordinator.memory.bytes; raise the limit, \
                 delete unused groups or lower offsets.retention.minutes"
            );
        }
        is_admitted
    }

    fn random_uuid(&mut self) -> uuid::Uuid {
        let [high, low] = self.random.each_mut().map(|state| {
            *state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
            let mixed = (*state ^ (*state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
            mixed ^ (mixed >> 31)
        });
        let bytes = uuid::Uuid::from_u64_pair(high, low).into_bytes();
        uuid::Builder::from_random_bytes(bytes).into_uuid()
    }
}

pub(super) fn memory_exhausted() -> Failure {
    Failure::new(
        KafkaErrorCode::GROUP_MAX_SIZE_REACHED,
        "The broker's groups have reached group.coordinator.memory.bytes; delete unused groups or \
         raise the limit.",
    )
}

/// One step of one group.
pub(super) struct Context<'a> {
    pub(super) group_id: &'a StrBytes,
    pub(super) now: Now,
    pub(super) shared: &'a mut Shared,
    pub(super) output: &'a mut Output<GroupResponse>,
    /// The estimated memory of the members before this step.
    pub(super) members_size: usize,
    /// Set if the members' memory must be estimated again.
    pub(super) is_resized: bool,
    /// The earliest deadline set in this step.
    pub(super) wake_at: Monotonic,
    pub(super) rebalance_count: u64,
}

impl Context<'_> {
    pub(super) fn settings(&self) -> &GroupSettings {
        &self.shared.settings
    }

    pub(super) fn group_config(&self) -> Option<&Overrides> {
        self.shared.image.group_config(self.group_id)
    }

    /// Returns whether an assignment of this size is too large to compute within a heartbeat.
    pub(super) fn is_large(&self, assignment_size: usize) -> bool {
        assignment_size > self.settings().inline_assignment_size_max
    }

    /// Returns the time `timeout_ms` from now, and makes sure that the group is woken then.
    pub(super) fn deadline(&mut self, timeout_ms: i32) -> Monotonic {
        let timeout = Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0));
        let deadline = self.now.monotonic + timeout;
        self.wake_by(deadline);
        deadline
    }

    pub(super) fn wake_by(&mut self, deadline: Monotonic) {
        self.wake_at = self.wake_at.min(deadline);
    }

    pub(super) fn is_due(&self, deadline: Monotonic) -> bool {
        deadline <= self.now.monotonic
    }

    /// Writes a record about the group or its members.
    pub(super) fn write(&mut self, record: Record) {
        self.is_resized = true;
        self.output.write(record);
    }

    pub(super) fn respond(&mut self, token: Token, response: impl Into<GroupResponse>) {
        self.output.respond(token, Ok(response.into()));
    }

    /// Fails a waiting request, if there is one.
    pub(super) fn fail(&mut self, token: Option<Token>, error: KafkaErrorCode) {
        if let Some(token) = token {
            self.output.respond(token, Err(error.into()));
        }
    }

    /// Checks that a part of the members' memory may change from `before` to `after` bytes.
    pub(super) fn reserve(&mut self, before: usize, after: usize) -> Result<(), Failure> {
        self.is_resized |= before != after;
        let growth = after.saturating_sub(before);
        if growth > 0 && self.members_size + growth > MEMBERS_SIZE_MAX {
            let message = format!(
                "The members of the group would take more than {MEMBERS_SIZE_MAX} bytes; use fewer \
                 members or less metadata."
            );
            return Err(Failure::new(
                KafkaErrorCode::GROUP_MAX_SIZE_REACHED,
                message,
            ));
        }
        if self.shared.admits_members(self.now, growth) {
            Ok(())
        } else {
            Err(memory_exhausted())
        }
    }

    /// Returns a member ID of a classic group: the prefix, a hyphen and a UUID.
    pub(super) fn classic_member_id(&mut self, prefix: &str) -> StrBytes {
        let uuid = self.shared.random_uuid().to_string();
        let prefix = &prefix[..prefix.floor_char_boundary(STRING_SIZE_MAX - uuid.len() - 1)];
        StrBytes::from_string(format!("{prefix}-{uuid}"))
    }

    /// Returns a member ID of a consumer group: a UUID in base64.
    pub(super) fn consumer_member_id(&mut self) -> StrBytes {
        StrBytes::from_string(TopicId(self.shared.random_uuid().into_bytes()).to_string())
    }
}
