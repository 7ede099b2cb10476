//! ListOffsets while records wait for their flush.

use std::rc::Rc;
use std::time::Duration;

use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{BrokerId, ListOffsetsRequest, TopicName};
use kafka_protocol::protocol::StrBytes;
use ringlog_io::sim::{DiskFault, MachineId, SimOptions, Simulation};

use crate::frames::{Frames, start_broker};
use crate::stages::Client;

const VERSION: i16 = 10;

const LATEST: i64 = -1;
const MAX_TIMESTAMP: i64 = -3;

/// Who sees what is written, committed or not, and who does not.
const FOLLOWER: BrokerId = BrokerId(7);
const CONSUMER: BrokerId = BrokerId(-1);

async fn ask(frames: &mut Frames, partition: i32, who: BrokerId, timestamp: i64) -> i64 {
    let partition = ListOffsetsPartition::default()
        .with_partition_index(partition)
        .with_timestamp(timestamp);
    let topic = ListOffsetsTopic::default()
        .with_name(TopicName(StrBytes::from_static_str("stages")))
        .with_partitions(vec![partition]);
    let request = ListOffsetsRequest::default()
        .with_replica_id(who)
        .with_topics(vec![topic]);
    let response = frames.call(VERSION, &request).await;
    response.topics[0].partitions[0].offset
}

/// In a topic that is written all the time some record always waits.
#[test]
fn the_latest_committed_record_is_found_while_a_later_one_waits_for_its_flush() {
    let sim = Rc::new(Simulation::new(SimOptions::with_seed(1)));
    start_broker(&sim, 1, &["log.message.timestamp.type=LogAppendTime"]);
    let world = Rc::clone(&sim);
    sim.run(MachineId::FIRST, |reactor| async move {
        let mut client = Client::connect(&reactor, 1).await;
        let partition = client.near;
        client.produce(partition, 100).await;
        world.delay_disk(MachineId::FIRST, DiskFault::Flush, Duration::from_secs(20));
        let written = client.produce_request(partition, 100).with_acks(1);
        client
            .frames
            .send(crate::stages::PRODUCE_VERSION, &written)
            .await;
        let mut frames = Frames::connect(&reactor).await;
        while ask(&mut frames, partition, FOLLOWER, LATEST).await < 2 {
            reactor.sleep(Duration::from_millis(1)).await;
        }
        assert_eq!(ask(&mut frames, partition, CONSUMER, LATEST).await, 1);
        let latest = ask(&mut frames, partition, CONSUMER, MAX_TIMESTAMP).await;
        assert_eq!(latest, 0);
    });
}
