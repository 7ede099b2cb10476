//! SASL authentication and re-authentication of the client, in simulated time.

use std::time::Duration;

use ringlog_io::Reactor;
use ringlog_protocol::messages::MetadataRequest;

use crate::client::{
    BrokerAddress, Client, ClientError, ClientSecurity, Connection, Delivery, FetchOptions,
    Fetcher, Producer, ProducerOptions, ProducerRecord, StartOffset, TopicProducer,
};
use crate::scripted::broker::{ADDRESS, Broker, TOPIC, options, with_broker};
use crate::scripted::sasl::Listener;

const LIFETIME: Duration = Duration::from_secs(2);

fn security(mechanism: &str, password: &str) -> ClientSecurity {
    let pairs = [
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", mechanism),
        ("sasl.username", "alice"),
        ("sasl.password", password),
    ];
    ClientSecurity::from_pairs(pairs).unwrap()
}

async fn connect(reactor: &Reactor, broker: &Broker, lifetime: Duration) -> Client {
    broker.state.borrow_mut().sasl = Some(Listener::new("secret", lifetime));
    let connected = Client::with_security(reactor, options(), security("SCRAM-SHA-256", "secret"));
    connected.await.unwrap()
}

fn renewal_count(broker: &Broker) -> usize {
    broker.state.borrow().sasl.as_ref().unwrap().renewal_count
}

async fn send(topic: &TopicProducer, value: &str) -> Delivery {
    let record = ProducerRecord {
        value: Some(value.as_bytes()),
        ..ProducerRecord::default()
    };
    topic.send(&record).await.unwrap()
}

fn assert_rejected(error: &ClientError) {
    assert!(
        error.is_authentication_failure() && !error.is_retriable(),
        "{error}"
    );
    assert!(
        error
            .to_string()
            .contains("SASL_AUTHENTICATION_FAILED (58)"),
        "{error}"
    );
}

#[test]
fn a_saturated_connection_outlives_its_sessions() {
    for seed in 0..3 {
        with_broker(seed, 1, |reactor, broker| async move {
            let client = connect(&reactor, &broker, LIFETIME).await;
            let connection = client.any_connection().await.unwrap();
            // More callers than slots, in bursts, so that requests wait during each exchange.
            let caller = |_| {
                let (connection, timer) = (connection.clone(), reactor.clone());
                reactor.spawn(async move {
                    for _ in 0..40 {
                        connection
                            .call(12, &MetadataRequest::default())
                            .await
                            .unwrap();
                        timer.sleep(Duration::from_millis(200)).await;
                    }
                })
            };
            let callers: Vec<_> = (0..8).map(caller).collect();
            for caller in callers {
                caller.await;
            }
            assert!((3..=5).contains(&renewal_count(&broker)));
            assert_eq!(broker.state.borrow().connection_count, 1);
        });
    }
}

#[test]
fn re_authentication_waits_behind_written_requests_and_keeps_the_order() {
    with_broker(1, 1, |reactor, broker| async move {
        let client = connect(&reactor, &broker, LIFETIME).await;
        let producer = Producer::new(&client, ProducerOptions::default()).unwrap();
        let topic = producer.topic(TOPIC).await.unwrap();
        send(&topic, "a").await.wait().await.unwrap();
        let connection_count = broker.state.borrow().connection_count;
        reactor.sleep(LIFETIME * 3 / 4).await;
        broker.state.borrow_mut().is_holding = true;
        let mut deliveries = Vec::new();
        for value in ["b", "c", "d"] {
            deliveries.push(send(&topic, value).await);
            reactor.sleep(LIFETIME / 4).await;
        }
        assert_eq!(renewal_count(&broker), 0);
        broker.release();
        for delivery in deliveries {
            delivery.wait().await.unwrap();
        }
        assert_eq!(broker.log(0), ["a", "b", "c", "d"]);
        assert_eq!(renewal_count(&broker), 1);
        assert_eq!(broker.state.borrow().connection_count, connection_count);
    });
}

#[test]
fn an_idle_connection_re_authenticates_before_its_next_request() {
    for (lifetime, expected) in [
        (LIFETIME, 1),
        (Duration::from_millis(i64::MAX as u64 >> 22), 0),
    ] {
        with_broker(2, 1, move |reactor, broker| async move {
            let client = connect(&reactor, &broker, lifetime).await;
            reactor.sleep(10 * LIFETIME).await;
            assert_eq!(renewal_count(&broker), 0);
            client.refresh().await.unwrap();
            assert_eq!(renewal_count(&broker), expected);
        });
    }
}

#[test]
fn wrong_credentials_fail_after_one_attempt() {
    with_broker(3, 1, |reactor, broker| async move {
        broker.state.borrow_mut().sasl = Some(Listener::new("secret", LIFETIME));
        let wrong = security("SCRAM-SHA-256", "guess");
        let connected = Client::with_security(&reactor, options(), wrong).await;
        assert_rejected(&connected.err().unwrap());
        assert_eq!(broker.state.borrow().connection_count, 1);
        let (address, plain) = (
            BrokerAddress::parse(ADDRESS).unwrap(),
            security("PLAIN", "secret"),
        );
        let error = Connection::open_with(&reactor, &address, &options(), &plain).await;
        let error = error.err().unwrap().to_string();
        assert!(
            error.ends_with("set sasl.mechanism to one of: SCRAM-SHA-256"),
            "{error}"
        );
    });
}

#[test]
fn a_revoked_credential_fails_producers_and_fetchers_without_a_timeout() {
    with_broker(4, 1, |reactor, broker| async move {
        let client = connect(&reactor, &broker, LIFETIME).await;
        let producer = Producer::new(&client, ProducerOptions::default()).unwrap();
        let topic = producer.topic(TOPIC).await.unwrap();
        send(&topic, "a").await.wait().await.unwrap();
        let credential = broker
            .state
            .borrow_mut()
            .sasl
            .as_mut()
            .unwrap()
            .credential
            .take();
        reactor.sleep(LIFETIME).await;
        let revoked_at = reactor.now();
        assert_rejected(&send(&topic, "b").await.wait().await.unwrap_err());
        let fetcher = Fetcher::new(&client, FetchOptions::default());
        fetcher
            .assign(TOPIC, 0, StartOffset::Offset(0))
            .await
            .unwrap();
        assert_rejected(&fetcher.next().await.unwrap_err());
        assert_rejected(&client.lost(Duration::from_secs(60)).await);
        assert!(reactor.now() - revoked_at < Duration::from_secs(1));
        broker.state.borrow_mut().sasl.as_mut().unwrap().credential = credential;
        send(&topic, "c").await.wait().await.unwrap();
        assert_eq!(broker.log(0), ["a", "c"]);
    });
}

#[test]
fn a_rejected_re_authentication_is_not_reported_as_a_disconnection() {
    for seed in 0..40 {
        with_broker(seed, 1, |reactor, broker| async move {
            let client = connect(&reactor, &broker, LIFETIME).await;
            let node = *client.view().brokers.keys().next().unwrap();
            let connection = client.open(node).await.unwrap();
            broker.state.borrow_mut().sasl.as_mut().unwrap().credential = None;
            reactor.sleep(LIFETIME).await;
            let response = connection.call(12, &MetadataRequest::default()).await;
            assert_rejected(&response.unwrap_err());
        });
    }
}
