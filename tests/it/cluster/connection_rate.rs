//! `max.connection.creation.rate` on a listener that brokers share with clients.

use std::time::Duration;

use kafka_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use kafka_protocol::messages::{ApiVersionsRequest, IncrementalAlterConfigsRequest};

use crate::cluster_harness::{TestCluster, wait_for};
use crate::monitoring::metrics::page;
use crate::topics::text;
use crate::wire::Wire;

const BROKER: i8 = 4;

#[test]
fn a_brokers_address_passes_the_clients_that_a_dynamic_rate_delays() {
    // With this window, no delayed connection is admitted during the test.
    let cluster = TestCluster::start(2, &["quota.window.size.seconds=3600"]);
    let (address, mut admin) = (cluster.address(1), cluster.connect(1));
    let rate = AlterableConfig::default()
        .with_name(text("listener.name.plaintext.max.connection.creation.rate"))
        .with_value(Some(text("0")));
    let resource = AlterConfigsResource::default()
        .with_resource_type(BROKER)
        .with_resource_name(text("1"))
        .with_configs(vec![rate]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    wait_for("the change", || {
        (admin.call(1, &request).responses[0].error_code == 0).then_some(())
    });
    let connect = |from| {
        let mut wire = Wire::connect_from(from, address);
        let sent = wire.send(0, &ApiVersionsRequest::default());
        (wire, sent)
    };
    let client_ip = std::net::IpAddr::from([127, 0, 0, 2]);
    wait_for("a delayed client", || {
        let _client = connect(client_ip);
        let page = page(cluster.metrics_address(1));
        (page.sum("ringlog_connections_delayed_total", &[]) > 0.0).then_some(())
    });
    let (mut client, _unanswered) = connect(client_ip);
    wait_for("a response to the address of a broker", || {
        let (mut broker, sent) = connect(cluster.address(2).ip());
        broker
            .responds_within(Duration::from_secs(5))
            .then(|| broker.receive(sent))
    });
    assert!(!client.has_response());
}
