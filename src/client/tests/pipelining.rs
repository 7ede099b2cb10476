//! When the producer sends its requests.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use super::producer::{send, topic};
use crate::client::ProducerOptions;
use crate::scripted::broker::with_broker;

#[test]
fn large_requests_follow_each_other_without_a_response() {
    with_broker(1, 4, |reactor, broker| async move {
        let waits = Rc::new(RefCell::new(Vec::new()));
        let reported = Rc::clone(&waits);
        let options = ProducerOptions {
            batch_size: 1 << 20,
            request_size_max: 140_050,
            linger: Duration::from_millis(50),
            on_batch: Some(Rc::new(move |it| {
                reported.borrow_mut().push(it.sent.unwrap() - it.created);
            })),
            ..ProducerOptions::default()
        };
        let (producer, topic) = topic(&reactor, options).await;
        broker.state.borrow_mut().is_holding = true;
        for partition in 0..4 {
            send(&topic, Some(partition), &"x".repeat(140_000)).await;
        }
        reactor.sleep(Duration::from_millis(500)).await;
        broker.release();
        producer.flush().await;
        let waits = waits.take();
        assert!(
            waits.len() == 4 && waits.iter().all(|it| it.as_millis() < 100),
            "{waits:?}"
        );
    });
}
