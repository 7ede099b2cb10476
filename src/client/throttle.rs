//! Client-side throttling (KIP-219).
//!
//! A broker that enforces a quota responds at once, reports `throttle_time_ms`, and then stops
//! reading the connection for that long. The client must wait too: otherwise its requests time out
//! and it reconnects, which repeats requests and evades the quota.

use std::time::Duration;

use ringlog_protocol::Api;

/// The longest wait that one response can impose.
pub(super) const THROTTLE_TIME_MAX: Duration = Duration::from_secs(300);

/// Returns how long the client must wait after a response that reports `throttle_time_ms`.
pub(super) fn wait_time(api: Api, version: i16, throttle_time_ms: i32) -> Duration {
    // For older versions the broker delayed the response itself, so the time has already passed.
    let first_version = match api {
        Api::Fetch => 8,
        Api::Produce | Api::Metadata => 6,
        Api::OffsetCommit | Api::OffsetFetch => 4,
        Api::ListOffsets | Api::CreateTopics | Api::JoinGroup => 3,
        Api::ApiVersions
        | Api::FindCoordinator
        | Api::DeleteTopics
        | Api::DescribeConfigs
        | Api::Heartbeat
        | Api::LeaveGroup
        | Api::SyncGroup
        | Api::DescribeGroups
        | Api::ListGroups => 2,
        Api::DeleteRecords
        | Api::InitProducerId
        | Api::AlterConfigs
        | Api::DescribeLogDirs
        | Api::CreatePartitions
        | Api::DeleteGroups => 1,
        _ => 0,
    };
    match u64::try_from(throttle_time_ms) {
        Ok(ms) if version >= first_version => Duration::from_millis(ms).min(THROTTLE_TIME_MAX),
        _ => Duration::ZERO,
    }
}
