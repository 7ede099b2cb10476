use super::*;

fn batched(record_ms: f64, batch_ms: f64) -> Batched {
    Batched {
        record_us: record_ms * 1e3,
        batch_us: batch_ms * 1e3,
        end_to_end_us: None,
        linger_ms: 5,
        is_full_speed: false,
    }
}

fn broker(p999_ms: f64, max_ms: f64) -> Option<BrokerTail> {
    Some(BrokerTail {
        p999_us: p999_ms * 1e3,
        max_us: max_ms * 1e3,
        is_holding_back: false,
    })
}

#[test]
fn the_broker_is_named_only_if_its_requests_are_slow_enough() {
    use Attribution::*;
    let full_speed = Batched {
        is_full_speed: true,
        ..batched(200.0, 20.0)
    };
    for (client, broker, attribution, words) in [
        (
            batched(50.0, 45.0),
            broker(40.0, 41.0),
            Broker,
            "about 80 %",
        ),
        (
            batched(50.0, 45.0),
            broker(60.0, 61.0),
            Broker,
            "account for it.",
        ),
        (
            batched(50.0, 4.0),
            broker(3.0, 48.0),
            BrokerStall,
            "took 48 ms",
        ),
        (batched(50.0, 45.0), broker(2.0, 3.0), Transport, "only 4 %"),
        (batched(6.0, 1.0), broker(0.6, 1.0), Producer, "linger.ms=5"),
        (
            batched(60.0, 1.0),
            broker(0.6, 1.0),
            Producer,
            "behind earlier",
        ),
        (
            batched(22_000.0, 9.0),
            broker(5.0, 900.0).map(|it| BrokerTail {
                is_holding_back: true,
                ..it
            }),
            BrokerStall,
            "a quota",
        ),
        (full_speed, broker(15.0, 20.0), Producer, "with --rate"),
        (batched(6.0, 1.0), None, Producer, "not available"),
        (batched(50.0, 45.0), None, Unknown, "--metrics-url"),
        (batched(0.0, 0.0), broker(1.0, 1.0), Unknown, "No record"),
    ] {
        let explanation = explain(ClientTail::Batched(client), broker);
        assert_eq!(explanation.attributed_to, attribution, "{explanation:?}");
        assert!(explanation.text.contains(words), "{explanation:?}");
    }
}

#[test]
fn one_stall_does_not_explain_records_that_are_sent_one_at_a_time() {
    let client = ClientTail::OneAtATime {
        acknowledged_us: 5000.0,
    };
    let explanation = explain(client, broker(1.0, 90.0));
    assert_eq!(explanation.attributed_to, Attribution::Transport);
    let explanation = explain(ClientTail::Unacknowledged, broker(90.0, 90.0));
    assert_eq!(explanation.attributed_to, Attribution::Unknown);
}

#[test]
fn consumer_lag_is_distinguished_from_slow_producing() {
    for (end_to_end_ms, words) in [(12.0, "producing accounts"), (300.0, "consumer lag")] {
        let client = Batched {
            end_to_end_us: Some(end_to_end_ms * 1e3),
            ..batched(10.0, 9.0)
        };
        let text = explain(ClientTail::Batched(client), broker(8.0, 9.0)).text;
        assert!(text.contains(words), "{text}");
    }
}
