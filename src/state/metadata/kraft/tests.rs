use ringlog_config::security::scram::ScramMechanism;
use ringlog_protocol::batch::{
    BatchBuilder, BatchOptions, ControlRecord, LeaderChange, control_batch,
};
use ringlog_protocol::types::{DirectoryId, TopicId};

use super::record::{Partition, PartitionChange, Record};
use super::*;
use crate::metadata::{ConfigResource, MetadataDelta, MetadataImage, MetadataRecord};

/// Written by Kafka 4.1.1: see tests/data/README.md.
const LOG: &[u8] = include_bytes!(
    "../../../../tests/data/kafka-4.1.1/__cluster_metadata-0/00000000000000000000.log"
);
const SNAPSHOT: &[u8] = include_bytes!(concat!(
    "../../../../tests/data/kafka-4.1.1/__cluster_metadata-0/",
    "00000000000000000000-0000000000.checkpoint"
));

const NODE: i32 = 1;
const DIRECTORY: DirectoryId = DirectoryId([9; 16]);
const TOPIC: TopicId = TopicId([7; 16]);

/// A message being built: the frame, then fields as Kafka writes them.
struct Message(Vec<u8>);

impl Message {
    fn new(kind: u8, version: u8) -> Message {
        Message(vec![1, kind, version])
    }

    fn raw(mut self, bytes: &[u8]) -> Message {
        self.0.extend_from_slice(bytes);
        self
    }

    fn i32(self, value: i32) -> Message {
        self.raw(&value.to_be_bytes())
    }

    fn i64(self, value: i64) -> Message {
        self.raw(&value.to_be_bytes())
    }

    fn string(self, text: &str) -> Message {
        self.raw(&[text.len() as u8 + 1]).raw(text.as_bytes())
    }

    fn list(self, values: &[i32]) -> Message {
        let counted = self.raw(&[values.len() as u8 + 1]);
        values
            .iter()
            .fold(counted, |message, &value| message.i32(value))
    }

    /// No tagged fields.
    fn end(self) -> Vec<u8> {
        self.raw(&[0]).0
    }
}

fn topic(name: &str) -> Vec<u8> {
    Message::new(2, 0).string(name).raw(&TOPIC.0).end()
}

fn partition(index: i32, replicas: &[i32], adding: &[i32]) -> Vec<u8> {
    let message = Message::new(3, 1).i32(index).raw(&TOPIC.0);
    let message = message.list(replicas).list(replicas).list(&[]).list(adding);
    let message = message.i32(NODE).i32(4).i32(6);
    message.raw(&[2]).raw(&DIRECTORY.0).end()
}

fn config(resource_type: i8, resource: &str, key: &str, value: &str) -> Vec<u8> {
    let message = Message::new(4, 0).raw(&[resource_type as u8]);
    message.string(resource).string(key).string(value).end()
}

fn register(node_id: i32) -> Vec<u8> {
    Message::new(0, 3).i32(node_id).end()
}

fn acl(is_removed: bool) -> Vec<u8> {
    if is_removed {
        return Message::new(19, 0).raw(&[3; 16]).end();
    }
    let message = Message::new(18, 0)
        .raw(&[3; 16])
        .raw(&[2])
        .string("orders")
        .raw(&[3]);
    message.string("User:a").string("*").raw(&[3, 3]).end()
}

fn quota(is_removed: u8) -> Vec<u8> {
    quota_of("user", "producer_byte_rate", is_removed)
}

fn quota_of(entity_type: &str, key: &str, is_removed: u8) -> Vec<u8> {
    let message = Message::new(14, 0)
        .raw(&[2])
        .string(entity_type)
        .string("a")
        .raw(&[0]);
    message
        .string(key)
        .raw(&1024f64.to_be_bytes())
        .raw(&[is_removed])
        .end()
}

fn scram(kind: u8) -> Vec<u8> {
    let message = Message::new(kind, 0).string("a").raw(&[1]);
    match kind {
        11 => message
            .string("salt")
            .string("stored")
            .string("server")
            .i32(4096)
            .end(),
        _ => message.end(),
    }
}

fn token(is_removed: bool) -> Vec<u8> {
    if is_removed {
        return Message::new(26, 0).string("id").end();
    }
    let message = Message::new(10, 0)
        .string("User:a")
        .string("User:a")
        .raw(&[2])
        .string("b");
    message.i64(1).i64(2).i64(3).string("id").end()
}

/// A change of partition 0, with tagged fields.
fn change(fields: &[(u8, Vec<u8>)]) -> Vec<u8> {
    let message = Message::new(5, 2)
        .i32(0)
        .raw(&TOPIC.0)
        .raw(&[fields.len() as u8]);
    let add = |message: Message, (tag, bytes): &(u8, Vec<u8>)| {
        message.raw(&[*tag, bytes.len() as u8]).raw(bytes)
    };
    fields.iter().fold(message, add).0
}

fn new_leader(leader: i32) -> Vec<u8> {
    change(&[(1, leader.to_be_bytes().to_vec())])
}

/// A batch of these records of Kafka's.
fn batch(base_offset: i64, records: &[Vec<u8>]) -> Vec<u8> {
    let options = BatchOptions {
        base_offset,
        ..BatchOptions::default()
    };
    let mut builder = BatchBuilder::new(options, 0);
    for record in records {
        builder.append(1, None, Some(record), &[]);
    }
    builder.close().to_vec()
}

fn leader_change(voters: &[i32]) -> Vec<u8> {
    leader_change_at(0, voters)
}

fn leader_change_at(base_offset: i64, voters: &[i32]) -> Vec<u8> {
    let options = BatchOptions {
        base_offset,
        ..BatchOptions::default()
    };
    let change = ControlRecord::LeaderChange(LeaderChange {
        leader_id: NODE,
        voters: voters.to_vec(),
        granting_voters: voters.to_vec(),
    });
    control_batch(&change, 1, options).to_vec()
}

fn image_of(voters: &[i32], records: &[Vec<u8>]) -> KraftImage {
    let mut image = KraftImage::default();
    let log = [leader_change(voters), batch(1, records)].concat();
    assert_eq!(image.replay_log(&log), Ok(log.len()));
    image
}

fn translated(records: &[Vec<u8>]) -> Result<MetadataImage, String> {
    let mut all = vec![register(NODE), topic("orders"), partition(0, &[NODE], &[])];
    all.extend_from_slice(records);
    translate(&image_of(&[NODE], &all), NODE, DIRECTORY).map_err(|error| error.0)
}

fn refused(records: &[Vec<u8>]) -> String {
    translated(records).expect_err("it is refused")
}

#[test]
fn kafkas_own_metadata_is_read() {
    let mut kraft = KraftImage::default();
    assert_eq!(kraft.replay_snapshot(SNAPSHOT), Ok(SNAPSHOT.len()));
    kraft.end_snapshot(0);
    assert_eq!(kraft.replay_log(LOG), Ok(LOG.len()));
    let image = translate(&kraft, NODE, DIRECTORY).unwrap();
    let topics: Vec<_> = image
        .topics()
        .map(|t| (&*t.name, t.partitions.len()))
        .collect();
    let expected = [
        ("__consumer_offsets", 1),
        ("compacted", 1),
        ("cut", 1),
        ("plain", 2),
    ];
    assert_eq!(topics, expected, "gone is gone");
    let plain = image.config(&ConfigResource::topic("plain")).unwrap();
    assert_eq!(plain["max.message.bytes"], "5000");
    assert_eq!(plain.len(), 4);
    assert_eq!(image.next_producer_id(), 1000);
    let partition = &image.topic_by_name("plain").unwrap().partitions[1];
    assert_eq!((partition.leader, &partition.replicas), (NODE, &vec![NODE]));
    assert_eq!(partition.directories, [DIRECTORY]);
    // Kafka removed the leader at shutdown, which started a new epoch.
    assert_eq!((partition.leader_epoch, partition.partition_epoch), (1, 1));
}

#[test]
fn what_a_snapshot_has_is_not_replayed_again() {
    let mut kraft = KraftImage::default();
    let records = [topic("orders"), partition(0, &[NODE], &[]), new_leader(-1)];
    kraft.replay_snapshot(&batch(0, &records)).unwrap();
    kraft.end_snapshot(10);
    // The snapshot ends inside the first batch.
    let log = [
        batch(8, &[topic("x"), topic("x"), new_leader(NODE)]),
        batch(11, &[new_leader(-1)]),
    ];
    kraft.replay_log(&log.concat()).unwrap();
    let state = &kraft.topics[&TOPIC].partitions[&0];
    assert_eq!(kraft.topics[&TOPIC].name, "orders");
    assert_eq!(
        (state.leader, state.leader_epoch, state.partition_epoch),
        (-1, 7, 9)
    );
    assert_eq!(
        kraft.replay_log(&batch(14, &[topic("x")])),
        Err(KraftError::Missing(12))
    );
}

/// Kafka writes a snapshot every hour and has elected its leader when it started.
#[test]
fn who_votes_is_known_behind_a_snapshot() {
    let records = [register(NODE), topic("orders"), partition(0, &[NODE], &[])];
    let after = |snapshot: &[Vec<u8>], log: &[Vec<u8>]| {
        let mut kraft = KraftImage::default();
        kraft.replay_snapshot(&snapshot.concat()).unwrap();
        kraft.end_snapshot(10);
        kraft.replay_log(&log.concat()).unwrap();
        kraft
    };
    let is_translated = |kraft: &KraftImage| translate(kraft, NODE, DIRECTORY).is_ok();
    let data = batch(0, &records);
    // Static voters: the snapshot does not have them. The latest configuration applies.
    let log = [
        leader_change_at(3, &[NODE, 2]),
        leader_change_at(5, &[NODE]),
    ];
    assert!(is_translated(&after(std::slice::from_ref(&data), &log)));
    // Others (kraft.version 1) are in the snapshot, as they are at its end.
    let snapshot = [SNAPSHOT.to_vec(), batch(1000, &records)];
    let log = [leader_change_at(3, &[NODE, 2])];
    assert!(is_translated(&after(&snapshot, &log)));
    let log = [leader_change_at(10, &[NODE, 2])];
    assert!(!is_translated(&after(&snapshot, &log)));
    // The segment with the election is gone: static voters are in quorum-state then.
    let quorum_state = |voters: &str| {
        let mut kraft = after(std::slice::from_ref(&data), &[]);
        assert!(!is_translated(&kraft));
        let text = format!(r#"{{"clusterId":"","leaderId":1,"leaderEpoch":2,{voters}}}"#);
        kraft.replay_quorum_state(&text).map(|()| kraft)
    };
    let one = quorum_state(r#""currentVoters":[{"voterId":1}],"data_version":0"#);
    assert!(is_translated(&one.unwrap()));
    for voters in [
        r#""currentVoters":[{"voterId":1},{"voterId":2}],"data_version":0"#,
        r#""currentVoters":null,"data_version":0"#,
        r#""data_version":1"#,
    ] {
        assert!(!is_translated(&quorum_state(voters).unwrap()), "{voters}");
    }
    assert!(quorum_state(r#""currentVoters":5"#).is_err());
    let mut kraft = after(std::slice::from_ref(&data), &[leader_change_at(10, &[2])]);
    let older = r#"{"currentVoters":[{"voterId":1}],"data_version":0}"#;
    kraft.replay_quorum_state(older).unwrap();
    assert!(!is_translated(&kraft), "the log is newer");
}

#[test]
fn partitions_change() {
    let fields = [
        (0, vec![2, 0, 0, 0, 5]),
        (2, vec![3, 0, 0, 0, 5, 0, 0, 0, 6]),
        (3, vec![1]),
        (4, vec![2, 0, 0, 0, 6]),
        (8, vec![1]),
    ];
    let record = Record::decode(&change(&fields)).unwrap();
    let expected = PartitionChange {
        leader: None,
        replicas: Some(vec![5, 6]),
        removing_replicas: Some(vec![]),
        adding_replicas: Some(vec![6]),
    };
    let Record::PartitionChange { change, .. } = &record else {
        panic!("{record:?}")
    };
    assert_eq!(*change, expected);
    let mut kraft = image_of(&[NODE], &[topic("orders"), partition(0, &[NODE], &[])]);
    kraft.apply(record).unwrap();
    let changed = Partition {
        replicas: vec![5, 6],
        removing_replicas: vec![],
        adding_replicas: vec![6],
        leader: NODE,
        leader_epoch: 4,
        partition_epoch: 7,
    };
    assert_eq!(kraft.topics[&TOPIC].partitions[&0], changed);
}

#[test]
fn a_transaction_counts_when_it_has_ended() {
    let (begin, end, abort) = (
        change_of_transaction(23),
        change_of_transaction(24),
        change_of_transaction(25),
    );
    let retention = |ms: &str| config(2, "orders", "retention.ms", ms);
    let set = |records: &[Vec<u8>]| {
        let image = translated(records).unwrap();
        let values = image.config(&ConfigResource::topic("orders")).cloned();
        values.map(|values| values["retention.ms"].clone())
    };
    assert_eq!(
        set(&[begin.clone(), retention("5"), end]).as_deref(),
        Some("5")
    );
    let aborted = [retention("4"), begin.clone(), retention("5"), abort.clone()];
    assert_eq!(set(&aborted).as_deref(), Some("4"));
    assert!(refused(&[begin.clone(), retention("5")]).contains("unfinished transaction"));
    let mut kraft = KraftImage::default();
    assert_eq!(
        kraft.replay_log(&batch(0, &[abort])),
        Err(KraftError::Transaction)
    );
    let twice = batch(0, &[begin.clone(), begin]);
    assert_eq!(
        KraftImage::default().replay_log(&twice),
        Err(KraftError::Transaction)
    );
}

fn change_of_transaction(kind: u8) -> Vec<u8> {
    Message::new(kind, 0).end()
}

#[test]
fn unsupported_security_records_are_rejected_until_they_are_removed() {
    let by_address = |is_removed| quota_of("ip", "connection_creation_rate", is_removed);
    let mutations = |is_removed| quota_of("user", "controller_mutation_rate", is_removed);
    for (what, there, gone) in [
        ("ip=a", by_address(0), by_address(1)),
        ("controller_mutation_rate", mutations(0), mutations(1)),
        ("delegation tokens", token(false), token(true)),
    ] {
        let said = refused(std::slice::from_ref(&there));
        assert!(said.contains(what) && said.contains("kafka-"), "{said}");
        translated(&[there, gone]).unwrap();
    }
}

#[test]
fn acls_credentials_and_quotas_are_translated() {
    let added = [acl(false), scram(11), quota(0)];
    let image = translated(&added).unwrap();
    let records: Vec<_> = image
        .security()
        .records()
        .map(|it| it.to_string())
        .collect();
    let expected = [
        r#"add ACL ALLOW READ on LITERAL TOPIC "orders" for "User:a" from "*""#,
        r#"set SCRAM-SHA-256 of "a" with 4096 iterations"#,
        "set producer_byte_rate of user=a to 1024",
    ];
    assert_eq!(records, expected);
    let credential = image.scram_credential(ScramMechanism::Sha256, "a").unwrap();
    let keys = [
        &credential.salt,
        &credential.stored_key,
        &credential.server_key,
    ];
    assert_eq!(
        keys.map(Vec::as_slice),
        ["salt", "stored", "server"].map(str::as_bytes)
    );
    let removed = [added, [acl(true), scram(22), quota(1)]].concat();
    assert!(translated(&removed).unwrap().security().is_empty());
}

#[test]
fn only_a_single_node_is_translated() {
    let records = [register(NODE), topic("orders"), partition(0, &[NODE], &[])];
    for voters in [&[][..], &[2], &[NODE, 2]] {
        let error = translate(&image_of(voters, &records), NODE, DIRECTORY).unwrap_err();
        assert!(error.0.contains("voters"), "{error}");
    }
    let said = refused(&[register(2)]);
    assert!(said.contains("brokers {1, 2}"), "{said}");
    translated(&[register(2), Message::new(1, 0).i32(2).i64(5).end()]).unwrap();
    for (replicas, adding) in [(&[NODE, 2][..], &[][..]), (&[2], &[]), (&[NODE], &[2])] {
        let said = refused(&[partition(0, replicas, adding)]);
        assert!(
            said.contains("partition orders-0") && said.contains("replicas"),
            "{said}"
        );
    }
    assert!(refused(&[partition(2, &[NODE], &[])]).contains("no partition 1"));
}

#[test]
fn settings_of_topics_and_consumer_groups_are_carried_over_and_no_others() {
    let image = translated(&[
        config(2, "orders", "retention.ms", "-1"),
        config(32, "g", "consumer.session.timeout.ms", " 50000"),
        config(4, "", "min.insync.replicas", "1"),
        // Kafka 4.1 writes a ClearElrRecord, which resets the eligible leaders, when this is set.
        config(2, "orders", "min.insync.replicas", "1"),
        Message::new(28, 0).string("orders").end(),
    ])
    .unwrap();
    let values = image.config(&ConfigResource::topic("orders")).unwrap();
    assert_eq!(values["retention.ms"], "-1");
    let of_group = image.group_config("g").unwrap();
    assert_eq!(of_group["consumer.session.timeout.ms"], "50000");
    let mut replayed = MetadataImage::default();
    for record in image.snapshot() {
        let record = MetadataRecord::decode(&record.encode()).unwrap();
        let mut delta = MetadataDelta::default();
        replayed.apply(&record, &mut delta).unwrap();
    }
    assert_eq!(replayed, image);
    for (record, told) in [
        (config(4, "", "log.retention.ms", "5"), "all brokers"),
        (config(4, "", "min.insync.replicas", "2"), "all brokers"),
        (config(4, "1", "log.cleaner.threads", "2"), "broker 1"),
        (config(16, "all", "metrics", "x"), "client metrics all"),
        (
            config(32, "g", "streams.num.warmup.replicas", "5"),
            "group g",
        ),
    ] {
        let said = refused(&[record]);
        assert!(said.contains(told), "{said}");
    }
}

#[test]
fn what_is_not_known_is_an_error() {
    for (bytes, error) in [
        (vec![2, 2, 0], KraftError::UnknownFrame(2)),
        (vec![1, 30, 0], KraftError::UnknownType(30)),
        (vec![1, 6, 0], KraftError::UnknownType(6)),
        (
            vec![1, 3, 3],
            KraftError::UnknownVersion {
                kind: 3,
                version: 3,
            },
        ),
        ([topic("x"), vec![0]].concat(), KraftError::TrailingBytes(1)),
        (vec![1, 9, 0], KraftError::Truncated),
        (vec![1, 2, 0, 0], KraftError::Invalid("null string")),
        (vec![1, 2, 0, 2, 0xff], KraftError::Invalid("string")),
        (
            vec![1, 0xff, 0xff, 0xff, 0xff, 0x7f],
            KraftError::Invalid("varint"),
        ),
    ] {
        assert_eq!(Record::decode(&bytes), Err(error), "{bytes:?}");
    }
    let corrupted = {
        let mut bytes = batch(0, &[topic("x")]);
        *bytes.last_mut().unwrap() ^= 1;
        bytes
    };
    let read = KraftImage::default().replay_log(&corrupted);
    assert!(matches!(read, Err(KraftError::Batch(_))), "{read:?}");
}

/// A record that is truncated anywhere, or has any byte replaced by one of a huge number, decodes
/// to an error or a record, and uses no more memory than its size.
#[test]
fn no_length_is_believed() {
    let records = [
        topic("orders"),
        partition(0, &[NODE], &[]),
        new_leader(NODE),
        change(&[(2, vec![2, 0, 0, 0, 5])]),
        config(2, "orders", "retention.ms", "-1"),
        acl(false),
        quota(0),
        scram(11),
        token(false),
        register(NODE),
    ];
    for record in records {
        for size in 0..record.len() {
            let cut = Record::decode(&record[..size]);
            let is_register = record[1] == 0;
            assert!(cut.is_err() || is_register, "{size} bytes of {record:?}");
        }
        for at in 0..record.len() {
            let huge = [
                &record[..at],
                &[0xff, 0xff, 0xff, 0xff, 0x0f],
                &record[at + 1..],
            ];
            let _ = Record::decode(&huge.concat());
        }
    }
}
