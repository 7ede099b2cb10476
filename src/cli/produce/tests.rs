use ringlog_client::client::Producer;
use ringlog_client::scripted::broker::{TOPIC, client, with_broker};
use ringlog_io::StopSignal;
use ringlog_node_cli::terminal::signals::FirstSignal;

use super::*;

fn layout(key_delimiter: Option<&str>, empty_is_null: bool) -> Layout {
    Layout {
        key_delimiter: key_delimiter.map(|delimiter| delimiter.as_bytes().to_vec()),
        null_marker: empty_is_null.then(Vec::new),
        ..Layout::lines()
    }
}

#[test]
fn input_is_cut_at_delimiters_wherever_it_was_read() {
    let input = b"one\r\ntwo\r\r\n\r\nfour\r";
    for delimiter in ["\n", "\r\n", "o"] {
        let text = String::from_utf8(input.to_vec()).expect("text");
        let expected: Vec<&str> = text.split(delimiter).collect();
        for size in 1..=input.len() {
            let mut splitter = Splitter::new(delimiter.as_bytes().to_vec());
            let mut chunks = Vec::new();
            for chunk in input.chunks(size) {
                splitter.push(chunk);
                while let Some(piece) = splitter.next() {
                    chunks.push(String::from_utf8(piece.to_vec()).expect("text"));
                }
            }
            chunks.push(String::from_utf8(splitter.rest().to_vec()).expect("text"));
            assert_eq!(chunks, expected, "{delimiter:?} in chunks of {size}");
        }
    }
}

#[test]
fn keys_and_nulls_are_kcats() {
    type Parts = (Option<&'static [u8]>, Option<&'static [u8]>);
    let cases: [(&'static [u8], Option<&str>, bool, Parts); 7] = [
        (b"k:v:w", Some(":"), false, (Some(b"k"), Some(b"v:w"))),
        (b"k::v", Some("::"), false, (Some(b"k"), Some(b"v"))),
        (b"value", Some(":"), false, (None, Some(b"value"))),
        (b"k:", Some(":"), false, (Some(b"k"), Some(b""))),
        (b"k:", Some(":"), true, (Some(b"k"), None)),
        (b":v", Some(":"), true, (None, Some(b"v"))),
        (b"", None, true, (None, None)),
    ];
    for (chunk, key_delimiter, empty_is_null, expected) in cases {
        let layout = layout(key_delimiter, empty_is_null);
        let record = layout.record(chunk, &[]);
        assert_eq!(
            (record.key, record.value),
            expected,
            "{chunk:?} {key_delimiter:?}"
        );
    }
}

#[test]
fn an_outage_that_is_shorter_than_the_delivery_timeout_ends_nothing() {
    with_broker(1, 1, |reactor, broker| async move {
        let session = Session {
            reactor: reactor.clone(),
            client: client(&reactor).await,
            stop: StopSignal::new(),
            signal: FirstSignal::default(),
        };
        let deliveries = Rc::new(RefCell::new(Deliveries::default()));
        let count = Rc::clone(&deliveries);
        let mut options = ProducerOptions::default();
        options.batch_size = 100;
        options.buffer_memory = 1000;
        options.on_batch = Some(Rc::new(move |batch| count.borrow_mut().count(batch)));
        let outage = options.delivery_timeout * 3 / 4;
        assert!(outage > session.client.options().api_timeout);
        let producer = Producer::new(&session.client, options).expect("sound options");
        let topic = producer.topic(TOPIC).await.expect("the topic is there");
        broker.state.borrow_mut().is_holding = true;
        let ending = async move {
            reactor.sleep(outage).await;
            broker.release();
        };
        session.reactor.spawn(ending).detach();
        let layout = layout(None, false);
        for _ in 0..100 {
            let sent = send(&session, &topic, &layout, b"a record", &deliveries).await;
            assert!(sent.expect("there is room in time").is_continue());
        }
        producer.flush().await;
        let deliveries = deliveries.borrow();
        assert_eq!(deliveries.delivered_count, 100);
    });
}
