//! The administrator: topics, reassignments, drains, maintenance, elections and DeleteRecords.

use ringlog_protocol::balance::{BalanceView, TAG, WithdrawalChange};
use ringlog_protocol::messages::alter_partition_reassignments_request::{
    ReassignablePartition, ReassignableTopic,
};
use ringlog_protocol::messages::alter_replica_log_dirs_request::{
    AlterReplicaLogDir, AlterReplicaLogDirTopic,
};
use ringlog_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use ringlog_protocol::messages::delete_records_request::{
    DeleteRecordsPartition, DeleteRecordsTopic,
};
use ringlog_protocol::messages::delete_topics_request::DeleteTopicState;
use ringlog_protocol::messages::describe_quorum_request::{PartitionData, TopicData};
use ringlog_protocol::messages::elect_leaders_request::TopicPartitions;
use ringlog_protocol::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};
use ringlog_protocol::messages::{
    AlterPartitionReassignmentsRequest, AlterReplicaLogDirsRequest, BrokerId, CreateTopicsRequest,
    DeleteRecordsRequest, DeleteTopicsRequest, DescribeQuorumRequest, ElectLeadersRequest,
    IncrementalAlterConfigsRequest, ListPartitionReassignmentsRequest,
};
use ringlog_protocol::to_uuid;
use ringlog_protocol::types::{
    DirectoryId, KafkaErrorCode, NodeId, Offset, PartitionIndex, Withdrawal,
};
use ringlog_state::metadata::CLUSTER_METADATA_TOPIC;

use super::link::{Link, TIMEOUT_MS, text, topic_name};
use crate::cluster::event::Event;
use crate::cluster::plan::{Cleanup, TopicPlan};

const BROKER_RESOURCE: i8 = 4;

/// Runs random operations until the fault phase ends, and then completes a cluster's growth.
pub(super) async fn run(mut link: Link) {
    let reassigns = link.shared.plan.starts_as_single_node || !link.shared.one_in(3);
    while !link.shared.is_healed.get() {
        link.sleep_up_to(600).await;
        let topic = link.shared.pick(link.shared.plan.topics());
        let is_clustered = link.shared.is_clustered.get();
        match (link.shared.below(4), topic.cleanup) {
            (0 | 1, Cleanup::DeleteRecords) => _ = delete_records(&mut link, &topic).await,
            (0 | 1, Cleanup::DeleteTopic) => _ = recreate_topic(&mut link, &topic).await,
            (3, _) => _ = elect(&mut link, None).await,
            // Each reassignment restarts the balancer's timers.
            _ if link.shared.plan.has_balancer && !link.shared.one_in(8) => {}
            _ if reassigns && is_clustered && link.shared.plan.may_reassign => {
                reassign_any(&mut link).await;
            }
            _ => {}
        }
    }
    while let Some((topic, index)) = underreplicated(&link) {
        move_replicas(&mut link, &topic, index).await;
        link.back_off().await;
    }
}

/// Drains random brokers, or puts them into maintenance, for a while each.
pub(super) async fn run_withdrawals(mut link: Link) {
    while !link.shared.is_healed.get() {
        link.sleep_up_to(10_000).await;
        let (node_id, withdrawal) = (
            link.shared.pick(&link.shared.plan.brokers()),
            link.shared.pick(&Withdrawal::ALL),
        );
        for is_cancelled in [false, true] {
            let change = WithdrawalChange {
                node_id,
                withdrawal,
                is_cancelled,
            };
            while withdraw(&mut link, change).await.is_none() {
                link.back_off().await;
            }
            link.sleep_up_to(link.shared.pick(&[1_000, 4_000])).await;
        }
    }
}

/// Returns `None` if the outcome is unknown.
pub(in crate::cluster) async fn withdraw(link: &mut Link, change: WithdrawalChange) -> Option<()> {
    let request = AlterPartitionReassignmentsRequest::default()
        .with_unknown_tagged_fields(TAG.write(&change));
    let code = link.call_any(0, request).await?.error_code;
    // A delayed request may have started the other kind.
    let expected = [
        KafkaErrorCode::BROKER_ID_NOT_REGISTERED,
        KafkaErrorCode::INVALID_REQUEST,
    ];
    if link.succeeded("AlterPartitionReassignments", code, &expected) && !change.is_cancelled {
        link.shared.count(Event::Withdrawn);
    }
    (code != KafkaErrorCode::REQUEST_TIMED_OUT.code()).then_some(())
}

pub(in crate::cluster) async fn describe_balance(link: &mut Link) -> Option<BalanceView> {
    let request = ListPartitionReassignmentsRequest::default()
        .with_timeout_ms(TIMEOUT_MS)
        .with_unknown_tagged_fields(TAG.write(&()));
    TAG.read(&link.call_any(0, request).await?.unknown_tagged_fields)?
        .ok()
}

/// Sets or deletes a setting of all brokers.
pub(in crate::cluster) async fn set_default(
    link: &mut Link,
    key: &str,
    value: Option<u64>,
) -> Option<()> {
    let config = AlterableConfig::default()
        .with_name(text(key))
        .with_config_operation(value.is_none().into())
        .with_value(value.map(|it| text(&it.to_string())));
    let resource = AlterConfigsResource::default()
        .with_resource_type(BROKER_RESOURCE)
        .with_configs(vec![config]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    let code = link.call_any(1, request).await?.responses[0].error_code;
    link.succeeded("IncrementalAlterConfigs", code, &[])
        .then_some(())
}

/// Asks a broker to move all its replicas to one log directory.
pub(in crate::cluster) async fn move_to_directory(
    mut link: Link,
    node: NodeId,
    path: &'static str,
) {
    let topics = Vec::from_iter(link.shared.metadata().live().map(|(of, it)| {
        AlterReplicaLogDirTopic::default()
            .with_name(topic_name(it.topic.name))
            .with_partitions(vec![of.partition])
    }));
    let directory = AlterReplicaLogDir::default()
        .with_path(text(path))
        .with_topics(topics);
    let request = AlterReplicaLogDirsRequest::default().with_dirs(vec![directory]);
    let response = link.call(node, 2, request).await.unwrap_or_default();
    for result in response.results.iter().flat_map(|it| &it.partitions) {
        link.succeeded("AlterReplicaLogDirs", result.error_code, &[]);
    }
}

/// Retries until the topic exists.
pub(super) async fn create_topic(link: &mut Link, topic: &TopicPlan) {
    let mut configs = topic.configs(&mut link.shared.random());
    let is_default =
        link.shared.plan.has_unset_defaults && topic.replication_factor == 3 && topic.min_isr == 2;
    configs.retain(|(key, _)| !is_default || *key != "min.insync.replicas");
    let configs = configs.iter().map(|(key, value)| {
        CreatableTopicConfig::default()
            .with_name(text(key))
            .with_value(Some(text(value)))
    });
    let mut creatable = CreatableTopic::default()
        .with_name(topic_name(topic.name))
        .with_num_partitions(topic.partition_count)
        .with_configs(configs.collect());
    loop {
        creatable.replication_factor = if !link.shared.is_clustered.get() {
            1
        } else if is_default {
            -1
        } else {
            topic.replication_factor as i16
        };
        let request = CreateTopicsRequest::default()
            .with_topics(vec![creatable.clone()])
            .with_timeout_ms(TIMEOUT_MS);
        if let Some(response) = link.call_any(7, request).await {
            let code = response.topics[0].error_code;
            let exists = KafkaErrorCode::TOPIC_ALREADY_EXISTS;
            let expected = [exists, KafkaErrorCode::INVALID_REPLICATION_FACTOR];
            if link.succeeded("CreateTopics", code, &expected) || code == exists.code() {
                return link.shared.count(Event::TopicCreated);
            }
        }
        link.back_off().await;
    }
}

async fn recreate_topic(link: &mut Link, topic: &TopicPlan) -> Option<()> {
    let topic_id = link.route(topic.name, 0).await?.partition.topic_id;
    link.shared.metadata().deleted.insert(topic_id);
    if let Some(store) = &link.shared.store {
        store.permit_removal(topic_id);
    }
    let state = DeleteTopicState::default()
        .with_name(None)
        .with_topic_id(to_uuid(topic_id));
    let request = DeleteTopicsRequest::default()
        .with_topics(vec![state])
        .with_timeout_ms(TIMEOUT_MS);
    loop {
        if let Some(response) = link.call_any(6, request.clone()).await {
            let code = response.responses[0].error_code;
            // A broker that lags may not know the topic yet.
            let is_gone = code == KafkaErrorCode::UNKNOWN_TOPIC_ID.code()
                && link.shared.metadata().is_removed(topic_id);
            if link.succeeded("DeleteTopics", code, &[]) || is_gone {
                break;
            }
        }
        link.back_off().await;
    }
    link.shared.count(Event::TopicDeleted);
    create_topic(link, topic).await;
    Some(())
}

async fn delete_records(link: &mut Link, topic: &TopicPlan) -> Option<()> {
    let route = link.route(topic.name, 0).await?;
    let offset = {
        let mut records = link.shared.records.borrow_mut();
        let records = records.entry(route.partition).or_default();
        let offset = (records.committed_end - link.shared.below(30) as Offset).max(0);
        records.deletable_end = records.deletable_end.max(offset);
        offset
    };
    let deleted = DeleteRecordsTopic::default()
        .with_name(topic_name(topic.name))
        .with_partitions(vec![DeleteRecordsPartition::default().with_offset(offset)]);
    let request = DeleteRecordsRequest::default()
        .with_topics(vec![deleted])
        .with_timeout_ms(TIMEOUT_MS);
    let response = link.call(route.leader, 2, request).await?;
    let code = response.topics[0].partitions[0].error_code;
    if code == KafkaErrorCode::POLICY_VIOLATION.code()
        && let Some(store) = &link.shared.store
        && store.had_copy_hold()
    {
        return Some(());
    }
    if link.succeeded(
        "DeleteRecords",
        code,
        &[KafkaErrorCode::OFFSET_OUT_OF_RANGE],
    ) {
        link.shared.count(Event::RecordsDeleted);
        let mut records = link.shared.records.borrow_mut();
        let records = records.entry(route.partition).or_default();
        records.deleted_end = records.deleted_end.max(offset);
    }
    Some(())
}

/// A partition that has fewer replicas than planned, because a single node created it.
fn underreplicated(link: &Link) -> Option<(TopicPlan, PartitionIndex)> {
    let metadata = link.shared.metadata();
    let mut partitions = metadata.live();
    let found = partitions.find(|(_, it)| it.latest.replicas.len() < it.topic.replication_factor);
    found.map(|(of, history)| (history.topic.clone(), of.partition))
}

async fn reassign_any(link: &mut Link) -> Option<()> {
    let (topic, index) = underreplicated(link).unwrap_or_else(|| {
        let metadata = link.shared.metadata();
        let all = metadata
            .live()
            .map(|(of, it)| (it.topic.clone(), of.partition));
        link.shared.pick(&all.collect::<Vec<_>>())
    });
    move_replicas(link, &topic, index).await?;
    if link.shared.one_in(3) {
        link.sleep_up_to(link.shared.pick(&[2, 20, 500])).await;
        reassign(link, &topic, index, None).await?;
        link.shared.count(Event::ReassignmentCancelled);
    }
    Some(())
}

async fn move_replicas(link: &mut Link, topic: &TopicPlan, index: PartitionIndex) -> Option<()> {
    let brokers = link.shared.shuffled(link.shared.plan.brokers());
    let target = brokers.into_iter().take(topic.replication_factor);
    reassign(link, topic, index, Some(target.map(BrokerId).collect())).await?;
    link.shared.count(Event::ReassignmentStarted);
    Some(())
}

/// Cancels the partition's reassignment if there is no `target`.
pub(in crate::cluster) async fn reassign(
    link: &mut Link,
    topic: &TopicPlan,
    index: PartitionIndex,
    target: Option<Vec<BrokerId>>,
) -> Option<()> {
    logging::debug!("reassigning {}-{index} to {target:?}", topic.name);
    if let Some(target) = &target {
        let (mut metadata, name) = (link.shared.metadata(), format!("{}-{index}", topic.name));
        let requested = metadata.requested.entry(name).or_default();
        requested.push(target.iter().map(|id| id.0).collect());
    }
    let partition = ReassignablePartition::default()
        .with_partition_index(index)
        .with_replicas(target);
    let topic = ReassignableTopic::default()
        .with_name(topic_name(topic.name))
        .with_partitions(vec![partition]);
    let request = AlterPartitionReassignmentsRequest::default()
        .with_timeout_ms(TIMEOUT_MS)
        .with_topics(vec![topic]);
    let response = link.call_any(0, request).await?;
    let code = match response.error_code {
        0 => response.responses[0].partitions[0].error_code,
        code => code,
    };
    let expected = [
        KafkaErrorCode::NO_REASSIGNMENT_IN_PROGRESS,
        // A broker has not registered yet, or a cancellation would need an unclean election.
        KafkaErrorCode::INVALID_REPLICA_ASSIGNMENT,
    ];
    link.succeeded("AlterPartitionReassignments", code, &expected)
        .then_some(())
}

/// Elects a leader uncleanly for one partition, or else the preferred leaders of all partitions.
async fn elect(link: &mut Link, unclean: Option<(&str, PartitionIndex)>) -> Option<()> {
    let partitions = unclean.map(|(topic, index)| {
        let partitions = TopicPartitions::default()
            .with_topic(topic_name(topic))
            .with_partitions(vec![index]);
        vec![partitions]
    });
    let request = ElectLeadersRequest::default()
        .with_election_type(unclean.is_some().into())
        .with_topic_partitions(partitions)
        .with_timeout_ms(TIMEOUT_MS);
    let response = link.call_any(2, request).await?;
    link.succeeded("ElectLeaders", response.error_code, &[]);
    let topics = response.replica_election_results.iter();
    for result in topics.flat_map(|topic| &topic.partition_result) {
        if link.succeeded("ElectLeaders", result.error_code, &[]) && unclean.is_none() {
            link.shared.count(Event::PreferredElection);
        }
    }
    Some(())
}

pub(in crate::cluster) async fn elect_unclean(
    mut link: Link,
    topic: &'static str,
    index: PartitionIndex,
) {
    elect(&mut link, Some((topic, index))).await;
}

/// Returns the voters in order, if all of them have the whole committed metadata log.
pub(in crate::cluster) async fn describe_voters(
    mut link: Link,
) -> Option<Vec<(NodeId, DirectoryId)>> {
    let topic = TopicData::default()
        .with_topic_name(topic_name(CLUSTER_METADATA_TOPIC))
        .with_partitions(vec![PartitionData::default()]);
    let request = DescribeQuorumRequest::default().with_topics(vec![topic]);
    let response = link.call_any(2, request).await?;
    let quorum = response.topics.first()?.partitions.first()?;
    if !link.succeeded("DescribeQuorum", quorum.error_code, &[]) {
        return None;
    }
    let mut voters = Vec::new();
    for voter in &quorum.current_voters {
        if voter.log_end_offset < quorum.high_watermark {
            return None;
        }
        let directory_id = DirectoryId(voter.replica_directory_id.into_bytes());
        voters.push((voter.replica_id.0, directory_id));
    }
    voters.sort();
    Some(voters)
}
