//! The JSON of the controller's responses, which nodes of every release exchange.

use super::*;

#[track_caller]
fn check(response: ControllerResponse, json: &str) {
    assert_eq!(serde_json::to_string(&response).unwrap(), json);
    let read: ControllerResponse = serde_json::from_str(json).unwrap();
    assert_eq!(read, response);
}

const ERROR: KafkaErrorCode = KafkaErrorCode::POLICY_VIOLATION;

#[test]
fn topic_responses_keep_their_json() {
    let created = CreateTopicResult::error("t", ERROR, "why".to_owned());
    check(
        ControllerResponse::CreateTopics(vec![created]),
        concat!(
            r#"{"CreateTopics":[{"name":"t","topic_id":"AAAAAAAAAAAAAAAAAAAAAA","error":44,"#,
            r#""message":"why","partition_count":-1,"replication_factor":-1,"configs":{}}]}"#,
        ),
    );
    let deleted = DeleteTopicResult {
        name: Some("t".to_owned()),
        topic_id: TopicId::ZERO,
        error: ERROR,
        message: Some("why".to_owned()),
    };
    check(
        ControllerResponse::DeleteTopics(vec![deleted]),
        concat!(
            r#"{"DeleteTopics":[{"name":"t","topic_id":"AAAAAAAAAAAAAAAAAAAAAA","error":44,"#,
            r#""message":"why"}]}"#,
        ),
    );
    let grown = CreatePartitionsResult {
        name: "t".to_owned(),
        error: ERROR,
        message: Some("why".to_owned()),
    };
    check(
        ControllerResponse::CreatePartitions(vec![grown]),
        r#"{"CreatePartitions":[{"name":"t","error":44,"message":"why"}]}"#,
    );
}

#[test]
fn other_responses_keep_their_json() {
    let altered = AlterResult {
        resource_type: 2,
        name: "t".to_owned(),
        error: ERROR,
        message: Some("why".to_owned()),
    };
    check(
        ControllerResponse::AlterConfigs(vec![altered]),
        r#"{"AlterConfigs":[{"resource_type":2,"name":"t","error":44,"message":"why"}]}"#,
    );
    check(
        ControllerResponse::AllocateProducerIds(Ok(ProducerIdBlock { first: 5, count: 9 })),
        r#"{"AllocateProducerIds":{"Ok":{"first":5,"count":9}}}"#,
    );
    check(
        ControllerResponse::AllocateProducerIds(Err(ERROR)),
        r#"{"AllocateProducerIds":{"Err":44}}"#,
    );
    check(
        ControllerResponse::RegisterBroker(Err(ERROR)),
        r#"{"RegisterBroker":{"Err":44}}"#,
    );
}
