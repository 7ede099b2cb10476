//! `max.connection.creation.rate`, in virtual time.

use std::time::Duration;

use kafka_protocol::messages::ApiVersionsRequest;
use ringlog_io::Reactor;

use crate::frames::{Frames, scrape, simulate};

/// Returns the seconds that it takes to connect `count` clients, one after the other.
async fn connect(reactor: &Reactor, count: usize) -> f64 {
    let began = reactor.now();
    for _ in 0..count {
        let mut frames = Frames::connect(reactor).await;
        frames.call(0, &ApiVersionsRequest::default()).await;
    }
    reactor.now().since(began).as_secs_f64()
}

#[test]
fn the_lower_rate_of_broker_and_listener_holds_after_a_burst() {
    for (of_broker, of_listener, seconds) in [(2, 50, 10.0), (50, 2, 10.0), (0, 50, 40.0)] {
        let of_broker = format!("max.connection.creation.rate={of_broker}");
        let own = format!("listener.name.plaintext.max.connection.creation.rate={of_listener}");
        simulate(1, &[&of_broker, &own], move |reactor, _| async move {
            let taken = connect(&reactor, 41).await;
            assert!((seconds - 0.5..seconds + 0.5).contains(&taken), "{taken}");
            let page = scrape(&reactor).await;
            assert!(page.sum("ringlog_connections_delayed_total", &[]) >= 19.0);
        });
    }
}

#[test]
fn a_full_queue_closes_its_oldest_and_does_not_delay_a_later_client() {
    // A closed connection that still counted would make the later client wait.
    let settings = ["max.connection.creation.rate=1", "max.connections=1060"];
    simulate(2, &settings, |reactor, _| async move {
        let mut crowd = Vec::new();
        for _ in 0..1100 {
            crowd.push(Frames::connect(&reactor).await);
        }
        reactor.sleep(Duration::from_secs(6)).await;
        let rejected = scrape(&reactor)
            .await
            .sum("ringlog_connections_refused_total", &[]);
        assert!((55.0..=65.0).contains(&rejected), "{rejected}");
        assert_eq!(crowd[40].receive_frame().await, None);
        assert!(connect(&reactor, 1).await < 1.5);
    });
}
