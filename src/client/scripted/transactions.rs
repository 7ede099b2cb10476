//! The scripted broker's transaction and group coordinators.

use std::collections::VecDeque;

use bytes::Bytes;
use ringlog_protocol::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult,
};
use ringlog_protocol::messages::find_coordinator_response::Coordinator;
use ringlog_protocol::messages::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use ringlog_protocol::messages::*;
use ringlog_protocol::types::{KafkaErrorCode, Release};
use ringlog_protocol::{Api, RequestHeader, api_versions_response};

const PRODUCER_ID: i64 = 78;

#[derive(Default)]
pub struct Coordinators {
    /// The finalized level of `transaction.version`, if it differs from Ringlog's.
    pub version: Option<i16>,
    /// Each fault applies to the next request of its API. `None` closes the connection.
    pub faults: VecDeque<(Api, Option<KafkaErrorCode>)>,
    /// A line for each transactional request, except FindCoordinator.
    pub requests: Vec<String>,
    /// The key type of each FindCoordinator request.
    pub lookups: Vec<i8>,
    epoch: i16,
}

impl Coordinators {
    pub fn api_versions(&self, version: i16) -> ApiVersionsResponse {
        let mut response = api_versions_response(version, 0, Release::CURRENT);
        for feature in &mut response.finalized_features {
            if feature.name.as_str() == "transaction.version" {
                feature.max_version_level = self.version.unwrap_or(feature.max_version_level);
            }
        }
        response
    }

    /// Records a request and returns its error code, or `None` to close the connection.
    fn handle(&mut self, api: Api, line: String) -> Option<i16> {
        self.requests.push(line);
        match self.faults.pop_front_if(|(faulty, _)| *faulty == api) {
            Some((_, error)) => error.map(|error| error.code()),
            None => Some(0),
        }
    }

    /// Returns the error code for all partitions of a Produce request.
    pub fn produce(&mut self, version: i16, request: &ProduceRequest) -> Option<i16> {
        if request.transactional_id.is_none() {
            return Some(0);
        }
        self.handle(Api::Produce, format!("produce v{version}"))
    }

    pub fn respond(&mut self, header: &RequestHeader, body: Bytes) -> Option<Bytes> {
        let (api, version) = (header.api_key, header.api_version);
        let response = match api {
            Api::FindCoordinator => {
                let request: FindCoordinatorRequest = header.decode_request(body).unwrap();
                self.lookups.push(request.key_type);
                let found = Coordinator::default().with_host("127.0.0.1".into());
                let found = vec![found.with_port(9092)];
                header.encode_response(&FindCoordinatorResponse::default().with_coordinators(found))
            }
            Api::InitProducerId => {
                let request: InitProducerIdRequest = header.decode_request(body).unwrap();
                let code = self.handle(api, format!("init epoch {}", request.producer_epoch))?;
                self.epoch += i16::from(code == 0 && request.producer_epoch >= 0);
                let response = InitProducerIdResponse::default()
                    .with_error_code(code)
                    .with_producer_id(PRODUCER_ID.into())
                    .with_producer_epoch(self.epoch);
                header.encode_response(&response)
            }
            Api::AddPartitionsToTxn => {
                header.encode_response(&self.add_partitions(header.decode_request(body).unwrap())?)
            }
            Api::AddOffsetsToTxn => {
                let request: AddOffsetsToTxnRequest = header.decode_request(body).unwrap();
                let code = self.handle(api, format!("add group {}", request.group_id.0))?;
                header.encode_response(&AddOffsetsToTxnResponse::default().with_error_code(code))
            }
            Api::TxnOffsetCommit => {
                let request: TxnOffsetCommitRequest = header.decode_request(body).unwrap();
                let offset = request.topics[0].partitions[0].committed_offset;
                let code = self.handle(api, format!("offset {offset} v{version}"))?;
                let partition = TxnOffsetCommitResponsePartition::default().with_error_code(code);
                let topic = TxnOffsetCommitResponseTopic::default();
                let topics = vec![topic.with_partitions(vec![partition])];
                header.encode_response(&TxnOffsetCommitResponse::default().with_topics(topics))
            }
            Api::EndTxn => {
                let request: EndTxnRequest = header.decode_request(body).unwrap();
                let end = if request.committed { "commit" } else { "abort" };
                let epoch = request.producer_epoch;
                let code = self.handle(api, format!("{end} v{version} epoch {epoch}"))?;
                let mut response = EndTxnResponse::default().with_error_code(code);
                if version >= 5 && code == 0 {
                    self.epoch += 1;
                    (response.producer_id.0, response.producer_epoch) = (PRODUCER_ID, self.epoch);
                }
                header.encode_response(&response)
            }
            other => panic!("no script for {other}"),
        };
        Some(response.unwrap())
    }

    fn add_partitions(
        &mut self,
        request: AddPartitionsToTxnRequest,
    ) -> Option<AddPartitionsToTxnResponse> {
        let indexes = &request.v3_and_below_topics[0].partitions;
        let code = self.handle(Api::AddPartitionsToTxn, format!("add {indexes:?}"))?;
        let results = indexes.iter().map(|&index| {
            // As in Kafka, only the last partition has the cause.
            let is_secondary = code != 0 && Some(&index) != indexes.last();
            let skipped = KafkaErrorCode::OPERATION_NOT_ATTEMPTED.code();
            AddPartitionsToTxnPartitionResult::default()
                .with_partition_index(index)
                .with_partition_error_code(if is_secondary { skipped } else { code })
        });
        let topic = AddPartitionsToTxnTopicResult::default();
        let topics = vec![topic.with_results_by_partition(results.collect())];
        Some(AddPartitionsToTxnResponse::default().with_results_by_topic_v3_and_below(topics))
    }
}
