//! Broker registration, and the first records of a new cluster.

use ringlog_base::types::{KafkaErrorCode, Release};
use ringlog_machines::metadata::{FeatureRecord, MetadataRecord, RegisterBroker};

use super::machine::Controller;
use super::request::{BaseDecision, ControllerResponse};

/// The first batch of an empty metadata log.
pub fn bootstrap_records() -> Vec<MetadataRecord> {
    bootstrap_records_at(Release::CURRENT)
}

/// Like [`bootstrap_records`], with the feature levels of `release`.
pub fn bootstrap_records_at(release: Release) -> Vec<MetadataRecord> {
    let kraft = FeatureRecord {
        name: "kraft.version".into(),
        level: 1,
    };
    let features = std::iter::once(kraft).chain(FeatureRecord::finalizing(release));
    features.map(MetadataRecord::Feature).collect()
}

impl Controller {
    /// Replaying the registration bumps the leader epochs: see [`RegisterBroker`].
    pub(super) fn register_broker(&self, request: RegisterBroker) -> BaseDecision {
        let last = self.image.broker(request.node_id);
        if last.is_some_and(|last| request.broker_epoch <= last.broker_epoch) {
            let stale = Err(KafkaErrorCode::INVALID_REQUEST);
            return Controller::answer(ControllerResponse::RegisterBroker(stale));
        }
        BaseDecision {
            records: vec![MetadataRecord::RegisterBroker(request)],
            reply: ControllerResponse::RegisterBroker(Ok(())),
        }
    }
}
