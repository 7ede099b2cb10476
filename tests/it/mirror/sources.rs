//! Sources that differ from a single, current Kafka broker.

use kafka_protocol::messages::{ApiKey, DescribeConfigsRequest};

use super::control::setting;
use super::fixture::{Pair, SETTINGS};
use super::proxy::Proxy;
use crate::records::batch;
use crate::topics::{create, produce, text};

fn describe_with(proxy: &Proxy, values: Vec<(&'static str, &'static str)>) {
    proxy.edit::<DescribeConfigsRequest>(move |response| {
        for entry in response.results.iter_mut().flat_map(|it| &mut it.configs) {
            if let Some((_, value)) = values.iter().find(|it| it.0 == entry.name.as_str()) {
                entry.value = Some(text(value));
            }
        }
    });
}

/// The source's values are those of Redpanda's `make_topic_configs`.
#[test]
fn redpandas_settings_keep_their_meaning() {
    let rows = [
        ("delete.retention.ms", "-1", "9223372036854775807"),
        ("cleanup.policy", "none", ""),
        ("compression.type", "none", "uncompressed"),
        ("retention.ms", "-1", "-1"),
    ];
    let mut pair = Pair::start();
    let proxy = Proxy::before(&mut pair);
    describe_with(&proxy, rows.map(|it| (it.0, it.1)).to_vec());
    let topic = create(&mut pair.source.connect(), "t", 1, &[]);
    produce(&mut pair.source.connect(), &topic, 0, &batch(&["a"]));
    pair.create("t").done();
    pair.wait_for_ends(&[1]);
    for (key, _, expected) in rows {
        assert_eq!(setting(&mut pair.destination.connect(), key), expected);
    }
}

#[test]
fn a_source_that_cannot_be_copied_is_rejected() {
    let mut pair = Pair::start();
    let proxy = Proxy::before(&mut pair);
    create(&mut pair.source.connect(), "t", 1, &[]);
    proxy.limit(ApiKey::Fetch, 11);
    pair.create("t").failed("Fetch only up to version 11");
    describe_with(&proxy, vec![("compression.type", "brotli")]);
    pair.create("t").failed("Topic `t` cannot be copied");
    pair.create("t -c compression.type=producer").done();
    pair.wait_for_state("copying");
}

#[test]
fn a_mirror_outlives_its_bootstrap_address() {
    let mut pair = Pair::start();
    let topic = create(&mut pair.source.connect(), "t", 1, &[]);
    let bootstrap = Proxy::to(pair.source_address);
    pair.mirror(&format!("create m --from {} --topics t", bootstrap.address))
        .done();
    pair.wait_for_state("copying");
    drop(bootstrap);
    pair.destination.restart(&SETTINGS);
    produce(&mut pair.source.connect(), &topic, 0, &batch(&["a"]));
    pair.wait_for_ends(&[1]);
    pair.mirror("promote m --quiet-ms 0").done();
}
