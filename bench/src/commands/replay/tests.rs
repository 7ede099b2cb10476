use bytes::BytesMut;
use ringlog_client::client::BrokerAddress;
use ringlog_protocol::messages::ProduceResponse;
use ringlog_protocol::messages::produce_response::{
    PartitionProduceResponse, TopicProduceResponse,
};

use super::command::check_end_offsets;
use super::connection::take_frame;
use super::load::MachineTicks;
use super::requests::{Acknowledged, Batch, Leaders, Prepared, Request};
use crate::options::replay::ReplayLoad;

#[test]
fn a_leaders_partitions_are_divided_evenly_among_requests() {
    for (batch_size, request_size, record_count, batch_counts) in [
        (16 << 10, 1 << 20, 15, vec![50, 50]),
        (1, 1 << 20, 1, vec![100]),
        (128 << 10, 1, 126, vec![1; 100]),
    ] {
        let load = ReplayLoad {
            partitions: 100,
            record_size: 1024,
            batch_size,
            request_size,
            connections: 1,
            in_flight: 1,
        };
        let leader = BrokerAddress::parse("localhost:1").unwrap();
        let leaders = Leaders::from([(leader.clone(), Vec::from_iter(0..100))]);
        let batch = Batch::new(&load).unwrap();
        assert_eq!(batch.record_count, record_count);
        let prepared = Prepared::new("t", &leaders, &batch, request_size).unwrap();
        let requests = prepared.by_leader[&leader].iter();
        assert_eq!(
            Vec::from_iter(requests.map(|it| it.partitions.len())),
            batch_counts
        );
    }
}

/// Checks a response for partitions 0 and 1, which each have 10 records. A result is a partition,
/// an error code and a base offset.
fn acknowledge(results: &[(i32, i16, i64)]) -> anyhow::Result<[Acknowledged; 2]> {
    let results = results.iter().map(|&(index, code, offset)| {
        PartitionProduceResponse::default()
            .with_index(index)
            .with_error_code(code)
            .with_base_offset(offset)
    });
    let topic = TopicProduceResponse::default().with_partition_responses(results.collect());
    let response = ProduceResponse::default().with_responses(vec![topic]);
    let request = Request {
        correlation_id: 0,
        positions: 0..1,
        partitions: vec![0, 1],
    };
    let mut acknowledged = [Acknowledged {
        record_count: 10,
        end_offset: 10,
    }; 2];
    request.acknowledge(&response, 10, &mut acknowledged)?;
    Ok(acknowledged)
}

#[test]
fn a_response_must_acknowledge_every_batch_at_a_new_offset() {
    for (results, message) in [
        (vec![(0, 0, 10)], "other partitions"),
        (vec![(0, 0, 10), (0, 0, 20)], "other partitions"),
        (vec![(0, 0, 10), (7, 0, 10)], "other partitions"),
        (vec![(0, 0, 10), (1, 6, -1)], "NOT_LEADER_OR_FOLLOWER"),
        (vec![(0, 0, 10), (1, 0, 9)], "offset 9"),
    ] {
        let error = acknowledge(&results).unwrap_err().to_string();
        assert!(error.contains(message), "{error}");
    }
}

#[test]
fn end_offsets_reveal_lost_and_extra_records() {
    let acknowledged = acknowledge(&[(1, 0, 10), (0, 0, 10)]).unwrap();
    check_end_offsets(&acknowledged, &[Some(20); 2]).unwrap();
    for end in [Some(10), Some(30), None] {
        assert!(check_end_offsets(&acknowledged, &[Some(20), end]).is_err());
    }
    let with_gap = acknowledge(&[(0, 0, 10), (1, 0, 20)]).unwrap();
    for end in [20, 30] {
        assert!(check_end_offsets(&with_gap, &[Some(20), Some(end)]).is_err());
    }
}

#[test]
fn a_frame_is_taken_once_it_is_complete() {
    let mut received = BytesMut::new();
    for byte in [0, 0, 0, 2, 7, 8] {
        assert_eq!(take_frame(&mut received).unwrap(), None);
        received.extend_from_slice(&[byte]);
    }
    received.extend_from_slice(b"HTTP");
    assert_eq!(
        take_frame(&mut received).unwrap().unwrap().to_vec(),
        [7_u8, 8]
    );
    assert!(take_frame(&mut received).is_err());
}

#[test]
fn the_machine_is_not_busy_during_io_waits_or_steal_time() {
    let ticks = MachineTicks::parse("cpu  1 2 4 8 16 32 64 128 0 0\ncpu0 1").unwrap();
    assert_eq!((ticks.busy, ticks.idle), (103.0, 24.0));
    assert_eq!(MachineTicks::parse(""), None);
}
