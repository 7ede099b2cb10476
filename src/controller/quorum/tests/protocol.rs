//! Malformed input on the controller listener.

use std::net::SocketAddr;

use bytes::{Bytes, BytesMut};
use raft::eraftpb::{Entry, Message, MessageType};
use ringlog_io::sim::{MachineId, Random};

use super::cluster::{Cluster, PORT, SECOND};
use crate::quorum::codec;
use crate::quorum::connection::{PREAMBLE, WHOLE, frame};
use crate::quorum::membership::{Identity, Membership};
use crate::quorum::wire::{Hello, Packet, Request};

/// Sends bytes to node 0. Returns whether it closed the connection before its silence limit, and
/// how many bytes it sent.
fn send(cluster: &Cluster, bytes: Vec<u8>) -> (bool, usize) {
    let address = SocketAddr::new(cluster.members[0].machine.address(), PORT);
    cluster.sim.run(MachineId::FIRST, |reactor| async move {
        let stream = reactor.connect(address, SECOND).await.unwrap();
        let (mut reader, mut writer, _closer) = stream.split().unwrap();
        writer.send(&[bytes.into()]).await.unwrap();
        let (started_at, mut received) = (reactor.now(), BytesMut::new());
        let drain = async { while let Ok(1..) = reader.read(&mut received, 4096).await {} };
        reactor
            .timeout(SECOND * 3, drain)
            .await
            .expect("the connection stays open");
        (reactor.now().since(started_at) < SECOND, received.len())
    })
}

fn handshake(hello: &Hello) -> Vec<u8> {
    [
        &PREAMBLE[..],
        &frame(WHOLE, codec::json(hello).into()).concat(),
    ]
    .concat()
}

#[test]
fn malformed_input_closes_only_its_connection() {
    let cluster = Cluster::started(1, 3);
    let active = cluster.active();
    let api_versions = b"\0\0\0\x0a\0\x12\0\0\0\0\0\x01\xff\xff".to_vec();
    assert_eq!(send(&cluster, api_versions), (true, 0));
    assert_eq!(send(&cluster, Vec::new()), (false, 0));
    assert_eq!(
        send(&cluster, [&PREAMBLE[..], &[0xff; 9]].concat()),
        (true, 0)
    );
    let mut hello = Hello::new(&cluster.members[1].options);
    let foreign = Packet::Request(1, Request::Call, Bytes::new());
    let foreign = foreign.encode(Identity { origin: 5, id: 5 });
    for rest in [
        frame(WHOLE, Bytes::from_static(b"garbage")).concat(),
        frame(WHOLE, foreign).concat(),
        frame(9, Bytes::new()).concat(),
        vec![0, 0, 0, 1, 0, 0, 0, 0, 0, 1],
    ] {
        assert!(send(&cluster, [handshake(&hello), rest].concat()).0);
    }
    // A newer release that still offers version 1 is accepted.
    hello.version_max = 3;
    assert!(!send(&cluster, handshake(&hello)).0);
    hello.version_min = 2;
    assert!(send(&cluster, handshake(&hello)).0);
    cluster.converge();
    assert_eq!(cluster.active(), active);
}

#[test]
fn messages_round_trip_and_mutations_never_panic() {
    let mut append = Message::default();
    append.set_msg_type(MessageType::MsgAppend);
    (append.from, append.to, append.term, append.log_term) = (1, 2, 3, 2);
    (append.index, append.commit) = (8, 7);
    let mut entry = Entry::default();
    entry.set_data(Bytes::from_static(b"entry"));
    (entry.index, entry.term) = (9, 3);
    let mut snapshot = append.clone();
    append.set_entries(vec![entry].into());
    snapshot.set_msg_type(MessageType::MsgSnapshot);
    let membership = Membership::bootstrap(&Cluster::new(1, 3).members[0].options.listed_voters());
    snapshot.set_snapshot(codec::build_snapshot((4, 2), &membership, b"state", 2));
    let mut random = Random::stream(1, "mutations", 0);
    for message in [append, snapshot] {
        let bytes = Packet::Raft(Box::new(message.clone())).encode(Identity::default());
        let decoded = Packet::decode(bytes.clone());
        assert!(matches!(decoded, Some((_, Packet::Raft(decoded))) if *decoded == message));
        assert!((0..bytes.len()).all(|size| Packet::decode(bytes.slice(..size)).is_none()));
        let is_rejected = |_: &u32| {
            let mut mutated = bytes.to_vec();
            mutated[random.below(bytes.len() as u64) as usize] = random.next_u64() as u8;
            Packet::decode(mutated.into()).is_none()
        };
        assert!((0..2000).filter(is_rejected).count() > 200);
    }
}
