//! ApiVersions: the APIs and features that this broker advertises (KIP-35, KIP-511, KIP-584).

use bytes::{BufMut, Bytes, BytesMut};

use super::StrBytes;
use super::api::{APIS, Api};
use super::frame::FRAME_PREFIX_SIZE;
use super::messages::ApiVersionsResponse;
use super::messages::api_versions_response::{
    ApiVersion, FinalizedFeatureKey, SupportedFeatureKey,
};
use crate::types::{KafkaErrorCode, Release};

/// A feature of the cluster (KIP-584): the levels that this broker supports and the one in force.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Feature {
    pub name: &'static str,
    pub level_min: i16,
    pub level_max: i16,
    pub finalized_level: i16,
}

pub const METADATA_VERSION: &str = "metadata.version";
pub const RINGLOG_VERSION: &str = "ringlog.version";
const SHARE_VERSION: &str = "share.version";
const STREAMS_VERSION: &str = "streams.version";

/// The features of Kafka 4.4 and Ringlog's own, with the levels of a new cluster.
pub const FEATURES: &[Feature] = &[
    Feature::new("eligible.leader.replicas.version", 0, 1),
    Feature::new("group.version", 0, 1),
    Feature::new("kraft.version", 0, 1),
    Feature::new(METADATA_VERSION, 7, Release::CURRENT.metadata_level()),
    Feature::new(RINGLOG_VERSION, 0, Release::CURRENT.ringlog_level()),
    Feature::new(SHARE_VERSION, 0, 2),
    Feature::new(STREAMS_VERSION, 0, 1),
    Feature::new("transaction.version", 0, 2),
];

impl Feature {
    const fn new(name: &'static str, level_min: i16, level_max: i16) -> Feature {
        Feature {
            name,
            level_min,
            level_max,
            finalized_level: level_max,
        }
    }

    pub fn named(name: &str) -> Option<Feature> {
        FEATURES.iter().find(|it| it.name == name).copied()
    }

    /// Returns the level that is in force once `release` is finalized.
    pub fn level(&self, release: Release) -> i16 {
        match (self.name, release) {
            (METADATA_VERSION, _) => release.metadata_level(),
            (RINGLOG_VERSION, _) => release.ringlog_level(),
            (SHARE_VERSION, Release::V0_2) => 1,
            (STREAMS_VERSION, Release::V0_2) => 0,
            _ => self.finalized_level,
        }
    }
}

/// The first version whose clients tolerate a supported feature with minimum 0: the admin client of
/// Java 3.7.2 fails on one in v3 (KAFKA-17011).
const ZERO_LEVEL_VERSION_MIN: i16 = 4;

/// The response to a request of a version that we know. `finalized_epoch` is the offset of the
/// metadata that the finalized levels come from, >= 0. Fields that a version does not have are
/// left at their defaults. The feature levels are those of `release`.
pub fn api_versions_response(
    version: i16,
    finalized_epoch: i64,
    release: Release,
) -> ApiVersionsResponse {
    let response = ApiVersionsResponse::default().with_api_keys(
        APIS.iter()
            .map(|row| {
                ApiVersion::default()
                    .with_api_key(row.key.code())
                    .with_min_version(row.advertised.min)
                    .with_max_version(row.advertised.max)
            })
            .collect(),
    );
    if !Api::ApiVersions.row().is_flexible(version) {
        return response;
    }
    let is_listed = |feature: &&Feature| version >= ZERO_LEVEL_VERSION_MIN || feature.level_min > 0;
    let supported = FEATURES.iter().filter(is_listed).map(|feature| {
        SupportedFeatureKey::default()
            .with_name(StrBytes::from_static_str(feature.name))
            .with_min_version(feature.level_min)
            .with_max_version(feature.level_max)
    });
    let levels = FEATURES.iter().map(|it| (it.name, it.level(release)));
    let finalized = levels.filter(|(_, level)| *level > 0).map(|(name, level)| {
        FinalizedFeatureKey::default()
            .with_name(StrBytes::from_static_str(name))
            .with_min_version_level(level)
            .with_max_version_level(level)
    });
    response
        .with_supported_features(supported.collect())
        .with_finalized_features_epoch(finalized_epoch)
        .with_finalized_features(finalized.collect())
}

/// Returns the response frame for an unknown version: version 0, UNSUPPORTED_VERSION, and the
/// versions of ApiVersions alone, from which the client picks one (Kafka's
/// `ApiVersionsRequest.getErrorResponse`).
pub fn unknown_version_reply(correlation_id: i32) -> Bytes {
    const BODY_SIZE: usize = 2 + 4 + 6;
    const HEADER_SIZE: usize = 4;
    let row = Api::ApiVersions.row();
    let mut frame = BytesMut::with_capacity(FRAME_PREFIX_SIZE + HEADER_SIZE + BODY_SIZE);
    frame.put_i32((HEADER_SIZE + BODY_SIZE) as i32);
    frame.put_i32(correlation_id);
    frame.put_i16(KafkaErrorCode::UNSUPPORTED_VERSION.code());
    frame.put_i32(1);
    frame.put_i16(row.key.code());
    frame.put_i16(row.advertised.min);
    frame.put_i16(row.advertised.max);
    frame.freeze()
}

/// Whether a client software name or version (v3 and later) is `[a-zA-Z0-9]`, or several of
/// `[a-zA-Z0-9.-]` that begin and end with one of the former. Otherwise the response is
/// INVALID_REQUEST (KIP-511).
pub fn is_client_software_valid(text: &str) -> bool {
    let bytes = text.as_bytes();
    let (Some(first), Some(last)) = (bytes.first(), bytes.last()) else {
        return false;
    };
    first.is_ascii_alphanumeric()
        && last.is_ascii_alphanumeric()
        && bytes
            .iter()
            .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-'))
}
