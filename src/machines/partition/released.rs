//! Released items that mention [`ErrorCode`]. Each adapts a successor that uses `KafkaErrorCode`.

use ringlog_base::types::{ErrorCode, LeaderEpoch, Monotonic, Offset, Timestamp};
use ringlog_formats::log_state::LogState;

use super::event::{Acks, Event, LeaderEffect, ProduceResult, Ticket};
use super::leader::{Isolation, Leader};
use super::list_offsets::{OffsetPlan, OffsetSpec};

impl Leader {
    /// Handles one event, and appends its effects to `effects` in order.
    pub fn step(
        &mut self,
        now: Monotonic,
        event: Event,
        log: &mut LogState,
        effects: &mut Vec<Effect>,
    ) {
        let mut added = Vec::new();
        self.handle(now, event, log, &mut added);
        effects.extend(added.into_iter().map(Effect::from));
    }

    /// Checks that this node leads the partition in `current_leader_epoch`; -1 matches any epoch.
    pub fn check_serving(&self, current_leader_epoch: LeaderEpoch) -> Result<(), ErrorCode> {
        Ok(self.check_leadership(current_leader_epoch)?)
    }

    /// Returns the offset up to which a fetch may read, or OFFSET_OUT_OF_RANGE outside the log.
    pub fn check_fetch(
        &self,
        fetch_offset: Offset,
        isolation: Isolation,
        log: &LogState,
    ) -> Result<Offset, ErrorCode> {
        Ok(self.fetch_bound(fetch_offset, isolation, log)?)
    }

    /// Returns the log start offset that a DeleteRecords request asks for; -1 stands for the high
    /// watermark. `is_deletable` is whether `cleanup.policy` includes `delete`.
    pub fn delete_records(&self, offset: Offset, is_deletable: bool) -> Result<Offset, ErrorCode> {
        Ok(self.check_delete_records(offset, is_deletable)?)
    }

    /// Returns the offset for a ListOffsets request, or the search that finds it. Fails with
    /// OFFSET_NOT_AVAILABLE until a new leader knows how far its predecessor had committed.
    pub fn list_offset(
        &self,
        spec: OffsetSpec,
        isolation: Isolation,
        log: &LogState,
    ) -> Result<OffsetAnswer, ErrorCode> {
        Ok(self.plan_list_offset(spec, isolation, log)?.into())
    }
}

impl Acks {
    /// Decodes the `acks` field. Fails with INVALID_REQUIRED_ACKS unless it is -1, 0 or 1.
    pub fn from_wire(acks: i16) -> Result<Acks, ErrorCode> {
        Ok(Acks::decode(acks)?)
    }
}

impl OffsetSpec {
    /// Decodes the `timestamp` field. Fails with UNSUPPORTED_VERSION for a negative value that
    /// `api_version` does not define.
    pub fn from_wire(timestamp: i64, api_version: i16) -> Result<OffsetSpec, ErrorCode> {
        Ok(OffsetSpec::decode(timestamp, api_version)?)
    }
}

/// An action for the driver to perform.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Effect {
    /// The epoch cache has a new entry: write its checkpoint (only a copy, so not urgent).
    EpochStarted {
        leader_epoch: LeaderEpoch,
        start_offset: Offset,
    },
    /// Append the ticket's batch, with this base offset and leader epoch patched in. `LogState`
    /// has it already; appends must be carried out in this order.
    Append {
        ticket: Ticket,
        base_offset: Offset,
        last_offset: Offset,
        leader_epoch: LeaderEpoch,
    },
    /// Sends the ticket's response. The ticket is then no longer pending.
    Complete {
        ticket: Ticket,
        outcome: ProduceOutcome,
    },
    /// Records below this offset may be read: wake the waiting readers.
    HighWatermark(Offset),
    /// Send [`Event::Timer`] at this time; replaces an earlier timer of this partition.
    SetTimer(Monotonic),
}

impl From<LeaderEffect> for Effect {
    fn from(effect: LeaderEffect) -> Effect {
        match effect {
            LeaderEffect::EpochStarted {
                leader_epoch,
                start_offset,
            } => Effect::EpochStarted {
                leader_epoch,
                start_offset,
            },
            LeaderEffect::Append {
                ticket,
                base_offset,
                last_offset,
                leader_epoch,
            } => Effect::Append {
                ticket,
                base_offset,
                last_offset,
                leader_epoch,
            },
            LeaderEffect::Complete { ticket, outcome } => Effect::Complete {
                ticket,
                outcome: outcome.into(),
            },
            LeaderEffect::HighWatermark(offset) => Effect::HighWatermark(offset),
            LeaderEffect::SetTimer(deadline) => Effect::SetTimer(deadline),
        }
    }
}

/// The response to a produce request for one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ProduceOutcome {
    pub error: ErrorCode,
    pub error_message: Option<String>,
    /// The base offset of the batch, or of the original that it duplicates; -1 on an error.
    pub base_offset: Offset,
    /// -1 unless the topic has `LogAppendTime`, and on an error.
    pub log_append_time: Timestamp,
    /// -1 on an error, unless the leader rejected the batch.
    pub log_start_offset: Offset,
}

impl ProduceOutcome {
    pub fn failed(error: ErrorCode, error_message: Option<String>) -> ProduceOutcome {
        ProduceResult::failed(error.into(), error_message).into()
    }
}

impl From<ProduceResult> for ProduceOutcome {
    fn from(result: ProduceResult) -> ProduceOutcome {
        ProduceOutcome {
            error: result.error.into(),
            error_message: result.error_message,
            base_offset: result.base_offset,
            log_append_time: result.log_append_time,
            log_start_offset: result.log_start_offset,
        }
    }
}

/// The response, or the search that finds it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OffsetAnswer {
    /// Respond with this offset, with timestamp -1. An epoch of -1 is "none".
    Known {
        offset: Offset,
        leader_epoch: LeaderEpoch,
    },
    /// Look up the first record at or after `timestamp`. If there is none, or it is at `end` or
    /// later, respond with `not_found` and offset and timestamp -1.
    SearchTimestamp {
        timestamp: Timestamp,
        end: Offset,
        not_found: ErrorCode,
    },
    /// The same for the record with the highest timestamp.
    SearchMaxTimestamp { end: Offset, not_found: ErrorCode },
}

impl From<OffsetPlan> for OffsetAnswer {
    fn from(plan: OffsetPlan) -> OffsetAnswer {
        match plan {
            OffsetPlan::Known {
                offset,
                leader_epoch,
            } => OffsetAnswer::Known {
                offset,
                leader_epoch,
            },
            OffsetPlan::SearchTimestamp {
                timestamp,
                end,
                not_found,
            } => OffsetAnswer::SearchTimestamp {
                timestamp,
                end,
                not_found: not_found.into(),
            },
            OffsetPlan::SearchMaxTimestamp { end, not_found } => OffsetAnswer::SearchMaxTimestamp {
                end,
                not_found: not_found.into(),
            },
        }
    }
}
