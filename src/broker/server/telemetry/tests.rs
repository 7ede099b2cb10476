//! `tests/compat/telemetry` compares the responses with Kafka's, and has real clients' payloads.

use ringlog_protocol::messages::PushTelemetryRequest;
use ringlog_protocol::types::{KafkaErrorCode, Monotonic};
use uuid::Uuid;

use super::otlp::figures;
use super::registry::{CLIENT_COUNT_MAX, Caller, Registry};

/// Encodes a producer's mean queue time with several points.
fn payload(values: &[f64]) -> Vec<u8> {
    let field = |number: u8, value: &[u8]| [&[number << 3 | 2, value.len() as u8], value].concat();
    let points = values
        .iter()
        .flat_map(|it| field(1, &[&[4 << 3 | 1][..], &it.to_le_bytes()].concat()));
    let name = field(1, b"org.apache.kafka.producer.record.queue.time.avg");
    let metric = [name, field(5, &Vec::from_iter(points))].concat();
    field(1, &field(2, &field(2, &metric)))
}

fn caller(id: u64, at_s: u64) -> Caller {
    Caller {
        instance_id: Uuid::from_u64_pair(1, id),
        client_id: id.to_string(),
        software: Default::default(),
        peer: ([127, 0, 0, 1], 1).into(),
        now: Monotonic(at_s * 1_000_000_000),
        now_ms: 0,
    }
}

#[test]
fn the_largest_finite_point_counts_and_a_truncated_payload_is_malformed() {
    let whole = payload(&[2.5, f64::NAN, f64::INFINITY, -9.0, 1.0]);
    assert_eq!(figures(&whole).unwrap().queue_mean_us, Some(2500));
    for end in 1..whole.len() {
        assert_eq!(figures(&whole[..end]), None, "{end}");
    }
    assert_eq!(figures(&[0xff; 20]), None);
}

#[test]
fn the_size_and_pace_of_pushes_and_the_number_of_clients_are_limited() {
    let mut registry = Registry::new(100);
    let id = registry.subscribe(&caller(0, 0)).unwrap().id;
    let request = |metrics: Vec<u8>| {
        PushTelemetryRequest::default()
            .with_subscription_id(id)
            .with_metrics(metrics.into())
    };
    for (at_s, metrics, expected) in [
        (1, payload(&[7.0]), Ok(())),
        (
            300,
            payload(&[8.0]),
            Err(KafkaErrorCode::THROTTLING_QUOTA_EXCEEDED),
        ),
        (301, vec![0; 101], Err(KafkaErrorCode::TELEMETRY_TOO_LARGE)),
        (601, vec![0xff], Err(KafkaErrorCode::INVALID_RECORD)),
        (901, payload(&[f64::NAN]), Ok(())),
    ] {
        assert_eq!(registry.push(&caller(0, at_s), &request(metrics)), expected);
        assert_eq!(
            registry.reports_since(Monotonic(0))[0].queue_mean_us,
            Some(7000)
        );
    }
    for other in 1..=CLIENT_COUNT_MAX as u64 {
        registry.subscribe(&caller(other, 902)).unwrap();
    }
    assert_eq!(registry.reports_since(Monotonic(0)), []);
    assert_eq!(
        registry.push(&caller(0, 903), &request(payload(&[1.0]))),
        Ok(())
    );
}
