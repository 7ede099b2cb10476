//! Subscriptions to client telemetry. `tests/compat/telemetry` has real clients.

use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::{
    ApiVersionsRequest, GetTelemetrySubscriptionsRequest, IncrementalAlterConfigsRequest,
    PushTelemetryRequest,
};
use ringlog_protocol::types::KafkaErrorCode;

use crate::broker::{TestBroker, directory};
use crate::process::BrokerProcess;
use crate::program::ringlog;
use crate::topics::text;
use crate::wire::Wire;

/// Creates subscriptions that each request the metric of their name, and returns the error codes.
fn subscribe(wire: &mut Wire, count: usize) -> Vec<i16> {
    let resources = (0..count).map(|index| {
        let name = text(&index.to_string());
        let metrics = AlterableConfig::default()
            .with_name(text("metrics"))
            .with_value(Some(name.clone()));
        AlterConfigsResource::default()
            .with_resource_type(16)
            .with_resource_name(name)
            .with_configs(vec![metrics])
    });
    let request = IncrementalAlterConfigsRequest::default().with_resources(resources.collect());
    wire.call(1, &request)
        .responses
        .iter()
        .map(|it| it.error_code)
        .collect()
}

#[test]
fn telemetry_is_off_by_default_and_subscriptions_are_limited_and_survive_a_kill() {
    let (directory, request) = (directory(), GetTelemetrySubscriptionsRequest::default());
    let mut broker = BrokerProcess::start(directory.path(), &[]);
    let mut wire = broker.connect();
    let listed = wire.call(0, &ApiVersionsRequest::default()).api_keys;
    assert!(!listed.iter().any(|it| matches!(it.api_key, 71 | 72)));
    assert_eq!(
        wire.call(0, &request).error_code,
        KafkaErrorCode::UNSUPPORTED_VERSION.code()
    );
    assert_eq!(
        subscribe(&mut wire, 101)[99..],
        [0, KafkaErrorCode::POLICY_VIOLATION.code()]
    );
    broker.kill();
    let settings = [
        "metrics.client.telemetry.enable=true",
        "telemetry.max.bytes=999",
    ];
    let broker = BrokerProcess::start(directory.path(), &settings);
    let terms = broker.connect().call(0, &request);
    assert_eq!(
        (terms.requested_metrics.len(), terms.telemetry_max_bytes),
        (100, 999)
    );
}

#[test]
fn a_subscription_needs_a_finalized_upgrade() {
    let directory = directory();
    let mut format = ringlog();
    format.args(["format", "--feature", "ringlog.version=1"]);
    for setting in crate::broker::settings(directory.path(), &[]) {
        format.args(["-o", &setting]);
    }
    assert!(format.output().unwrap().status.success());
    let broker = BrokerProcess::start(directory.path(), &[]);
    assert_eq!(
        subscribe(&mut broker.connect(), 1),
        [KafkaErrorCode::INVALID_REQUEST.code()]
    );
}

#[test]
fn a_push_with_null_metrics_is_accepted() {
    let broker = TestBroker::start(&["metrics.client.telemetry.enable=true"]);
    let mut wire = broker.connect();
    let terms = wire.call(0, &GetTelemetrySubscriptionsRequest::default());
    let push = PushTelemetryRequest::default()
        .with_client_instance_id(terms.client_instance_id)
        .with_subscription_id(terms.subscription_id);
    for code in [0, KafkaErrorCode::THROTTLING_QUOTA_EXCEEDED.code()] {
        let (frame, sent) = wire.frame(0, &push);
        // The frame ends with the compact length of the metrics, and no tagged fields.
        wire.write(&[frame.strip_suffix(&[1, 0]).unwrap(), &[0, 0]].concat());
        assert_eq!(wire.receive(sent).error_code, code);
    }
}
