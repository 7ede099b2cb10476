//! Converts between the share coordinator's calls and the five share-state APIs, in both roles.

use kafka_protocol::protocol::Request;
use ringlog_protocol::messages::{
    self, read_share_group_state_response, write_share_group_state_request,
};
use ringlog_protocol::types::{KafkaErrorCode, PartitionIndex, TopicId};
use ringlog_protocol::{StrBytes, from_uuid, to_uuid};

use super::request::{ShareStateCall, StateOutcome};
use super::state::{ShareState, StateBatch};
use crate::coordinator::machine::Failure;

/// The topics and partitions of a message, in its order.
pub type ByTopic<T> = Vec<(TopicId, Vec<(PartitionIndex, T)>)>;

/// The request of a share-state API, which carries calls of one kind for one group.
pub trait StateApi: Request + 'static {
    fn of_calls(group_id: StrBytes, calls: ByTopic<ShareStateCall>) -> Self;

    fn into_calls(self) -> (StrBytes, ByTopic<ShareStateCall>);

    fn response(outcomes: ByTopic<StateOutcome>) -> Self::Response;

    /// Returns the outcomes of a response, in its order.
    fn outcomes(response: Self::Response) -> Vec<StateOutcome>;
}

/// Implements [`StateApi`] from four conversions of the fields that follow the partition number.
macro_rules! state_api {
    (
        $types:ident::$api:ident, $request:ident::$topic:ident, $response:ident::$result:ident,
        call: |$data:ident| $call:expr,
        data: |$empty:ident, $kind:pat_param| $filled:expr,
        result: |$success:ident, $state:pat_param| $reported:expr,
        state: |$received:pat_param| $parsed:expr,
    ) => {
        impl StateApi for $types::$api {
            fn of_calls(group_id: StrBytes, calls: ByTopic<ShareStateCall>) -> Self {
                let topics = calls.into_iter().map(|(topic_id, calls)| {
                    let partitions = calls.into_iter().map(|(index, call)| {
                        let $empty = $types::$request::PartitionData::default();
                        let $kind = call else {
                            unreachable!("a request has calls of one kind");
                        };
                        $filled.with_partition(index)
                    });
                    $types::$request::$topic::default()
                        .with_topic_id(to_uuid(topic_id))
                        .with_partitions(partitions.collect())
                });
                Self::default()
                    .with_group_id(group_id)
                    .with_topics(topics.collect())
            }

            fn into_calls(self) -> (StrBytes, ByTopic<ShareStateCall>) {
                let topics = self.topics.into_iter().map(|topic| {
                    let calls = topic
                        .partitions
                        .into_iter()
                        .map(|$data| ($data.partition, $call));
                    (from_uuid(topic.topic_id), calls.collect())
                });
                (self.group_id, topics.collect())
            }

            fn response(outcomes: ByTopic<StateOutcome>) -> Self::Response {
                let results = outcomes.into_iter().map(|(topic_id, outcomes)| {
                    let partitions = outcomes.into_iter().map(|(index, outcome)| {
                        let $success =
                            $types::$response::PartitionResult::default().with_partition(index);
                        match outcome {
                            Ok($state) => $reported,
                            Err(failure) => $success
                                .with_error_code(failure.error.code())
                                .with_error_message(failure.message.map(StrBytes::from_string)),
                        }
                    });
                    $types::$response::$result::default()
                        .with_topic_id(to_uuid(topic_id))
                        .with_partitions(partitions.collect())
                });
                <Self as Request>::Response::default().with_results(results.collect())
            }

            fn outcomes(response: Self::Response) -> Vec<StateOutcome> {
                let results = response
                    .results
                    .into_iter()
                    .flat_map(|topic| topic.partitions);
                let outcomes = results.map(|result| {
                    if let Some(error) = KafkaErrorCode::error_of(result.error_code) {
                        let message = result.error_message.map(|text| text.to_string());
                        return Err(Failure { error, message });
                    }
                    let $received = result;
                    Ok($parsed)
                });
                outcomes.collect()
            }
        }
    };
}

/// Converts batches between two types that have the same fields.
macro_rules! batches {
    ($batches:expr) => {
        Vec::from_iter($batches.iter().map(|batch| StateBatch {
            first_offset: batch.first_offset,
            last_offset: batch.last_offset,
            delivery_state: batch.delivery_state,
            delivery_count: batch.delivery_count,
        }))
    };
    ($batches:expr => $module:ident) => {
        Vec::from_iter($batches.iter().map(|batch| {
            $module::StateBatch::default()
                .with_first_offset(batch.first_offset)
                .with_last_offset(batch.last_offset)
                .with_delivery_state(batch.delivery_state)
                .with_delivery_count(batch.delivery_count)
        }))
    };
}

state_api! {
    messages::InitializeShareGroupStateRequest,
    initialize_share_group_state_request::InitializeStateData,
    initialize_share_group_state_response::InitializeStateResult,
    call: |data| ShareStateCall::Initialize {
        state_epoch: data.state_epoch,
        start_offset: data.start_offset,
    },
    data: |data, ShareStateCall::Initialize { state_epoch, start_offset }| data
        .with_state_epoch(state_epoch)
        .with_start_offset(start_offset),
    result: |result, _| result,
    state: |_| ShareState::default(),
}

state_api! {
    messages::ReadShareGroupStateRequest,
    read_share_group_state_request::ReadStateData,
    read_share_group_state_response::ReadStateResult,
    call: |data| ShareStateCall::Read(data.leader_epoch),
    data: |data, ShareStateCall::Read(leader_epoch)| data.with_leader_epoch(leader_epoch),
    result: |result, state| result
        .with_state_epoch(state.state_epoch)
        .with_start_offset(state.start_offset)
        .with_state_batches(batches!(state.batches => read_share_group_state_response)),
    state: |result| ShareState {
        state_epoch: result.state_epoch,
        leader_epoch: -1,
        start_offset: result.start_offset,
        batches: batches!(result.state_batches),
        finished_count: -1,
    },
}

state_api! {
    messages::WriteShareGroupStateRequest,
    write_share_group_state_request::WriteStateData,
    write_share_group_state_response::WriteStateResult,
    call: |data| ShareStateCall::Write(ShareState {
        state_epoch: data.state_epoch,
        leader_epoch: data.leader_epoch,
        start_offset: data.start_offset,
        batches: batches!(data.state_batches),
        finished_count: -1,
    }),
    data: |data, ShareStateCall::Write(changes)| data
        .with_state_epoch(changes.state_epoch)
        .with_leader_epoch(changes.leader_epoch)
        .with_start_offset(changes.start_offset)
        .with_state_batches(batches!(changes.batches => write_share_group_state_request)),
    result: |result, _| result,
    state: |_| ShareState::default(),
}

state_api! {
    messages::DeleteShareGroupStateRequest,
    delete_share_group_state_request::DeleteStateData,
    delete_share_group_state_response::DeleteStateResult,
    call: |data| ShareStateCall::Delete,
    data: |data, ShareStateCall::Delete| data,
    result: |result, _| result,
    state: |_| ShareState::default(),
}

state_api! {
    messages::ReadShareGroupStateSummaryRequest,
    read_share_group_state_summary_request::ReadStateSummaryData,
    read_share_group_state_summary_response::ReadStateSummaryResult,
    call: |data| ShareStateCall::Summarize,
    data: |data, ShareStateCall::Summarize| data,
    result: |result, state| result
        .with_state_epoch(state.state_epoch)
        .with_leader_epoch(state.leader_epoch)
        .with_delivery_complete_count(state.finished_count)
        .with_start_offset(state.start_offset),
    state: |result| ShareState {
        state_epoch: result.state_epoch,
        leader_epoch: result.leader_epoch,
        start_offset: result.start_offset,
        batches: Vec::new(),
        finished_count: result.delivery_complete_count,
    },
}
