//! Coordinator discovery and the group admin calls, against two scripted brokers that are older
//! than KIP-848 and the batched group requests.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::rc::Rc;

use bytes::{Bytes, BytesMut};
use ringlog_io::sim::{MachineId, SimOptions, Simulation};
use ringlog_io::{Accepted, Reactor};
use ringlog_protocol::messages::delete_groups_response::DeletableGroupResult;
use ringlog_protocol::messages::describe_groups_response::DescribedGroup;
use ringlog_protocol::messages::offset_fetch_response::{
    OffsetFetchResponsePartition, OffsetFetchResponseTopic,
};
use ringlog_protocol::messages::*;
use ringlog_protocol::types::{KafkaErrorCode, Release, TopicPartition};
use ringlog_protocol::{Api, Parsed, RequestHeader, StrBytes, api_versions_response};

use crate::client::{Admin, ClientError, GroupError};
use crate::scripted::broker::{client, take_frame};

/// Node N listens on this port plus N.
const FIRST_PORT: i32 = 9092;

#[derive(Default)]
struct Script {
    /// The results of the next lookups: a node, or an error code. After them, node 0.
    lookups: VecDeque<Result<i32, i16>>,
    /// The error codes of the next deletions. `None` closes the connection. After them, success.
    deletions: VecDeque<Option<i16>>,
    events: Vec<String>,
}

impl Script {
    fn respond(&mut self, node: i32, frame: Bytes) -> Option<Bytes> {
        let Ok(Parsed::Request { header, body }) = RequestHeader::parse(frame) else {
            panic!("an unreadable request");
        };
        let response = match header.api_key {
            Api::ApiVersions => header.encode_response(&old_versions(header.api_version)),
            Api::Metadata => header.encode_response(&MetadataResponse::default()),
            Api::FindCoordinator => {
                let request: FindCoordinatorRequest = header.decode_request(body).unwrap();
                self.events.push(format!("find {}", request.key));
                let found = self.lookups.pop_front().unwrap_or(Ok(0));
                let response = FindCoordinatorResponse::default()
                    .with_error_code(found.err().unwrap_or(0))
                    .with_node_id(found.unwrap_or(-1).into())
                    .with_host(StrBytes::from_static_str("127.0.0.1"))
                    .with_port(found.map_or(-1, |node| FIRST_PORT + node));
                header.encode_response(&response)
            }
            Api::DeleteGroups => {
                self.events.push(format!("delete at {node}"));
                let code = self.deletions.pop_front().unwrap_or(Some(0))?;
                let result = DeletableGroupResult::default().with_error_code(code);
                header.encode_response(&DeleteGroupsResponse::default().with_results(vec![result]))
            }
            Api::DescribeGroups => {
                let request: DescribeGroupsRequest = header.decode_request(body).unwrap();
                let is_known = request.groups[0].0.as_str() == "g";
                let state = if is_known { "Empty" } else { "Dead" };
                let group = DescribedGroup::default().with_group_state(state.into());
                header.encode_response(&DescribeGroupsResponse::default().with_groups(vec![group]))
            }
            Api::OffsetFetch => {
                let request: OffsetFetchRequest = header.decode_request(body).unwrap();
                assert_eq!((request.group_id.0.as_str(), request.topics), ("g", None));
                let partition = OffsetFetchResponsePartition::default().with_committed_offset(7);
                let topic = OffsetFetchResponseTopic::default()
                    .with_name(TopicName("t".into()))
                    .with_partitions(vec![partition]);
                header.encode_response(&OffsetFetchResponse::default().with_topics(vec![topic]))
            }
            other => panic!("no script for {other}"),
        };
        Some(response.unwrap())
    }
}

fn old_versions(version: i16) -> ApiVersionsResponse {
    let mut response = api_versions_response(version, 0, Release::CURRENT);
    let apis = &mut response.api_keys;
    apis.retain(|api| api.api_key != Api::ConsumerGroupDescribe.code());
    for api in apis {
        match Api::from_code(api.api_key) {
            Some(Api::FindCoordinator) => api.max_version = 2,
            Some(Api::DescribeGroups | Api::OffsetFetch) => api.max_version = 4,
            _ => {}
        }
    }
    response
}

async fn serve(reactor: Reactor, script: Rc<RefCell<Script>>, node: i32, accepted: Accepted) {
    let (mut reader, mut writer, closer) = reactor.adopt(accepted).unwrap().split().unwrap();
    let mut buffer = BytesMut::new();
    while matches!(reader.read(&mut buffer, 4096).await, Ok(1..)) {
        while let Some(frame) = take_frame(&mut buffer) {
            let Some(response) = script.borrow_mut().respond(node, frame) else {
                return closer.close();
            };
            writer.send(&[response]).await.unwrap();
        }
    }
}

/// Runs `body`, and returns the lookups and deletions that the brokers received.
fn run(script: Script, body: impl AsyncFnOnce(Admin) + 'static) -> Vec<String> {
    let sim = Simulation::new(SimOptions::with_seed(1));
    sim.run(MachineId::FIRST, move |reactor| async move {
        let script = Rc::new(RefCell::new(script));
        for node in 0..2 {
            let address = format!("127.0.0.1:{}", FIRST_PORT + node).parse().unwrap();
            let listener = reactor.listen(address).await.unwrap();
            let (spawner, script) = (reactor.clone(), Rc::clone(&script));
            let accept = async move {
                while let Ok(accepted) = listener.accept().await {
                    let serving = serve(spawner.clone(), Rc::clone(&script), node, accepted);
                    spawner.spawn(serving).detach();
                }
            };
            reactor.spawn(accept).detach();
        }
        body(Admin::new(&client(&reactor).await)).await;
        script.take().events
    })
}

#[test]
fn a_request_follows_the_coordinator_and_waits_while_it_loads() {
    let [loading, unavailable, moved] = [14, 15, 16];
    let script = Script {
        // Nothing listens for node 5.
        lookups: [Err(unavailable), Ok(5), Ok(0), Ok(1), Ok(0), Ok(1)].into(),
        deletions: [Some(moved), Some(loading), None, Some(unavailable)].into(),
        ..Script::default()
    };
    let events = run(script, async |admin| admin.delete_group("g").await.unwrap());
    let expected = "find g, find g, find g, delete at 0, find g, delete at 1, delete at 1, \
                    find g, delete at 0, find g, delete at 1";
    assert_eq!(events.join(", "), expected);
}

#[test]
fn retries_end_with_the_last_error() {
    let code = KafkaErrorCode::COORDINATOR_LOAD_IN_PROGRESS;
    let script = Script {
        deletions: vec![Some(code.code()); 1000].into(),
        ..Script::default()
    };
    let events = run(script, async move |admin| {
        let error = admin.delete_group("g").await.unwrap_err();
        assert_eq!(error.to_string(), format!("group `g`: {code}"));
    });
    // One attempt per second of `default.api.timeout.ms`, once the backoff has grown.
    assert!((50..80).contains(&events.len()), "{}", events.len());
}

#[test]
fn other_errors_are_not_retried() {
    let script = Script {
        lookups: [Err(30)].into(),
        deletions: [Some(68)].into(),
        ..Script::default()
    };
    let events = run(script, async |admin| {
        let denied = admin.delete_group("g").await.unwrap_err();
        assert!(matches!(
            denied,
            GroupError::Client(ClientError::Broker { .. })
        ));
        assert!(denied.to_string().contains("GROUP_AUTHORIZATION_FAILED"));
        let active = admin.delete_group("g").await;
        assert_eq!(active, Err(GroupError::Active("g".to_owned())));
    });
    assert_eq!(events, ["find g", "find g", "delete at 0"]);
}

#[test]
fn groups_and_offsets_are_read_from_older_brokers() {
    run(Script::default(), async |admin| {
        let group = admin.describe_group("g").await.unwrap();
        assert_eq!((&*group.state, &*group.group_type), ("Empty", "classic"));
        let unknown = admin.describe_group("other").await;
        assert_eq!(unknown, Err(GroupError::NotFound("other".to_owned())));
        let offsets = admin.group_offsets("g").await.unwrap();
        assert_eq!(offsets[&TopicPartition::new("t", 0)].offset, 7);
    });
}
