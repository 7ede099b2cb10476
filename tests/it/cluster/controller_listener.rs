//! Kafka's protocol on the controller listener. `tests/compat/cluster_tools` runs Kafka's tools.

use kafka_protocol::messages::{
    ApiVersionsRequest, DescribeClusterRequest, DescribeClusterResponse, MetadataRequest,
};
use ringlog_protocol::Api;

use crate::cluster::admin::describe_quorum;
use crate::cluster_harness::{CLUSTER_ID, Roles, TestCluster, wait_for};
use crate::config::apis::{set, value};
use crate::security::listeners::{authenticate, handshake};
use crate::wire::Wire;

const CLUSTER_AUTHORIZATION_FAILED: i16 = 31;
const SASL_AUTHENTICATION_FAILED: i16 = 58;
const MISMATCHED_ENDPOINT_TYPE: i16 = 114;

fn describe(wire: &mut Wire, endpoint_type: i8) -> DescribeClusterResponse {
    wire.call(
        2,
        &DescribeClusterRequest::default().with_endpoint_type(endpoint_type),
    )
}

#[test]
fn a_controller_serves_administrators_and_lists_a_voter_that_joined_by_itself() {
    let mut cluster = TestCluster::new(&[(1, Roles::Controller)], &[]);
    cluster.format_and_start(&[1]);
    cluster.add_node(2, Roles::Controller);
    let first = cluster.controller_address(1);
    cluster.configure(2, "controller.quorum.voters=");
    cluster.configure(2, &format!("controller.quorum.bootstrap.servers={first}"));
    cluster.configure(2, "controller.quorum.auto.join.enable=true");
    let output = cluster.try_format(2, &["--cluster-id", CLUSTER_ID, "--no-initial-controllers"]);
    assert!(output.status.success(), "{output:?}");
    cluster.start_nodes(&[2]);

    let wire = &mut Wire::connect(first);
    let described = wait_for("the second voter", || {
        Some(describe(wire, 2)).filter(|it| it.brokers.len() == 2 && it.controller_id.0 > 0)
    });
    for node in described.brokers {
        let expected = cluster.controller_address(node.broker_id.0).to_string();
        assert_eq!(format!("{}:{}", node.host, node.port), expected);
    }
    assert_eq!(describe(wire, 1).error_code, MISMATCHED_ENDPOINT_TYPE);
    set(wire, (8, "1"), "ringlog.quorum", "DEBUG");
    assert_eq!(value(wire, (8, "1"), "ringlog.quorum").0.unwrap(), "DEBUG");

    let listed = wire.call(0, &ApiVersionsRequest::default()).api_keys;
    let is_listed = |api: Api| listed.iter().any(|it| it.api_key == api.code());
    assert!(is_listed(Api::DescribeQuorum) && !is_listed(Api::Metadata));
    let sent = wire.send(12, &MetadataRequest::default());
    assert!(wire.try_receive(sent).is_none());
}

#[test]
fn clients_need_the_credentials_of_the_listener_and_acls() {
    let settings = [
        "listener.security.protocol.map=CONTROLLER:SASL_PLAINTEXT",
        "sasl.enabled.mechanisms=PLAIN",
        "sasl.mechanism.controller.protocol=PLAIN",
        "listener.name.controller.plain.sasl.jaas.config=\
         org.apache.kafka.common.security.plain.PlainLoginModule required username=node \
         password=first user_node=first user_guest=second;",
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users=User:node;User:ANONYMOUS",
    ];
    let mut cluster = TestCluster::new(&[(1, Roles::Controller)], &settings);
    cluster.format_and_start(&[1]);
    let mut anonymous = Wire::connect(cluster.controller_address(1));
    let sent = anonymous.send(2, &DescribeClusterRequest::default());
    assert!(anonymous.try_receive(sent).is_none());

    let log_in = |user, password, expected: i16| {
        let mut wire = Wire::connect(cluster.controller_address(1));
        assert_eq!(handshake(&mut wire, 1, "PLAIN"), 0);
        assert_eq!(authenticate(&mut wire, user, password).error_code, expected);
        wire
    };
    log_in("node", "second", SASL_AUTHENTICATION_FAILED);
    for (user, password, expected) in [
        ("guest", "second", CLUSTER_AUTHORIZATION_FAILED),
        ("node", "first", 0),
    ] {
        let wire = &mut log_in(user, password, 0);
        assert_eq!(describe(wire, 2).error_code, expected);
        assert_eq!(describe_quorum(wire, 2).error_code, expected);
    }
}
