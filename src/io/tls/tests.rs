//! TLS connections over simulated and real sockets.

use std::io::{ErrorKind, Read, Result, Write};
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_lite::future::{poll_once, zip};
use rcgen::{CertifiedKey, KeyPair};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::PrivateKeyDer;
use rustls::server::WebPkiClientVerifier;
use rustls::version::{TLS12, TLS13};
use rustls::{
    ClientConfig, ClientConnection, RootCertStore, ServerConfig, SupportedProtocolVersion,
};

use crate::sim::{MachineId, SimOptions, Simulation};
use crate::{DetachedConnection, Reactor, ReactorOptions, Reader, Stream, Writer};

struct Configs {
    server: Arc<ServerConfig>,
    client: Arc<ClientConfig>,
}

/// Returns configurations for `localhost`. The client has no certificate.
fn configs(version: &'static SupportedProtocolVersion, requires_certificate: bool) -> Configs {
    let own: CertifiedKey<KeyPair> =
        rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let mut roots = RootCertStore::empty();
    roots.add(own.cert.der().clone()).unwrap();
    let provider = Arc::new(default_provider());
    let server = ServerConfig::builder_with_provider(provider.clone());
    let server = server.with_protocol_versions(&[version]).unwrap();
    let server = if requires_certificate {
        let roots = Arc::new(roots.clone());
        let verifier = WebPkiClientVerifier::builder_with_provider(roots, provider.clone());
        server.with_client_cert_verifier(verifier.build().unwrap())
    } else {
        server.with_no_client_auth()
    };
    let key = PrivateKeyDer::Pkcs8(own.signing_key.serialize_der().into());
    let server = server.with_single_cert(vec![own.cert.der().clone()], key);
    let client = ClientConfig::builder_with_provider(provider);
    let client = client.with_safe_default_protocol_versions().unwrap();
    let client = client.with_root_certificates(roots);
    Configs {
        server: Arc::new(server.unwrap()),
        client: Arc::new(client.with_no_client_auth()),
    }
}

/// Runs `test` in a simulation with small socket buffers, and on a real reactor.
fn on_both<F: Future<Output = ()> + 'static>(test: impl Fn(Reactor) -> F + Clone + Send + 'static) {
    let options = SimOptions {
        socket_buffer_size: 10_000,
        ..SimOptions::with_seed(1)
    };
    Simulation::new(options).run(MachineId::FIRST, test.clone());
    let options = ReactorOptions {
        shard_count: 1,
        ..ReactorOptions::default()
    };
    let mut results = crate::start(options, test).unwrap().join();
    results.remove(0).unwrap();
}

/// Returns the server's and the client's end of a plaintext connection.
async fn pair(reactor: &Reactor) -> (Stream, Stream) {
    let listener = reactor
        .listen("127.0.0.1:0".parse().unwrap())
        .await
        .unwrap();
    let connecting = reactor.connect(listener.local_address(), Duration::from_secs(30));
    let (accepted, connected) = zip(listener.accept(), connecting).await;
    (
        reactor.adopt(accepted.unwrap()).unwrap(),
        connected.unwrap(),
    )
}

async fn handshake(reactor: &Reactor, configs: Configs, host: &str) -> [Result<Stream>; 2] {
    let (server, client) = pair(reactor).await;
    let accepting = server.accept_tls(configs.server);
    zip(accepting, client.connect_tls(configs.client, host))
        .await
        .into()
}

fn halves(stream: Result<Stream>) -> (Reader, Writer) {
    let (reader, writer, _) = stream.unwrap().split().unwrap();
    (reader, writer)
}

fn assert_fails<T>(result: Result<T>, kind: ErrorKind, expected: &str) {
    let error = result.err().expect("it fails");
    assert_eq!(error.kind(), kind, "{error}");
    assert!(error.to_string().contains(expected), "{error}");
}

#[test]
fn buffers_of_any_size_arrive_in_order_in_both_directions() {
    for version in [&TLS12, &TLS13] {
        on_both(move |reactor| async move {
            let ends = handshake(&reactor, configs(version, false), "localhost").await;
            let [mut server, mut client] = ends.map(halves);
            let sizes = [0, 1, 5, 4096, 4097, 0, 16384, 16385, 3000, 700_000, 9];
            let sizes = sizes.into_iter().chain([3000; 50]);
            let mut random = fastrand::Rng::with_seed(1);
            let chunks = sizes.map(|size| (0..size).map(|_| random.u8(..)).collect());
            let chunks: Vec<Bytes> = chunks.collect();
            let echo = async {
                let mut bytes = BytesMut::new();
                while server.0.read(&mut bytes, 1 << 20).await.unwrap() > 0 {
                    server.1.send(&[bytes.split().freeze()]).await.unwrap();
                }
                server.1.finish().unwrap();
            };
            let send = async {
                client.1.send(&chunks).await.unwrap();
                client.1.finish().unwrap();
            };
            let mut received = BytesMut::new();
            let receive = async {
                for size_max in [1, 7, 20_000, 300_000].into_iter().cycle() {
                    // A dropped read loses nothing.
                    let _ = poll_once(client.0.read(&mut received, size_max)).await;
                    match client.0.read(&mut received, size_max).await.unwrap() {
                        0 => break,
                        size => assert!(size <= size_max),
                    }
                }
            };
            zip(echo, zip(send, receive)).await;
            assert!(received == chunks.concat());
            assert!(client.1.sent_bytes().get() > received.len() as u64);
        });
    }
}

#[test]
fn a_dropped_send_ends_the_writer() {
    on_both(|reactor| async move {
        let ends = handshake(&reactor, configs(&TLS13, false), "localhost").await;
        let [_server, (_, mut writer)] = ends.map(halves);
        // The peer reads nothing, so one of these sends has to wait.
        let large = [Bytes::from(vec![0; 2 << 20])];
        for _ in 0..64 {
            if poll_once(writer.send(&large)).await.is_none() {
                break;
            }
        }
        assert_fails(writer.send(&large).await, ErrorKind::BrokenPipe, "earlier");
    });
}

#[test]
fn both_sides_learn_why_a_handshake_failed() {
    on_both(|reactor| async move {
        let invalid = ErrorKind::InvalidData;
        let [server, client] = handshake(&reactor, configs(&TLS13, false), "other").await;
        assert_fails(client, invalid, "does not match the host name");
        assert_fails(server, invalid, "rejected this side's certificate");

        let foreign = Configs {
            client: configs(&TLS13, false).client,
            ..configs(&TLS13, false)
        };
        let [server, client] = handshake(&reactor, foreign, "localhost").await;
        assert_fails(client, invalid, "not signed by a trusted CA");
        assert_fails(server, invalid, "this side's certificate");

        let [server, client] = handshake(&reactor, configs(&TLS13, true), "localhost").await;
        assert_fails(server, invalid, "presented no certificate");
        let read = halves(client).0.read(&mut BytesMut::new(), 1).await;
        assert_fails(read, invalid, "requires a client certificate");
    });
}

#[test]
fn a_peer_without_tls_is_recognised() {
    on_both(|reactor| async move {
        let configs = configs(&TLS13, false);
        let (server, client) = pair(&reactor).await;
        let (mut reader, mut writer) = halves(Ok(client));
        writer.send(&[Bytes::from_static(&[0; 4])]).await.unwrap();
        let accepted = server.accept_tls(Arc::clone(&configs.server)).await;
        assert_fails(accepted, ErrorKind::InvalidData, "sent plaintext");
        assert_eq!(reader.read(&mut BytesMut::new(), 1).await.unwrap_or(0), 0);

        let server = pair(&reactor).await.0;
        let accepted = server.accept_tls(configs.server).await;
        assert_fails(accepted, ErrorKind::UnexpectedEof, "before the TLS");
        let client = pair(&reactor).await.1;
        let connected = client.connect_tls(configs.client, "localhost").await;
        assert_fails(connected, ErrorKind::UnexpectedEof, "SSL or SASL_SSL");
    });
}

#[test]
fn a_handshake_in_tiny_records_is_limited() {
    on_both(|reactor| async move {
        let (server, client) = pair(&reactor).await;
        let (_reader, mut writer) = halves(Ok(client));
        // A ClientHello of 60,000 bytes, two bytes per record.
        let hello = [&[1, 0, 0xea, 0x60][..], &[0; 59_996]].concat();
        let records = hello.chunks(2).map(|it| [&[22, 3, 1, 0, 2], it].concat());
        let records: Vec<Bytes> = records.map(Bytes::from).collect();
        let accepting = server.accept_tls(configs(&TLS13, false).server);
        let sending = async {
            let _ = writer.send(&records).await;
            std::future::pending().await
        };
        let accepted = futures_lite::future::or(accepting, sending).await;
        assert_fails(accepted, ErrorKind::InvalidData, "too large");
    });
}

/// A client that the test drives record by record.
struct RawClient {
    tls: ClientConnection,
    reader: Reader,
    writer: Writer,
}

impl RawClient {
    /// Returns the server's halves and the client after their handshake.
    async fn connect(reactor: &Reactor) -> ((Reader, Writer), RawClient) {
        let (configs, (server, client)) = (configs(&TLS13, false), pair(reactor).await);
        let (reader, writer) = halves(Ok(client));
        let tls = ClientConnection::new(configs.client, "localhost".try_into().unwrap()).unwrap();
        let mut client = RawClient {
            tls,
            reader,
            writer,
        };
        let connecting = async {
            client.flush().await;
            while client.tls.is_handshaking() {
                client.receive().await;
            }
            client.flush().await;
        };
        let (server, ()) = zip(server.accept_tls(configs.server), connecting).await;
        (halves(server), client)
    }

    fn records(&mut self) -> Vec<u8> {
        let mut records = Vec::new();
        while self.tls.wants_write() {
            self.tls.write_tls(&mut records).unwrap();
        }
        records
    }

    async fn flush(&mut self) {
        let records = self.records();
        self.writer.send(&[records.into()]).await.unwrap();
    }

    async fn receive(&mut self) {
        let mut bytes = BytesMut::new();
        assert!(self.reader.read(&mut bytes, 1024).await.unwrap() > 0);
        self.tls.read_tls(&mut &bytes[..]).unwrap();
        self.tls.process_new_packets().unwrap();
    }
}

#[test]
fn the_writer_works_during_a_partial_record_and_after_a_key_update() {
    on_both(|reactor| async move {
        let ((mut reader, mut writer), mut client) = RawClient::connect(&reactor).await;
        client.tls.refresh_traffic_keys().unwrap();
        client.tls.writer().write_all(b"one").unwrap();
        client.tls.writer().write_all(b"two").unwrap();
        let mut records = Bytes::from(client.records());
        let last = records.split_off(records.len() - 3);
        client.writer.send(&[records]).await.unwrap();
        let mut received = BytesMut::new();
        assert_eq!(reader.read(&mut received, 100).await.unwrap(), 3);
        let respond = async {
            writer.send(&[Bytes::from_static(b"ack")]).await.unwrap();
            client.writer.send(&[last]).await.unwrap();
        };
        zip(reader.read(&mut received, 100), respond)
            .await
            .0
            .unwrap();
        assert_eq!(&received[..], b"onetwo");
        let mut response = [0; 3];
        while client.tls.reader().read(&mut response).is_err() {
            client.receive().await;
        }
        assert_eq!(&response, b"ack");
    });
}

#[test]
fn a_corrupt_record_fails_after_the_valid_ones() {
    on_both(|reactor| async move {
        let ((mut reader, _writer), mut client) = RawClient::connect(&reactor).await;
        client.tls.writer().write_all(b"one").unwrap();
        client.tls.writer().write_all(b"two").unwrap();
        let mut records = client.records();
        *records.last_mut().unwrap() ^= 1;
        client.writer.send(&[records.into()]).await.unwrap();
        let mut received = BytesMut::new();
        assert_eq!(reader.read(&mut received, 100).await.unwrap(), 3);
        for _ in 0..2 {
            let read = reader.read(&mut received, 100).await;
            assert_fails(read, ErrorKind::InvalidData, "cannot decrypt");
        }
        assert_eq!(&received[..], b"one");
    });
}

#[test]
fn a_detached_connection_keeps_its_session_and_its_unread_bytes() {
    on_both(|reactor| async move {
        let [server, client] = handshake(&reactor, configs(&TLS13, false), "localhost").await;
        let (server, mut client) = (server.unwrap(), halves(client));
        let (peer, mut server) = (server.peer_address(), server.split().unwrap());
        let (mut received, mut echoed) = (BytesMut::new(), BytesMut::new());
        assert!(poll_once(server.0.read(&mut received, 1)).await.is_none());
        client.1.send(&[Bytes::from("abc")]).await.unwrap();
        for _ in 0..3 {
            let detached = DetachedConnection::detach(server, peer)
                .break_value()
                .unwrap();
            server = detached.attach(&reactor).unwrap();
            assert_eq!(server.0.read(&mut received, 1).await.unwrap(), 1);
            server.1.send(&[received.split().freeze()]).await.unwrap();
        }
        server.2.close();
        while client.0.read(&mut echoed, 9).await.unwrap() > 0 {}
        assert_eq!(&echoed[..], b"abc");
    });
}
