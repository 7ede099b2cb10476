//! `bench` against a cluster whose metadata and high watermarks lag, as those of a replicated Kafka
//! cluster do. A proxy in front of a real broker rewrites the responses.

#![allow(clippy::disallowed_methods, reason = "it runs the binary and a proxy")]

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::{Command, Output};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use ringlog_broker::server::Broker;
use ringlog_config::BrokerConfig;
use ringlog_io::StopSignal;
use ringlog_protocol::messages::{
    DeleteTopicsRequest, FetchRequest, ListOffsetsRequest, MetadataRequest,
};
use ringlog_protocol::types::ErrorCode;
use ringlog_protocol::{Api, Parsed, RequestHeader, decode_response};
use serde_json::Value;
use tempfile::TempDir;

const SHORT_RUN: &str =
    "produce --acks 1 --records 1000 --partitions 2 --warmup-seconds 0 --raw-seconds 0 --json";

/// How the proxy changes responses, and what it has seen.
#[derive(Default)]
struct Lag {
    /// On each connection, this many Metadata responses report topics as unknown.
    unknown_topic_count: usize,
    /// This many ListOffsets responses report offset 0.
    empty_log_count: usize,
    /// Fetch responses have no records.
    loses_records: bool,
    deleted_topic_count: usize,
}

struct Cluster {
    broker: Option<Broker>,
    proxy: SocketAddr,
    lag: Arc<Mutex<Lag>>,
    _directory: TempDir,
}

impl Cluster {
    fn start(lag: Lag) -> Cluster {
        let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let proxy = listener.local_addr().unwrap();
        let settings = [
            "listeners=PLAINTEXT://127.0.0.1:0".to_owned(),
            format!("advertised.listeners=PLAINTEXT://{proxy}"),
            format!("log.dirs={}", directory.path().display()),
            "metrics.listener=".to_owned(),
            "shards=1".to_owned(),
            "group.initial.rebalance.delay.ms=0".to_owned(),
            "offsets.topic.num.partitions=1".to_owned(),
            "share.coordinator.state.topic.num.partitions=1".to_owned(),
            "group.share.min.heartbeat.interval.ms=50".to_owned(),
            "group.share.heartbeat.interval.ms=50".to_owned(),
            "shard.spin.before.park.us=0".to_owned(),
        ];
        let config = BrokerConfig::load(None, &settings).unwrap();
        let broker = Broker::start(config, StopSignal::new()).unwrap();
        let (address, lag) = (broker.info().address, Arc::new(Mutex::new(lag)));
        let shared = Arc::clone(&lag);
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let lag = Arc::clone(&shared);
                std::thread::spawn(move || relay(client, address, &lag));
            }
        });
        Cluster {
            broker: Some(broker),
            proxy,
            lag,
            _directory: directory,
        }
    }

    /// Runs `bench`; returns its exit code, its report and its standard error.
    fn bench(&self, arguments: &str) -> (Option<i32>, Value, String) {
        let mut command = Command::new(env!("CARGO_BIN_EXE_bench"));
        let command = command.args(arguments.split(' '));
        let servers = format!("bootstrap.servers=PLAINTEXT://{}", self.proxy);
        let Output {
            status,
            stdout,
            stderr,
        } = command.args(["-X", &servers]).output().unwrap();
        let report = serde_json::from_slice(&stdout).unwrap_or_default();
        (status.code(), report, String::from_utf8(stderr).unwrap())
    }

    fn deleted_topic_count(&self) -> usize {
        self.lag.lock().unwrap().deleted_topic_count
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let _ = self.broker.take().map(Broker::stop);
    }
}

/// Relays one request at a time until either side closes.
fn relay(mut client: TcpStream, broker: SocketAddr, lag: &Mutex<Lag>) -> std::io::Result<()> {
    let mut broker = TcpStream::connect(broker)?;
    let mut unknown_topic_count = lag.lock().unwrap().unknown_topic_count;
    loop {
        let request = read_frame(&mut client)?;
        broker.write_all(&request)?;
        let mut response = read_frame(&mut broker)?;
        if let Ok(Parsed::Request { header, .. }) = RequestHeader::parse(request.slice(4..)) {
            response = rewrite(
                &header,
                response,
                &mut lag.lock().unwrap(),
                &mut unknown_topic_count,
            );
        }
        client.write_all(&response)?;
    }
}

/// Reads a frame, including its size prefix.
fn read_frame(stream: &mut TcpStream) -> std::io::Result<Bytes> {
    let mut prefix = [0; 4];
    stream.read_exact(&mut prefix)?;
    let mut frame = prefix.to_vec();
    frame.resize(4 + u32::from_be_bytes(prefix) as usize, 0);
    stream.read_exact(&mut frame[4..])?;
    Ok(frame.into())
}

fn rewrite(
    header: &RequestHeader,
    frame: Bytes,
    lag: &mut Lag,
    unknown_count: &mut usize,
) -> Bytes {
    let (version, body) = (header.api_version, frame.slice(4..));
    let rewritten = match header.api_key {
        Api::Metadata if *unknown_count > 0 => {
            *unknown_count -= 1;
            let mut response = decode_response::<MetadataRequest>(version, body).unwrap();
            for topic in &mut response.topics {
                topic.error_code = ErrorCode::UnknownTopicOrPartition.code();
                topic.partitions.clear();
            }
            header.encode_response(&response)
        }
        Api::ListOffsets if lag.empty_log_count > 0 => {
            lag.empty_log_count -= 1;
            let mut response = decode_response::<ListOffsetsRequest>(version, body).unwrap();
            let partitions = response.topics.iter_mut().flat_map(|it| &mut it.partitions);
            partitions.for_each(|partition| partition.offset = 0);
            header.encode_response(&response)
        }
        Api::Fetch if lag.loses_records => {
            let mut response = decode_response::<FetchRequest>(version, body).unwrap();
            let partitions = response
                .responses
                .iter_mut()
                .flat_map(|it| &mut it.partitions);
            partitions.for_each(|partition| partition.records = Some(Bytes::new()));
            header.encode_response(&response)
        }
        Api::DeleteTopics => {
            let response = decode_response::<DeleteTopicsRequest>(version, body).unwrap();
            let deleted = response.responses.iter().filter(|it| it.error_code == 0);
            lag.deleted_topic_count += deleted.count();
            Ok(frame)
        }
        _ => Ok(frame),
    };
    rewritten.unwrap()
}

#[test]
fn every_client_waits_until_metadata_has_the_new_topic() {
    let cluster = Cluster::start(Lag {
        unknown_topic_count: 5,
        ..Lag::default()
    });
    let fast_retries = "-X retry.backoff.ms=1";
    let (code, report, errors) = cluster.bench(&format!("{SHORT_RUN} --verify {fast_retries}"));
    assert_eq!(code, Some(0), "{errors}");
    assert_eq!(report["verified"]["rate"]["records"], 1000);
    let latency = format!("latency --records 3 --warmup-records 0 --raw-seconds 0 {fast_retries}");
    let (code, _, errors) = cluster.bench(&latency);
    assert_eq!(code, Some(0), "{errors}");
    assert_eq!(cluster.deleted_topic_count(), 2);
}

#[test]
fn a_topic_that_never_becomes_ready_is_deleted() {
    let cluster = Cluster::start(Lag {
        unknown_topic_count: usize::MAX,
        ..Lag::default()
    });
    let (code, _, errors) = cluster.bench(&format!("{SHORT_RUN} -X default.api.timeout.ms=300"));
    assert_eq!(code, Some(1), "{errors}");
    assert!(errors.contains("cannot prepare topic"), "{errors}");
    assert_eq!(cluster.deleted_topic_count(), 1);
}

#[test]
fn a_lagging_high_watermark_is_not_reported_as_loss() {
    let cluster = Cluster::start(Lag {
        empty_log_count: usize::MAX,
        ..Lag::default()
    });
    let (code, report, errors) = cluster.bench(&format!("{SHORT_RUN} --verify --keep"));
    assert_eq!(code, Some(0), "{errors}");
    assert_eq!(report["verified"]["rate"]["records"], 1000);

    cluster.lag.lock().unwrap().empty_log_count = 4;
    let topic = report["verified"]["topic"].as_str().unwrap();
    let consume = format!("consume --topic {topic} --records 1000 --raw-seconds 0");
    let (code, _, errors) = cluster.bench(&consume);
    assert_eq!(code, Some(0), "{errors}");
}

#[test]
fn a_queue_waits_for_a_lagging_high_watermark() {
    let cluster = Cluster::start(Lag {
        empty_log_count: 5,
        ..Lag::default()
    });
    let (code, report, errors) = cluster.bench(&format!("{SHORT_RUN} --verify queue"));
    assert_eq!(code, Some(0), "{errors}");
    assert_eq!(report["verified"]["rate"]["records"], 1000);
}

#[test]
fn records_that_never_become_readable_are_reported_as_lost() {
    let cluster = Cluster::start(Lag {
        empty_log_count: usize::MAX,
        loses_records: true,
        ..Lag::default()
    });
    let arguments = format!("{SHORT_RUN} --verify -X default.api.timeout.ms=2s");
    let (code, report, errors) = cluster.bench(&arguments);
    assert_eq!(code, Some(1), "{errors}");
    assert_eq!(report["verified"]["faults"]["lost"], 1000, "{errors}");
}

#[test]
fn an_end_to_end_run_reports_records_that_never_arrive() {
    let cluster = Cluster::start(Lag {
        loses_records: true,
        empty_log_count: usize::MAX,
        ..Lag::default()
    });
    // The timeout also limits joining the group, which first creates the offsets topic.
    let arguments = SHORT_RUN.replace("produce", "e2e") + " -X default.api.timeout.ms=10s";
    let (code, report, errors) = cluster.bench(&arguments);
    assert_eq!(code, Some(1), "{errors}");
    assert_eq!(report["verified"]["faults"]["lost"], 1000, "{errors}");
    assert_eq!(report["lag_records"], 1000);
    assert_eq!(cluster.deleted_topic_count(), 1);
}
