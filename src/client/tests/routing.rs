//! Tests topics that several users of one client share, and topics that do not exist.

use std::time::Duration;

use ringlog_protocol::types::KafkaErrorCode;

use super::producer::send;
use crate::client::{Admin, Client, ClientError, ClientOptions, Producer, ProducerOptions};
use crate::scripted::broker::{TOPIC, client, options, with_broker};

#[test]
fn a_call_that_fails_leaves_a_topic_to_its_other_users() {
    with_broker(1, 1, |reactor, broker| async move {
        let client = client(&reactor).await;
        let producer = Producer::new(&client, ProducerOptions::default()).unwrap();
        let topic = producer.topic(TOPIC).await.unwrap();
        let rejection = KafkaErrorCode::TOPIC_AUTHORIZATION_FAILED;
        broker.state.borrow_mut().topic_error = rejection;
        client.refresh().await.unwrap();
        let error = client.topic(TOPIC).await.unwrap_err();
        assert_eq!(error.broker_code(), Some(rejection));
        broker.state.borrow_mut().topic_error = KafkaErrorCode::NONE;
        assert_eq!(client.topic(TOPIC).await.unwrap().partitions.len(), 1);
        let delivery = send(&topic, None, "value").await;
        assert_eq!(delivery.wait().await.unwrap().offset, 0);
    });
}

#[test]
fn a_call_that_gives_up_leaves_a_topic_to_one_that_still_waits() {
    with_broker(2, 1, |reactor, broker| async move {
        broker.state.borrow_mut().topic_error = KafkaErrorCode::LEADER_NOT_AVAILABLE;
        let client = client(&reactor).await;
        let api_timeout = client.options().api_timeout;
        let waiting = |client: Client| async move { client.topic(TOPIC).await };
        let first = reactor.spawn(waiting(client.clone()));
        reactor.sleep(api_timeout / 2).await;
        let second = reactor.spawn(waiting(client));
        let error = first.await.unwrap_err();
        assert_eq!(
            error.broker_code(),
            Some(KafkaErrorCode::LEADER_NOT_AVAILABLE)
        );
        broker.state.borrow_mut().topic_error = KafkaErrorCode::NONE;
        assert_eq!(second.await.unwrap().partitions.len(), 1);
    });
}

#[test]
fn administration_tells_at_once_that_a_topic_does_not_exist() {
    with_broker(3, 1, |reactor, _| async move {
        let options = ClientOptions {
            allow_auto_create_topics: false,
            ..options()
        };
        let client = Client::connect(&reactor, options).await.unwrap();
        let admin = Admin::new(&client);
        let started = reactor.now();
        let errors: [ClientError; 3] = [
            admin.delete_records("x", &[(0, None)]).await.unwrap_err(),
            admin.describe_producers("x", 0).await.unwrap_err(),
            admin.list_offsets("x", &[]).await.unwrap_err(),
        ];
        for error in errors {
            let code = error.broker_code();
            assert_eq!(
                code,
                Some(KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION),
                "{error}"
            );
        }
        assert!(reactor.now() - started < Duration::from_secs(3));
    });
}

#[test]
fn a_cluster_is_lost_when_no_broker_has_answered_for_so_long() {
    with_broker(4, 1, |reactor, broker| async move {
        let client = client(&reactor).await;
        let patience = Duration::from_secs(10);
        let mut lost = Box::pin(client.lost(patience));
        // The broker returns soon after the failure, and the client does not refresh its metadata
        // again.
        broker.state.borrow_mut().is_broken = true;
        client.refresh().await.unwrap_err();
        assert!(reactor.timeout(patience / 2, &mut lost).await.is_none());
        broker.state.borrow_mut().is_broken = false;
        // The future is not polled for this long, as when a reader's output is blocked.
        reactor.sleep(2 * patience).await;
        assert!(reactor.timeout(2 * patience, &mut lost).await.is_none());
        broker.state.borrow_mut().is_broken = true;
        client.refresh().await.unwrap_err();
        let error = reactor.timeout(2 * patience, &mut lost).await;
        let error = error.expect("it is lost").to_string();
        assert!(
            error.starts_with("cannot reach a broker at 127.0.0.1:9092: "),
            "{error}"
        );
        broker.state.borrow_mut().is_broken = false;
        client.found().await;
        assert_eq!(client.topic(TOPIC).await.unwrap().partitions.len(), 1);
    });
}

#[test]
fn a_silent_bootstrap_server_does_not_hold_up_the_next() {
    with_broker(1, 1, |reactor, _broker| async move {
        let silent = "127.0.0.1:9099";
        let _listener = reactor.listen(silent.parse().unwrap()).await.unwrap();
        let mut options = options();
        options.request_timeout = Duration::from_secs(30);
        options.bootstrap_servers.insert(0, silent.to_owned());
        let began = reactor.now();
        Client::connect(&reactor, options).await.unwrap();
        assert_eq!(reactor.now().since(began).as_secs(), 1);
    });
}
