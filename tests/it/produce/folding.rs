//! A real broker folds a light load, shows that, and spreads it when it rises.

use std::thread;
use std::time::{Duration, Instant};

use kafka_protocol::messages::ProduceRequest;
use serde_json::Value;

use crate::broker::TestBroker;
use crate::eventually;
use crate::monitoring::metrics::{get, page};
use crate::program::{Ran, ringlog, run_against};
use crate::records::batch;
use crate::topics::{PRODUCE_VERSION, create, produce_request};
use crate::wire::Wire;

/// Sends one small batch to each partition in every request, without retries.
struct KeyedProducer {
    wire: Wire,
    request: ProduceRequest,
    next_offset: i64,
}

impl KeyedProducer {
    fn new(broker: &TestBroker, partition_count: i32) -> KeyedProducer {
        let mut wire = broker.connect();
        let topic = create(&mut wire, "t", partition_count, &[]);
        let mut request =
            produce_request(PRODUCE_VERSION, -1, &topic, 0, Some(batch(&[[7_u8; 200]])));
        let data = &mut request.topic_data[0].partition_data;
        *data = (0..partition_count)
            .map(|it| data[0].clone().with_index(it))
            .collect();
        KeyedProducer {
            wire,
            request,
            next_offset: 0,
        }
    }

    fn send(&mut self, count: usize) {
        let all =
            Vec::from_iter((0..count).map(|_| self.wire.send(PRODUCE_VERSION, &self.request)));
        for sent in all {
            let response = self.wire.receive(sent);
            for result in &response.responses[0].partition_responses {
                assert_eq!(
                    (result.error_code, result.base_offset),
                    (0, self.next_offset)
                );
            }
            self.next_offset += 1;
        }
    }

    fn send_until_folded(&mut self, broker: &TestBroker, interval: Duration) {
        eventually("the topic is folded", || {
            for _ in 0..10 {
                let began = Instant::now();
                self.send(1);
                thread::sleep(interval.saturating_sub(began.elapsed()));
            }
            (metric(broker, "ringlog_folded_partitions") > 0.0).then_some(())
        });
    }

    /// Sends as fast as it can for two seconds, and returns the requests a second.
    fn full_rate(&mut self) -> f64 {
        let (began, first) = (Instant::now(), self.next_offset);
        while began.elapsed() < Duration::from_secs(2) {
            self.send(16);
        }
        (self.next_offset - first) as f64 / began.elapsed().as_secs_f64()
    }
}

fn metric(broker: &TestBroker, name: &str) -> f64 {
    page(broker.info().metrics_address.unwrap()).sum(name, &[])
}

#[test]
#[ignore = "the policy measures CPU time, so it needs a quiet host"]
fn a_light_load_is_folded_and_shown_by_top_and_the_profile() {
    let broker = TestBroker::start(&[
        "shards=4",
        "shard.balance.interval.ms=1000",
        "log.flush.before.ack=false",
    ]);
    let mut producer = KeyedProducer::new(&broker, 4);
    producer.send_until_folded(&broker, Duration::from_millis(100));
    producer.send(1);
    let pages = broker.info().metrics_address.unwrap();
    let activity: Value = serde_json::from_str(&get(pages, "/activity")).unwrap();
    let shards = activity["shards"].as_array().unwrap();
    assert!(
        shards
            .iter()
            .any(|it| it["folded_partitions"].as_u64() > Some(0))
    );
    for (line, expected) in [
        ("top --once", "FOLDED"),
        ("profile --seconds 0.1", "of its 4 shards"),
    ] {
        let url = format!("http://{pages}");
        let output = ringlog()
            .args(line.split(' '))
            .args(["--url", &url])
            .output();
        let text = Ran::from(output.unwrap()).done();
        assert!(text.contains(expected), "{text}");
    }
}

#[test]
#[ignore = "compares rates, so it needs a quiet host"]
fn a_tenfold_load_has_the_rate_of_the_wide_layout_within_two_seconds() {
    let broker = TestBroker::start(&["shards=4", "shard.balance.fold.enable=false"]);
    let mut producer = KeyedProducer::new(&broker, 64);
    producer.full_rate();
    let wide = producer.full_rate();
    run_against(
        &broker,
        "config alter --broker default --set shard.balance.fold.enable=true",
    )
    .done();
    producer.send_until_folded(&broker, Duration::from_secs_f64(10.0 / wide));
    let during = producer.full_rate();
    let folded = metric(&broker, "ringlog_folded_partitions");
    let after = producer.full_rate();
    eprintln!("requests/s: {wide:.0} wide, then {during:.0} and {after:.0}; {folded} still folded");
    assert!(folded == 0.0 && after >= 0.8 * wide);
}
