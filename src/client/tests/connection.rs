use std::cell::Cell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use ringlog_io::sim::{FaultPlan, MachineId, PACKET_DELAY_MAX, SimOptions, Simulation};
use ringlog_protocol::Api;
use ringlog_protocol::messages::MetadataRequest;

use crate::client::{BrokerAddress, Client, ClientError, ClientOptions, Connection};
use crate::scripted::broker::{ADDRESS, TOPIC, client, options, with_broker};

#[test]
fn an_old_broker_is_asked_again_in_the_version_it_knows() {
    for known in 0..=4 {
        with_broker(1, 1, move |reactor, broker| async move {
            broker.state.borrow_mut().api_versions_max = known;
            let address = BrokerAddress::parse(ADDRESS).unwrap();
            let connection = Connection::open(&reactor, &address, &options()).await;
            let connection = connection.unwrap_or_else(|error| panic!("v{known}: {error}"));
            assert!(connection.version(Api::Produce, i16::MAX).is_ok());
        });
    }
}

#[test]
fn bytes_that_are_no_response_end_the_connection_and_the_next_one_works() {
    let cases: [(&str, &[u8]); 5] = [
        ("another correlation id", &[0, 0, 0, 5, 0x7f, 0, 0, 0, 0]),
        ("a body that is cut off", &[0, 0, 0, 6, 0, 0, 0, 1, 0, 0]),
        (
            "an array of 2^32 - 2",
            &[
                0, 0, 0, 14, 0, 0, 0, 1, 0, 0, 0, 0, 0, 255, 255, 255, 255, 15,
            ],
        ),
        ("a negative size", &[255, 255, 255, 255]),
        ("a size without end", &[127, 255, 255, 255]),
    ];
    for (name, garbage) in cases {
        with_broker(2, 1, move |reactor, broker| async move {
            let client = client(&reactor).await;
            broker.state.borrow_mut().garbage = Some(Bytes::from_static(garbage));
            let error = client.refresh().await.expect_err(name);
            assert!(error.is_retriable(), "{name}: {error}");
            client
                .refresh()
                .await
                .unwrap_or_else(|error| panic!("{name}: {error}"));
            assert_eq!(client.topic(TOPIC).await.unwrap().partitions.len(), 1);
        });
    }
}

#[test]
fn a_silent_broker_is_given_up_and_all_in_flight_with_it() {
    with_broker(3, 1, |reactor, _| async move {
        let silent = reactor
            .listen("127.0.0.1:9999".parse().unwrap())
            .await
            .unwrap();
        let accept = async move {
            let kept = silent.accept().await;
            std::future::pending::<()>().await;
            drop(kept);
        };
        reactor.spawn(accept).detach();
        let address = BrokerAddress::parse("127.0.0.1:9999").unwrap();
        let opened = Connection::open(&reactor, &address, &options()).await;
        let error = opened.map(|_| ()).unwrap_err();
        assert!(
            matches!(error, ClientError::RequestTimeout { .. }),
            "{error}"
        );
        assert_eq!(
            error.to_string(),
            "127.0.0.1:9999 did not respond to ApiVersions within 2000 ms"
        );
    });
}

/// The request would otherwise arrive after its own retry.
#[test]
fn a_request_that_was_given_up_does_not_come_later() {
    let mut given_up = 0;
    for seed in 0..20 {
        let sim = Simulation::new(SimOptions::with_seed(seed));
        sim.set_faults(FaultPlan {
            packet_delay: 1.0,
            ..FaultPlan::none()
        });
        let server = sim.add_machine();
        let address = SocketAddr::new(server.address(), 9092);
        let arrived = Rc::new(Cell::new(0));
        let counting = Rc::clone(&arrived);
        sim.start(server, 1, |reactor| {
            let arrived = Rc::clone(&counting);
            async move {
                let listener = reactor.listen(address).await.unwrap();
                let accepted = listener.accept().await.unwrap();
                let (mut reader, _writer, _) = reactor.adopt(accepted).unwrap().split().unwrap();
                while let Ok(size @ 1..) = reader.read(&mut BytesMut::new(), 1 << 10).await {
                    arrived.set(arrived.get() + size);
                }
            }
        });
        sim.run_for(Duration::from_millis(1));
        sim.run(MachineId::FIRST, move |reactor| async move {
            let address = BrokerAddress::parse(&address.to_string()).unwrap();
            let opened = Connection::open(&reactor, &address, &options()).await;
            assert!(matches!(opened, Err(ClientError::RequestTimeout { .. })));
        });
        let before = arrived.get();
        given_up += i32::from(before == 0);
        sim.run_for(2 * PACKET_DELAY_MAX);
        assert_eq!(arrived.get(), before, "seed {seed}");
    }
    assert!(given_up > 0);
}

#[test]
fn requests_beyond_the_limit_wait_and_all_get_responses() {
    with_broker(4, 1, |reactor, _| async move {
        let address = BrokerAddress::parse(ADDRESS).unwrap();
        let options = ClientOptions {
            in_flight_max: 2,
            ..options()
        };
        let connection = Connection::open(&reactor, &address, &options)
            .await
            .unwrap();
        let calls: Vec<_> = (0..20)
            .map(|_| {
                let connection = connection.clone();
                let call = async move { connection.call(12, &MetadataRequest::default()).await };
                reactor.spawn(call)
            })
            .collect();
        for call in calls {
            assert_eq!(call.await.unwrap().brokers.len(), 1);
        }
    });
}

#[test]
fn nobody_there_is_one_sentence() {
    with_broker(5, 1, |reactor, _| async move {
        let options = ClientOptions {
            connect_timeout: Duration::from_secs(1),
            ..ClientOptions::new("127.0.0.1:1, 127.0.0.1:2")
        };
        let error = Client::connect(&reactor, options)
            .await
            .map(|_| ())
            .unwrap_err();
        assert!(matches!(error, ClientError::Unreachable { .. }), "{error}");
        for wrong in [
            "",
            "9092",
            "host:",
            "host:0",
            "host:1/",
            "a/b:1",
            "host:99999",
        ] {
            let opened = Client::connect(&reactor, ClientOptions::new(wrong)).await;
            let error = opened.map(|_| ()).unwrap_err();
            assert!(matches!(error, ClientError::Invalid(_)), "{wrong}: {error}");
        }
    });
}

#[test]
fn bootstrap_lists_are_accepted_in_kafkas_forms() {
    let list = " a:1 ,PLAINTEXT://b_2:2,,my-listener://[::1]:3 ::1:4\n:5,[fe80::1%eth0]:6,";
    let servers = ClientOptions::new(list).bootstrap_servers;
    let addresses = servers
        .iter()
        .map(|server| BrokerAddress::parse(server).unwrap().to_string());
    let expected = [
        "a:1",
        "b_2:2",
        "[::1]:3",
        "[::1]:4",
        "localhost:5",
        "[fe80::1%eth0]:6",
    ];
    assert_eq!(addresses.collect::<Vec<_>>(), expected);
}

#[test]
fn a_host_without_a_port_has_port_9092() {
    for (text, host) in [
        ("broker", "broker"),
        ("SSL://192.0.2.1", "192.0.2.1"),
        ("[::1]", "::1"),
        ("::1", "::1"),
        ("2001:db8::7", "2001:db8::7"),
    ] {
        let address = BrokerAddress::parse(text).unwrap();
        assert_eq!((address.host.as_str(), address.port), (host, 9092));
    }
}
