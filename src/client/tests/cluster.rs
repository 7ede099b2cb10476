//! Behaviour of a real Kafka cluster: lagging metadata, restarting brokers and quotas.

use std::time::Duration;

use ringlog_protocol::Api;
use ringlog_protocol::types::KafkaErrorCode;

use super::producer::{send, topic};
use crate::client::{
    Admin, Client, ClientError, ClientOptions, FetchOptions, Fetcher, NewTopic, ProducerOptions,
    StartOffset,
};
use crate::scripted::broker::{Broker, REQUEST_TIMEOUT, TOPIC, client, options, with_broker};
use crate::throttle::{THROTTLE_TIME_MAX, wait_time};

/// Long enough that a request sent during it would time out.
const THROTTLE_TIME: Duration = REQUEST_TIMEOUT.saturating_mul(3);

fn throttle_next_response(broker: &Broker) {
    broker.state.borrow_mut().throttle_time_ms = THROTTLE_TIME.as_millis() as i32;
}

fn new_topics(names: &[&str]) -> Vec<NewTopic> {
    let topics = names.iter().map(|&name| NewTopic {
        name: name.to_owned(),
        ..NewTopic::default()
    });
    topics.collect()
}

#[test]
fn a_created_topic_is_awaited_until_metadata_has_it() {
    with_broker(1, 1, |reactor, broker| async move {
        let options = ClientOptions {
            allow_auto_create_topics: false,
            ..options()
        };
        let client = Client::connect(&reactor, options).await.unwrap();
        broker.state.borrow_mut().topic_error = KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION;
        let mut waiting = Box::pin(client.created_topic(TOPIC));
        assert!(
            reactor
                .timeout(Duration::from_secs(10), &mut waiting)
                .await
                .is_none()
        );
        broker.state.borrow_mut().topic_error = KafkaErrorCode::NONE;
        assert_eq!(waiting.await.unwrap().partitions.len(), 1);
        let error = client.created_topic("missing").await.unwrap_err();
        assert_eq!(
            error.broker_code(),
            Some(KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
        );
    });
}

#[test]
fn a_change_is_retried_after_a_refused_connection() {
    with_broker(2, 1, |reactor, broker| async move {
        broker.state.borrow_mut().closed_port_count = 4;
        let admin = Admin::new(&client(&reactor).await);
        let results = admin.create_topics(&new_topics(&["a"]), false).await;
        assert!(results.unwrap()[0].result.is_ok());
        assert_eq!(broker.state.borrow().creations, [["a"]]);

        broker.state.borrow_mut().closed_port_count = usize::MAX;
        let admin = Admin::new(&client(&reactor).await);
        let error = admin
            .create_topics(&new_topics(&["b"]), false)
            .await
            .unwrap_err();
        assert!(matches!(error, ClientError::Unreachable { .. }), "{error}");
    });
}

#[test]
fn a_change_that_was_sent_is_not_retried_after_a_disconnect() {
    with_broker(3, 1, |reactor, broker| async move {
        let admin = Admin::new(&client(&reactor).await);
        admin
            .create_topics(&new_topics(&["a"]), false)
            .await
            .unwrap();
        broker.state.borrow_mut().is_broken = true;
        let error = admin
            .create_topics(&new_topics(&["b"]), false)
            .await
            .unwrap_err();
        assert!(matches!(error, ClientError::Connection { .. }), "{error}");
    });
}

#[test]
fn topics_rejected_by_the_mutation_quota_are_retried_after_the_throttle_time() {
    with_broker(4, 1, |reactor, broker| async move {
        let admin = Admin::new(&client(&reactor).await);
        throttle_next_response(&broker);
        let results = admin
            .create_topics(&new_topics(&["a", "b"]), false)
            .await
            .unwrap();
        assert!(
            results.iter().all(|topic| topic.result.is_ok()),
            "{results:?}"
        );
        assert_eq!(
            (results[0].name.as_str(), results[1].name.as_str()),
            ("a", "b")
        );
        let state = broker.state.borrow();
        assert_eq!(state.creations, [vec!["a", "b"], vec!["b"]]);
        assert!(state.request_times[1] - state.request_times[0] >= THROTTLE_TIME);
    });
}

#[test]
fn a_throttled_producer_neither_times_out_nor_reconnects() {
    with_broker(5, 1, |reactor, broker| async move {
        let options = ProducerOptions {
            batch_size: 1,
            ..ProducerOptions::default()
        };
        let (producer, topic) = topic(&reactor, options).await;
        send(&topic, None, "first").await.wait().await.unwrap();
        let connection_count = broker.state.borrow().connection_count;
        throttle_next_response(&broker);
        // Some of these are in flight when the throttled response arrives, and some are queued.
        for number in 0..20 {
            send(&topic, None, &number.to_string()).await;
        }
        producer.flush().await;
        assert_eq!(broker.log(0).len(), 21);
        let state = broker.state.borrow();
        assert_eq!(
            (state.connection_count, state.seen.len()),
            (connection_count, 21)
        );
        assert!(state.request_times[2] - state.request_times[1] >= THROTTLE_TIME);
    });
}

#[test]
fn a_throttled_fetcher_waits_but_closes_promptly() {
    with_broker(6, 1, |reactor, broker| async move {
        let fetcher = Fetcher::new(&client(&reactor).await, FetchOptions::default());
        throttle_next_response(&broker);
        fetcher
            .assign(TOPIC, 0, StartOffset::Offset(0))
            .await
            .unwrap();
        reactor.sleep(THROTTLE_TIME / 2).await;
        // The second response is throttled too.
        throttle_next_response(&broker);
        reactor.sleep(THROTTLE_TIME).await;
        let closing = reactor.now();
        fetcher.close().await;
        assert!(reactor.now() - closing < REQUEST_TIMEOUT);
        let state = broker.state.borrow();
        assert_eq!((state.connection_count, state.request_times.len()), (2, 2));
        assert!(state.request_times[1] - state.request_times[0] >= THROTTLE_TIME);
    });
}

#[test]
fn throttle_times_are_bounded_and_ignored_for_old_versions() {
    assert_eq!(wait_time(Api::Produce, 6, 250), Duration::from_millis(250));
    assert_eq!(wait_time(Api::Produce, 5, 250), Duration::ZERO);
    assert_eq!(wait_time(Api::Fetch, 18, -1), Duration::ZERO);
    assert_eq!(wait_time(Api::Fetch, 18, i32::MAX), THROTTLE_TIME_MAX);
}
