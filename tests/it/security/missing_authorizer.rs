//! A node without an authorizer, whose metadata has ACLs.

use kafka_protocol::messages::{ApiVersionsRequest, MetadataRequest};
use ringlog_broker::server::Resource;

use crate::broker::TestBroker;
use crate::cluster_harness::{Roles, TestCluster, wait_for};
use crate::monitoring::metrics::talk;
use crate::records::batch;
use crate::security::acls::{self, AUTHORIZER};
use crate::topics::{self, ACKS_ALL, Topic, produce_in};
use crate::wire::Wire;

const SUPER_USER: &str = "super.users=User:ANONYMOUS";

fn is_served(wire: &mut Wire) -> bool {
    let sent = wire.send(12, &MetadataRequest::default().with_topics(None));
    wire.try_receive(sent).is_some()
}

#[test]
fn clients_are_rejected_unless_the_key_is_empty_on_purpose() {
    let mut broker = TestBroker::start(&[AUTHORIZER, SUPER_USER]);
    acls::add(&mut broker.connect(), [acls::allow_all(Resource::Cluster)]);
    let readiness = |broker: &TestBroker| {
        let request = b"GET /readyz HTTP/1.1\r\nHost: broker\r\n\r\n";
        talk(broker.info().metrics_address.unwrap(), request).1
    };

    broker.restart(&[SUPER_USER]);
    let wire = &mut broker.connect();
    assert_eq!(wire.call(0, &ApiVersionsRequest::default()).error_code, 0);
    assert!(!is_served(wire));
    assert!(readiness(&broker).contains("authorizer.class.name"));

    broker.restart(&["authorizer.class.name="]);
    topics::works(&mut broker.connect(), "t");
    assert_eq!(readiness(&broker), "ready\n");
}

#[test]
fn a_running_node_rejects_clients_from_the_first_acl_but_votes_and_replicates() {
    let mut cluster = TestCluster::new(&[1, 2, 3].map(|id| (id, Roles::Combined)), &[]);
    for id in [1, 2] {
        cluster.configure(id, AUTHORIZER);
        cluster.configure(id, SUPER_USER);
    }
    cluster.format_and_start(&[1, 2, 3]);
    let led = cluster.create_topic("led", &[&[3, 2]], &[]);
    let followed = cluster.create_topic("followed", &[&[1, 3]], &[("min.insync.replicas", "2")]);
    cluster.wait_for_isr(&led, 0, &[2, 3]);
    let open = &mut cluster.connect(3);
    acls::add(
        &mut cluster.connect(1),
        [acls::allow_all(Resource::Cluster)],
    );
    wait_for("the rejection", || (!is_served(open)).then_some(()));
    assert!(!is_served(&mut cluster.connect(3)));
    cluster.wait_for_log(3, "authorizer.class.name");

    let wait_for_isr_size = |cluster: &TestCluster, topic: &Topic, size: usize| {
        wait_for("the ISR", || {
            let topics = cluster.metadata(1).topics;
            let found = topics.iter().find(|it| it.topic_id == topic.id)?;
            (found.partitions[0].isr_nodes.len() == size).then_some(())
        });
    };
    // Without node 2, a change of the ISR needs the vote of node 3.
    cluster.kill(2);
    wait_for_isr_size(&cluster, &led, 1);
    cluster.start_nodes(&[2]);
    wait_for_isr_size(&cluster, &led, 2);
    wait_for("a replicated write", || {
        let wire = &mut cluster.connect(1);
        let records = batch(&["copied"]);
        let response = produce_in(wire, 13, ACKS_ALL, &followed, 0, &records);
        (response.error_code == 0).then_some(())
    });

    acls::delete_all(&mut cluster.connect(1));
    wait_for("node 3 to serve clients", || {
        is_served(&mut cluster.connect(3)).then_some(())
    });
}
