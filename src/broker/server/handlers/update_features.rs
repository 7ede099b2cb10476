//! UpdateFeatures (57), versions 0-2: finalizes an upgrade (KIP-584, KIP-778).
//!
//! Features rise together, to the levels of a release: `metadata.version` 33 selects 0.3.0, and
//! `ringlog.version` a later one. The controller accepts that only while all brokers and voters run
//! at least that release. A request for the levels in force succeeds and changes nothing.
//! Downgrades and intermediate levels get INVALID_UPDATE_VERSION.
//!
//! A request succeeds or fails as a whole, and has at most 100 updates.

use std::collections::BTreeMap;

use ringlog_controller::ClusterRequest;
use ringlog_protocol::messages::update_features_request::FeatureUpdateKey;
use ringlog_protocol::messages::update_features_response::UpdatableFeatureResult;
use ringlog_protocol::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};
use ringlog_protocol::types::{KafkaErrorCode, Release};
use ringlog_protocol::{CheckedBody, Feature, METADATA_VERSION, RINGLOG_VERSION, StrBytes};
use serde_json::json;

use super::cluster_access::{Outcome, Rejection, code_of};
use crate::server::answer::ReplyFuture;
use crate::server::call::Call;
use crate::server::call::authorization::{AclOperation, Resource};
use crate::server::close_reason::CloseReason;

const UPDATE_COUNT_MAX: usize = 100;

/// The last version with a result for each feature.
const RESULTS_VERSION_MAX: i16 = 1;

/// The first and the last upgrade type.
const UPGRADE: i8 = 1;
const UNSAFE_DOWNGRADE: i8 = 3;

const OLD_CONTROLLER: &str =
    "The active controller runs an older release. Upgrade every node first.";

/// The last update of each feature.
type Updates<'a> = BTreeMap<&'a str, &'a FeatureUpdateKey>;

pub(super) fn handle(call: Call, body: CheckedBody) -> Result<ReplyFuture, CloseReason> {
    let request: UpdateFeaturesRequest = call.decode(body)?;
    Ok(Box::pin(async move {
        let updates = request.feature_updates.iter().take(UPDATE_COUNT_MAX);
        let updates: Updates = updates.map(|it| (it.feature.as_str(), it)).collect();
        let outcome = update(&call, &request, &updates).await?;
        if !request.validate_only {
            let level = |name: &str| updates.get(name).map(|it| it.max_version_level);
            call.audit_change(Resource::Cluster, code_of(&outcome), || {
                json!({
                    "metadata_version": level(METADATA_VERSION),
                    "ringlog_version": level(RINGLOG_VERSION),
                })
            });
        }
        let mut response = UpdateFeaturesResponse::default().with_error_message(None);
        if let Err(rejection) = outcome {
            (response.error_code, response.error_message) = (rejection.code, rejection.message);
        } else if call.header.api_version <= RESULTS_VERSION_MAX {
            let results = request.feature_updates.iter().map(|update| {
                UpdatableFeatureResult::default()
                    .with_feature(update.feature.clone())
                    .with_error_message(Some(StrBytes::from_static_str("NONE")))
            });
            response.results = results.collect();
        }
        call.finish(&response)
    }))
}

async fn update(
    call: &Call,
    request: &UpdateFeaturesRequest,
    updates: &Updates<'_>,
) -> Outcome<()> {
    let from = call.node.shard.image().finalized_release();
    let to = from.max(selected_release(updates));
    let checked = call
        .authorize_on_cluster(AclOperation::Alter)
        .and_then(|()| {
            if request.feature_updates.len() > UPDATE_COUNT_MAX {
                let message = format!("A request can have at most {UPDATE_COUNT_MAX} updates.");
                return Err(Rejection::invalid(message));
            }
            updates.values().try_for_each(|update| {
                check(update, from, to).map_err(|reason| {
                invalid_version(format!(
                    "The update failed for all features since the following feature had an error: \
                     Invalid update version {} for feature {}. {reason}",
                    update.max_version_level,
                    update.feature.as_str()
                ))
            })
            })
        });
    if checked.is_ok() && to == from {
        return Ok(Ok(()));
    }
    let (is_forwarded, validate_only) = (checked.is_ok(), request.validate_only);
    let request = checked.map(|()| match to {
        Release::V0_3 => ClusterRequest::FinalizeUpgrade { validate_only },
        release => ClusterRequest::FinalizeRelease {
            release,
            validate_only,
        },
    });
    Ok(match call.ask_controller(request).await? {
        // A controller returns this for a request type that it does not know.
        Err(it) if is_forwarded && it.code == KafkaErrorCode::INVALID_REQUEST.code() => {
            Err(invalid_version(OLD_CONTROLLER))
        }
        outcome => outcome.map(drop),
    })
}

/// Returns the release that the updates ask for, if they are valid.
fn selected_release(updates: &Updates<'_>) -> Release {
    let level = |name: &str| updates.get(name).map_or(0, |it| it.max_version_level);
    match level(RINGLOG_VERSION) {
        0 => Release::with_levels(level(METADATA_VERSION), 0),
        own => Release::with_levels(i16::MAX, own),
    }
}

fn invalid_version(message: impl Into<String>) -> Rejection {
    Rejection::new(KafkaErrorCode::INVALID_UPDATE_VERSION.code(), message)
}

/// Checks that an update asks for the level that its feature will have after the request.
fn check(update: &FeatureUpdateKey, from: Release, to: Release) -> Result<(), String> {
    if !(UPGRADE..=UNSAFE_DOWNGRADE).contains(&update.upgrade_type) {
        return Err("The controller does not support the given upgrade type.".to_owned());
    }
    let feature = Feature::named(&update.feature).ok_or("There is no such feature.")?;
    let (wanted, current) = (update.max_version_level, feature.level(from));
    let (min, max) = (feature.level_min, feature.level_max);
    if !(min..=max).contains(&wanted) {
        Err(format!("This release only supports versions {min}-{max}."))
    } else if wanted < current {
        Err(format!(
            "Its level is {current}, and Ringlog does not support downgrades."
        ))
    } else if wanted > current && (update.allow_downgrade || update.upgrade_type != UPGRADE) {
        Err("Can't downgrade to a newer version.".to_owned())
    } else if wanted != feature.level(to) {
        Err("Features rise together. Run `ringlog cluster finalize`.".to_owned())
    } else {
        Ok(())
    }
}
