//! Broker registration, and the first records of a new cluster.

use ringlog_protocol::types::{KafkaErrorCode, Release};
use ringlog_state::metadata::{FeatureRecord, MetadataRecord, RegisterBroker};

use super::machine::Controller;
use super::request::{ControllerResponse, Decision};

/// Returns the first batch of an empty metadata log, with the feature levels of `release`.
pub fn bootstrap_records(release: Release) -> Vec<MetadataRecord> {
    let kraft = FeatureRecord {
        name: "kraft.version".into(),
        level: 1,
    };
    let features = std::iter::once(kraft).chain(FeatureRecord::finalizing(release));
    features.map(MetadataRecord::Feature).collect()
}

impl Controller {
    /// Replaying the registration bumps the leader epochs: see [`RegisterBroker`].
    pub(super) fn register_broker(&self, request: RegisterBroker) -> Decision {
        let last = self.image.broker(request.node_id);
        if last.is_some_and(|last| request.broker_epoch <= last.broker_epoch) {
            let stale = Err(KafkaErrorCode::INVALID_REQUEST);
            return Controller::answer(ControllerResponse::RegisterBroker(stale));
        }
        Decision {
            records: vec![MetadataRecord::RegisterBroker(request)],
            reply: ControllerResponse::RegisterBroker(Ok(())),
        }
    }
}
