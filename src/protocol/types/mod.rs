//! Basic types of the domain, and their text forms. No IO.

mod acl;
mod balance;
mod byte_reader;
mod error_code;
mod ids;
mod kafka_error_code;
mod lease_pool;
mod mirror;
mod prefetch;
mod recent_bytes;
mod release;
mod serialization;
mod time;
mod time_text;

pub use acl::{AclOperation, PatternType, Permission, ResourceType};
pub use balance::{MoveReason, Withdrawal};
pub use byte_reader::{ByteReader, ReadFault};
pub use error_code::ErrorCode;
pub use ids::{
    DirectoryId, FILE_NAME_SIZE_MAX, LeaderEpoch, NodeId, Offset, PartitionIndex, ProducerEpoch,
    ProducerId, ShardId, TOPIC_NAME_SIZE_MAX, TopicId, TopicIdPartition, TopicPartition,
};
pub use kafka_error_code::{KafkaErrorCode, error_name};
pub use lease_pool::{Lease, LeasePool};
pub use mirror::{CopyState, CopyStatus, MirrorPhase, MirrorStop, SourceCommit};
pub use prefetch::prefetch;
pub use recent_bytes::RecentBytes;
pub use release::Release;
pub use time::{ClockReading, Monotonic, Timestamp};
pub use time_text::{date_time_text, parse_date_time, parse_duration};
