use std::time::Duration;

use ringlog_io::WRITE_UNIT;
use ringlog_io::sim::{MachineId, SimOptions, Simulation};
use ringlog_protocol::messages::ProduceRequest;
use ringlog_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ringlog_protocol::{Parsed, RequestHeader, StrBytes, encode_request, to_uuid};

use super::*;

const TOPIC_ID: TopicId = TopicId([7; 16]);

/// Returns a frame whose topics have records of these sizes, of which 1 stands for null.
fn request(version: i16, topics: &[Vec<usize>], tag_size: usize) -> Bytes {
    let partition = |(&size, index): (&usize, i32)| {
        let pattern = Vec::from_iter((0..251).map(|it| (it + index) as u8));
        let records = Bytes::from(pattern.repeat(size / 251 + 1)).slice(..size);
        let mut data = PartitionProduceData::default().with_index(index);
        if version >= 9 && tag_size > 0 {
            data.unknown_tagged_fields
                .insert(77, vec![3; tag_size].into());
        }
        data.with_records((size != 1).then_some(records))
    };
    let topics = topics.iter().map(|sizes| {
        let topic = TopicProduceData::default();
        let topic = match version {
            13.. => topic.with_topic_id(to_uuid(TOPIC_ID)),
            _ => topic.with_name(StrBytes::from_static_str("known").into()),
        };
        topic.with_partition_data(sizes.iter().zip(0..).map(partition).collect())
    });
    let request = ProduceRequest::default().with_topic_data(topics.collect());
    encode_request(version, 1, Some("client"), &request).unwrap()
}

/// Sends the frames in chunks of any size, and returns them as they are received.
fn receive(frames: &[Bytes]) -> Vec<Frame> {
    let mut stream = Bytes::from(frames.concat());
    let sim = Simulation::new(SimOptions::with_seed(stream.len() as u64));
    let count = frames.len();
    sim.run(MachineId::FIRST, move |reactor| async move {
        let address = "127.0.0.1:9092".parse().unwrap();
        let (listener, client) = (reactor.listen(address).await.unwrap(), reactor.clone());
        let sending = reactor.spawn(async move {
            let connected = client.connect(address, Duration::from_secs(1)).await;
            let (reader, mut writer, _) = connected.unwrap().split().unwrap();
            while !stream.is_empty() {
                let size = [1, 7, 30, 50_000, 200_000][client.random() as usize % 5];
                writer
                    .send(&[stream.split_to(stream.len().min(size))])
                    .await
                    .unwrap();
                client.sleep(Duration::from_millis(5)).await;
            }
            (reader, writer)
        });
        let accepted = reactor.adopt(listener.accept().await.unwrap()).unwrap();
        let (mut reader, _writer, _) = accepted.split().unwrap();
        let (mut buffer, positions, mut frames) =
            (FrameBuffer::new(), Positions::default(), vec![]);
        for _ in 0..count {
            let size = u32::from_be_bytes(buffer.prefix(&mut reader).await.unwrap()) as usize;
            let to = Destination {
                reactor: &reactor,
                positions: &positions,
                topic_id_of: &|name| (name == "known").then_some(TOPIC_ID),
            };
            let went_on = |arrived: usize| assert!(arrived < size);
            frames.push(
                buffer
                    .large_frame(&mut reader, size, &went_on, to)
                    .await
                    .unwrap(),
            );
        }
        drop(sending.await);
        frames
    })
}

fn decode(frame: Frame) -> Option<(RequestHeader, ProduceRequest)> {
    let Parsed::Request { header, body } = RequestHeader::parse(frame.bytes).ok()? else {
        return None;
    };
    let mut request: ProduceRequest = header.decode_request(body).ok()?;
    let mut partitions = request
        .topic_data
        .iter_mut()
        .flat_map(|it| &mut it.partition_data);
    for batch in frame.batches {
        assert_eq!(
            partitions.next().unwrap().records.replace(batch),
            Some(Bytes::new())
        );
    }
    Some((header, request))
}

fn assert_unchanged(frames: &[Bytes]) {
    for (index, (sent, received)) in frames.iter().zip(receive(frames)).enumerate() {
        let whole = Frame::whole(sent.slice(FRAME_PREFIX_SIZE..));
        assert!(decode(whole) == decode(received), "frame {index}");
    }
}

#[test]
fn large_batches_lie_where_their_partitions_will_continue() {
    let frames = [3, 8, 9, 13].map(|it| request(it, &vec![vec![70_001, 90_000]; 2], 100));
    let mut ends = [0; 2];
    for frame in receive(&frames) {
        assert_eq!(frame.batches.len(), 4);
        for (index, batch) in frame.batches.iter().enumerate() {
            assert_eq!(
                batch.as_ptr().addr() % WRITE_UNIT,
                ends[index % 2] % WRITE_UNIT
            );
            ends[index % 2] += batch.len();
        }
    }
    assert!(
        receive(&[request(9, &[vec![16_000; 20]], 0)])[0]
            .batches
            .is_empty()
    );
}

#[test]
fn any_request_decodes_as_if_it_were_received_whole() {
    let mut random = fastrand::Rng::with_seed(1);
    let sizes = [0, 1, 70, 5000, 49_152, 50_000, 50_000, 131_072, 200_001];
    let frames = (0..110).map(|number| {
        let mut topics = vec![Vec::new(); random.usize(..4)];
        for topic in &mut topics {
            topic.resize_with(random.usize(..5), || random.choice(sizes).unwrap());
        }
        request(
            3 + number % 11,
            &topics,
            random.choice([0, 0, 5, 300, 3000]).unwrap(),
        )
    });
    assert_unchanged(&Vec::from_iter(frames));
}

#[test]
fn a_corrupt_request_gets_the_same_verdict_and_spoils_no_later_one() {
    for version in [7, 9, 13] {
        let frame = request(version, &[vec![50_000], vec![50_000]], 0);
        let frames = (6..60).chain(50_040..50_085).flat_map(|position| {
            [1, 0x80].map(|bit| {
                let mut corrupted = frame.to_vec();
                corrupted[position] ^= bit;
                Bytes::from(corrupted)
            })
        });
        assert_unchanged(&Vec::from_iter(frames));
    }
}
