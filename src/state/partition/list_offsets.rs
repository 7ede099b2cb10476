//! Plans ListOffsets requests, as far as that needs no read of the log.

use ringlog_log_state::LogState;
use ringlog_protocol::types::{KafkaErrorCode, LeaderEpoch, Offset, Timestamp};

use super::leader::{Isolation, Leader};

/// The offset that a ListOffsets request asks for with its `timestamp` field.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OffsetSpec {
    /// -1
    Latest,
    /// -2
    Earliest,
    /// -3: the record with the highest timestamp (KIP-734).
    MaxTimestamp,
    /// -4: the earliest one that is not only in tiered storage (KIP-405).
    EarliestLocal,
    /// -5: the latest one in tiered storage (KIP-1005).
    LatestTiered,
    /// -6: the earliest one that awaits its upload to tiered storage (KIP-1023).
    EarliestPendingUpload,
    /// The first record that is not earlier.
    Timestamp(Timestamp),
}

impl OffsetSpec {
    /// Reads the field of a request of `api_version`; `UNSUPPORTED_VERSION` for a special value
    /// that this version does not have, and for any other negative one.
    pub fn decode(timestamp: i64, api_version: i16) -> Result<OffsetSpec, KafkaErrorCode> {
        let (spec, since) = match timestamp {
            -1 => (OffsetSpec::Latest, 0),
            -2 => (OffsetSpec::Earliest, 0),
            -3 => (OffsetSpec::MaxTimestamp, 7),
            -4 => (OffsetSpec::EarliestLocal, 8),
            -5 => (OffsetSpec::LatestTiered, 9),
            -6 => (OffsetSpec::EarliestPendingUpload, 11),
            0.. => (OffsetSpec::Timestamp(timestamp), 0),
            _ => return Err(KafkaErrorCode::UNSUPPORTED_VERSION),
        };
        if api_version >= since {
            Ok(spec)
        } else {
            Err(KafkaErrorCode::UNSUPPORTED_VERSION)
        }
    }
}

/// The response, or the search that finds it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OffsetPlan {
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
        not_found: KafkaErrorCode,
    },
    /// The same for the record with the highest timestamp.
    SearchMaxTimestamp {
        end: Offset,
        not_found: KafkaErrorCode,
    },
}

impl Leader {
    /// Plans the response to a ListOffsets request, like Kafka's
    /// `Partition.fetchOffsetForTimestamp`.
    ///
    /// `OFFSET_NOT_AVAILABLE` (known from v5 on; for older versions, return `LEADER_NOT_AVAILABLE`)
    /// while a new leader does not know how far its predecessor had committed.
    pub fn plan_list_offset(
        &self,
        spec: OffsetSpec,
        isolation: Isolation,
        log: &LogState,
    ) -> Result<OffsetPlan, KafkaErrorCode> {
        let end = self.stable_bound(isolation, log);
        let lagging = isolation != Isolation::LogEnd && self.lags_behind_epoch_start();
        let not_found = if lagging {
            KafkaErrorCode::OFFSET_NOT_AVAILABLE
        } else {
            KafkaErrorCode::NONE
        };
        match spec {
            OffsetSpec::Latest if lagging => Err(KafkaErrorCode::OFFSET_NOT_AVAILABLE),
            OffsetSpec::Latest => Ok(OffsetPlan::Known {
                offset: end,
                leader_epoch: self.leader_epoch(),
            }),
            // The shard looks up a tiered partition's offsets before its local log.
            OffsetSpec::Earliest | OffsetSpec::EarliestLocal => Ok(OffsetPlan::Known {
                offset: log.log_start_offset,
                leader_epoch: log
                    .epochs
                    .epoch_for_offset(log.log_start_offset)
                    .unwrap_or(-1),
            }),
            OffsetSpec::LatestTiered | OffsetSpec::EarliestPendingUpload => Ok(OffsetPlan::Known {
                offset: -1,
                leader_epoch: -1,
            }),
            OffsetSpec::MaxTimestamp => Ok(OffsetPlan::SearchMaxTimestamp { end, not_found }),
            OffsetSpec::Timestamp(timestamp) => Ok(OffsetPlan::SearchTimestamp {
                timestamp,
                end,
                not_found,
            }),
        }
    }
}
