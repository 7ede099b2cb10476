//! Cluster metadata: metadata records, the image they are replayed into, and the delta of each
//! batch.
//!
//! Shard 0 owns the log of these records (`__cluster_metadata-0`); every shard holds an
//! `Arc<MetadataImage>` that is replaced when something changes. Sans-IO.
//!
//! One atomic batch of that log is one group of records: all of them are replayed, or none.
//! **Invariant:** `image == replay(image.snapshot())`, so a snapshot may replace its log.
//!
//! # Non-obvious
//!
//! - Only [`MetadataImage::apply`] changes an image, both at startup and later. A record that does
//!   not fit the image is corruption, and the process must stop rather than guess (KAFKA-14275).
//! - A single node's [`RegisterBroker`] bumps the leader epoch of every partition that the broker
//!   leads, because the process that led them is gone. A cluster writes partition records instead.
//! - A cloned image shares everything with the original; a change copies one topic and the path to
//!   it in the maps of topics, and only if the old image is still held somewhere.

mod cluster_record;
mod codec;
mod delta;
mod image;
pub mod kraft;
mod mirror;
mod owner_table;
mod placement;
mod record;
mod security;
mod serialization;
mod topic_name;
mod topic_page;
mod upgrade;

#[cfg(test)]
mod tests;

pub use cluster_record::{
    BrokerState, BrokerStatus, CLUSTER_FEATURE, CLUSTER_FEATURE_LEVEL, ClusterRecord, Degradation,
    PartitionExtra,
};
pub use codec::{RecordError, encode_entry, may_hold_scram_keys, split_entry};
pub use delta::MetadataDelta;
pub use image::{
    ApplyError, BrokerImage, DEFAULT_FACTOR_KEY, MIN_ISR_KEY, MetadataImage, PartitionImage,
    TopicImage, default_min_isr,
};
pub use mirror::{
    MirrorImage, MirrorRecord, MirroredTopic, PromotedTopic, TopicSelection, can_be_mirrored,
    mirror_pattern,
};
pub use owner_table::OwnerTable;
pub use placement::owner_shard;
pub use record::{
    ConfigRecord, ConfigResource, ConfigResourceType, Endpoint, FeatureRecord, MetadataRecord,
    PartitionRecord, ProducerIdsRecord, RegisterBroker, RemoveTopicRecord, TopicRecord,
};
pub use security::{
    CLIENT_ID_ENTITY, ClientQuotas, DelegationToken, EntityName, IP_ENTITY, QuotaEntity, QuotaKind,
    QuotaLimit, ResolvedQuota, SecurityRecord, SecurityState, USER_ENTITY, canonical_address,
};
pub use topic_name::{
    CLUSTER_METADATA_TOPIC, GROUP_METADATA_TOPIC, SHARE_GROUP_STATE_TOPIC, TRANSACTION_STATE_TOPIC,
    collision_key, is_internal_topic, validate_topic_name,
};
pub use topic_page::{CursorError, PagedTopic, TopicCursor, TopicPage};
