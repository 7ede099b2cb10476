//! A coordinator of one group, `g`, and builders for its requests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ringlog_config::{BrokerConfig, GroupSettings};
use ringlog_protocol::consumer_protocol::{Assignment, Subscription};
use ringlog_protocol::messages::consumer_group_heartbeat_request::TopicPartitions;
use ringlog_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use ringlog_protocol::messages::leave_group_request::MemberIdentity;
use ringlog_protocol::messages::list_groups_response::ListedGroup;
use ringlog_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use ringlog_protocol::messages::sync_group_request::SyncGroupRequestAssignment;
use ringlog_protocol::messages::*;
use ringlog_protocol::messages::{OffsetCommitRequest, OffsetCommitResponse};
use ringlog_protocol::types::{DirectoryId, KafkaErrorCode, Monotonic, TopicId};
use ringlog_protocol::{StrBytes, to_uuid};

use crate::coordinator::groups::group::Group;
use crate::coordinator::groups::{
    AssignmentJob, Client, GroupCall, GroupCoordinator, GroupLoader, GroupRequest, GroupResponse,
    ShareFailures, ShareTask,
};
use crate::coordinator::machine::{Loader, Now, Output, Record, StateMachine, StoredRecord, Token};
use crate::coordinator::{Failure, MemoryBudget};
use crate::metadata::{
    MetadataDelta, MetadataImage, MetadataRecord, PartitionRecord, RemoveTopicRecord, TopicRecord,
};

pub(super) const SESSION_MS: i32 = 10_000;
pub(super) const REBALANCE_MS: i32 = 30_000;

/// Makes every group with members large.
pub(super) const OFFLOADED: &str = "group.assignment.inline.max.size=0";

/// The ID of topic `t`, which has four partitions.
pub(super) const T: TopicId = TopicId([1; 16]);

pub(super) type Outcome<T> = Result<T, KafkaErrorCode>;

pub(super) fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

pub(super) fn new_partition(topic_id: TopicId, partition: i32) -> MetadataRecord {
    MetadataRecord::Partition(PartitionRecord {
        topic_id,
        partition,
        replicas: vec![1],
        isr: vec![1],
        leader: 1,
        leader_epoch: 0,
        partition_epoch: 0,
        directories: vec![DirectoryId::UNASSIGNED],
    })
}

pub(super) struct Harness {
    pub(super) coordinator: GroupCoordinator,
    pub(super) log: Vec<Record>,
    pub(super) responses: BTreeMap<Token, Result<GroupResponse, Failure>>,
    /// The task that the coordinator waits for.
    pub(super) task: Option<ShareTask>,
    /// The groups whose assignments are due, and the job that has begun.
    pub(super) due: Vec<StrBytes>,
    job: Option<(StrBytes, AssignmentJob)>,
    pub(super) image: MetadataImage,
    pub(super) api_version: i16,
    /// The group that requests go to.
    pub(super) group_id: StrBytes,
    pub(super) next_token: Token,
    pub(super) now: Now,
    settings: Arc<GroupSettings>,
}

impl Harness {
    pub(super) fn new(options: &[&str]) -> Harness {
        let options = ["group.initial.rebalance.delay.ms=0"].iter().chain(options);
        let options: Vec<_> = options.map(|option| (*option).to_owned()).collect();
        let settings = Arc::new(BrokerConfig::load(None, &options).unwrap().group_settings());
        let now = Now {
            monotonic: Monotonic(0),
            wall: 1_000_000,
            may_expire: true,
        };
        let loader = GroupLoader::new(
            settings.clone(),
            MemoryBudget::new(settings.memory_size_max),
            [1, 2],
        );
        let mut harness = Harness {
            coordinator: loader.finish(now, Arc::default(), &mut Output::default()),
            log: Vec::new(),
            responses: BTreeMap::new(),
            task: None,
            due: Vec::new(),
            job: None,
            image: MetadataImage::default(),
            api_version: 9,
            group_id: text("g"),
            next_token: 0,
            now,
            settings,
        };
        harness.create_topic("t", T, 4);
        harness
    }

    pub(super) fn loader(&self) -> GroupLoader {
        let memory = MemoryBudget::new(self.settings.memory_size_max);
        GroupLoader::new(
            self.settings.clone(),
            memory,
            [self.next_token << 20, self.now.monotonic.0],
        )
    }

    /// Loads a coordinator from the log. `keeps` selects the superseded records and the tombstones
    /// that compaction has left.
    pub(super) fn load(
        &self,
        mut keeps: impl FnMut() -> bool,
    ) -> (GroupCoordinator, Output<GroupResponse>) {
        let latest: BTreeMap<_, _> = self
            .log
            .iter()
            .zip(0..)
            .map(|(it, at)| (&it.key, at))
            .collect();
        let mut is_erased = BTreeMap::new();
        let mut loader = self.loader();
        for (record, offset) in self.log.iter().zip(0..) {
            let last = latest[&record.key];
            let is_deleted = self.log[last as usize].value.is_none();
            let erased = *is_erased
                .entry(&record.key)
                .or_insert_with(|| is_deleted && !keeps());
            if !erased && (offset == last || keeps()) {
                let (key, value) = (&record.key[..], record.value.as_deref());
                loader
                    .replay(StoredRecord {
                        offset: 0,
                        transaction: None,
                        key,
                        value,
                    })
                    .unwrap();
            }
        }
        let mut output = Output::default();
        let coordinator = loader.finish(self.now, Arc::new(self.image.clone()), &mut output);
        (coordinator, output)
    }

    pub(super) fn restart(&mut self) {
        let (coordinator, output) = self.load(|| false);
        (self.coordinator, self.task) = (coordinator, None);
        (self.due, self.job) = (Vec::new(), None);
        self.take(output);
    }

    pub(super) fn finish_task(&mut self, failures: ShareFailures) {
        let (task, mut output) = (self.task.take().expect("a task runs"), Output::default());
        self.coordinator
            .finish_share_task(self.now, &task.group_id, failures, &mut output);
        self.take(output);
    }

    /// Finishes the assignment that has begun, or else begins one that is due.
    pub(super) fn step_assignment(&mut self) {
        let (coordinator, mut output) = (&mut self.coordinator, Output::default());
        if let Some((group_id, job)) = self.job.take() {
            coordinator.finish_assignment(self.now, &group_id, job.run(), &mut output);
        } else if let Some(group_id) = self.due.pop() {
            let job = coordinator.begin_assignment(self.now, &group_id, &mut output);
            self.job = job.map(|job| (group_id, job));
        }
        self.take(output);
    }

    pub(super) fn finish_assignments(&mut self) {
        while self.job.is_some() || !self.due.is_empty() {
            self.step_assignment();
        }
    }

    fn take(&mut self, output: Output<GroupResponse>) {
        self.log.extend(output.records);
        for effect in output.effects {
            if let GroupResponse::AssignmentDue(due) = effect {
                self.due.push(due.group_id);
                continue;
            }
            assert!(
                self.task.replace(effect.try_into().unwrap()).is_none(),
                "two tasks"
            );
        }
        for (token, outcome) in output.responses {
            assert!(
                self.responses.insert(token, outcome).is_none(),
                "two responses"
            );
        }
    }

    pub(super) fn change_metadata(&mut self, records: impl IntoIterator<Item = MetadataRecord>) {
        let (mut delta, mut output) = (MetadataDelta::default(), Output::default());
        for record in records {
            self.image.apply(&record, &mut delta).unwrap();
        }
        self.coordinator
            .on_metadata(self.now, Arc::new(self.image.clone()), &delta, &mut output);
        self.take(output);
    }

    pub(super) fn create_topic(&mut self, name: &str, topic_id: TopicId, partition_count: i32) {
        let name = name.into();
        let partitions = (0..partition_count).map(|index| new_partition(topic_id, index));
        self.change_metadata(
            [MetadataRecord::Topic(TopicRecord { topic_id, name })]
                .into_iter()
                .chain(partitions),
        );
    }

    pub(super) fn delete_topic(&mut self, topic_id: TopicId) {
        self.change_metadata([MetadataRecord::RemoveTopic(RemoveTopicRecord { topic_id })]);
    }

    /// Lets time pass, and fires each timer when the coordinator asks for it.
    pub(super) fn pass(&mut self, time_ms: i32) {
        let end = self.now.monotonic + Duration::from_millis(time_ms as u64);
        while self.coordinator.next_deadline() <= end || self.now.monotonic < end {
            let next = self
                .coordinator
                .next_deadline()
                .clamp(self.now.monotonic, end);
            self.now.wall += next.since(self.now.monotonic).as_millis() as i64;
            self.now.monotonic = next;
            if self.coordinator.next_deadline() <= next {
                let mut output = Output::default();
                self.coordinator.on_timer(self.now, &mut output);
                self.take(output);
            }
            while self.coordinator.has_backlog() {
                let mut output = Output::default();
                self.coordinator.run_backlog(self.now, &mut output);
                self.take(output);
            }
        }
    }

    pub(super) fn request(&self, call: GroupCall) -> GroupRequest {
        let client = Client {
            id: text("client"),
            ip: [127, 0, 0, 1].into(),
            api_version: self.api_version,
            subscriber: None,
        };
        GroupRequest {
            group_id: self.group_id.clone(),
            client,
            call,
        }
    }

    pub(super) fn send(&mut self, call: GroupCall) -> Token {
        let (request, mut output) = (self.request(call), Output::default());
        self.next_token += 1;
        self.coordinator
            .handle(self.now, self.next_token, request, &mut output);
        self.take(output);
        self.next_token
    }

    pub(super) fn response<T: TryFrom<GroupResponse>>(
        &mut self,
        token: Token,
    ) -> Option<Outcome<T>> {
        let outcome = self
            .responses
            .remove(&token)?
            .map_err(|failure| failure.error);
        Some(outcome.map(|response| T::try_from(response).ok().unwrap()))
    }

    pub(super) fn call<T: TryFrom<GroupResponse>>(&mut self, call: GroupCall) -> Outcome<T> {
        let token = self.send(call);
        self.response(token).expect("the request does not wait")
    }

    pub(super) fn group(&self) -> Option<&Group> {
        self.coordinator
            .groups
            .values()
            .next()
            .map(|entry| &entry.group)
    }

    /// The type and state of the group, such as `classic Stable`.
    pub(super) fn state(&mut self) -> String {
        let listed: Vec<ListedGroup> = self.call(GroupCall::List).unwrap();
        let state = |group: &ListedGroup| format!("{} {}", group.group_type, group.group_state);
        listed.first().map_or("absent".to_owned(), state)
    }

    /// Gets a member ID, and sends the JoinGroup request with it.
    pub(super) fn start_join(&mut self) -> (StrBytes, Token) {
        let first: JoinGroupResponse = self.call(GroupCall::Join(join("", &[]))).unwrap();
        assert_eq!(first.error_code, KafkaErrorCode::MEMBER_ID_REQUIRED.code());
        let token = self.send(GroupCall::Join(join(&first.member_id, &[])));
        (first.member_id, token)
    }

    pub(super) fn joined(&mut self, token: Token) -> JoinGroupResponse {
        self.response(token).expect("the join is complete").unwrap()
    }

    /// Makes a stable classic group of generation 1, whose one member has all of `t`.
    pub(super) fn stable_classic(&mut self) -> StrBytes {
        let (id, token) = self.start_join();
        assert_eq!(self.joined(token).generation_id, 1);
        self.call::<SyncGroupResponse>(sync(&id, 1, &[(&id, &[0, 1, 2, 3])]))
            .unwrap();
        id
    }

    pub(super) fn heartbeat(&mut self, id: &str, generation: i32) -> Outcome<()> {
        let request = HeartbeatRequest::default().with_member_id(text(id));
        self.call(GroupCall::Heartbeat(request.with_generation_id(generation)))
    }

    /// Sends a KIP-848 heartbeat. Returns the epoch, and the assignment if the response has one.
    pub(super) fn beat(
        &mut self,
        request: ConsumerGroupHeartbeatRequest,
    ) -> Outcome<(i32, Option<Vec<i32>>)> {
        let response: ConsumerGroupHeartbeatResponse =
            self.call(GroupCall::ConsumerHeartbeat(request))?;
        let topics = response
            .assignment
            .map(|assignment| assignment.topic_partitions);
        let partitions =
            topics.map(|topics| topics.into_iter().flat_map(|it| it.partitions).collect());
        Ok((response.member_epoch, partitions))
    }

    pub(super) fn commit(&mut self, request: OffsetCommitRequest) -> Outcome<()> {
        let response: OffsetCommitResponse = self.call(GroupCall::CommitOffsets(request))?;
        KafkaErrorCode::error_of(response.topics[0].partitions[0].error_code).map_or(Ok(()), Err)
    }

    pub(super) fn offset(&self, topic: &str) -> Option<i64> {
        Some(self.group()?.offsets.get(topic, 0)?.offset)
    }
}

fn of_t(partitions: &[i32]) -> Vec<(String, Vec<i32>)> {
    vec![("t".to_owned(), partitions.to_vec())]
}

pub(super) fn join(id: &str, owned: &[i32]) -> JoinGroupRequest {
    let subscription = Subscription {
        version: 1,
        topics: vec!["t".to_owned()],
        owned: of_t(owned),
        ..Subscription::default()
    };
    let protocol = JoinGroupRequestProtocol::default().with_name(text("range"));
    JoinGroupRequest::default()
        .with_member_id(text(id))
        .with_session_timeout_ms(SESSION_MS)
        .with_rebalance_timeout_ms(REBALANCE_MS)
        .with_protocol_type(text("consumer"))
        .with_protocols(vec![protocol.with_metadata(subscription.encode())])
}

pub(super) fn sync(id: &str, generation: i32, assignments: &[(&str, &[i32])]) -> GroupCall {
    let assignments = assignments.iter().map(|(id, partitions)| {
        let assignment = Assignment {
            partitions: of_t(partitions),
            ..Assignment::default()
        };
        SyncGroupRequestAssignment::default()
            .with_member_id(text(id))
            .with_assignment(assignment.encode())
    });
    let request = SyncGroupRequest::default().with_member_id(text(id));
    GroupCall::Sync(
        request
            .with_generation_id(generation)
            .with_assignments(assignments.collect()),
    )
}

pub(super) fn assigned(bytes: &Bytes) -> Vec<i32> {
    let topics = Assignment::decode(bytes).unwrap_or_default().partitions;
    topics
        .into_iter()
        .flat_map(|(_, partitions)| partitions)
        .collect()
}

pub(super) fn leave(id: &str) -> GroupCall {
    let member = MemberIdentity::default().with_member_id(text(id));
    GroupCall::Leave(LeaveGroupRequest::default().with_members(vec![member]))
}

/// A KIP-848 heartbeat that reports partitions of `t`. With epoch 0 it subscribes to `t`.
pub(super) fn beat(id: &str, epoch: i32, owned: &[i32]) -> ConsumerGroupHeartbeatRequest {
    let of_t = TopicPartitions::default()
        .with_topic_id(to_uuid(T))
        .with_partitions(owned.to_vec());
    let request = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(GroupId(text("g")))
        .with_member_id(text(id))
        .with_member_epoch(epoch);
    match epoch {
        0 => request
            .with_rebalance_timeout_ms(REBALANCE_MS)
            .with_subscribed_topic_names(Some(vec![TopicName(text("t"))]))
            .with_topic_partitions(Some(Vec::new())),
        _ => request.with_topic_partitions(Some(vec![of_t])),
    }
}

/// Commits an offset of partition 0.
pub(super) fn commit(id: &str, generation: i32, topic: &str, offset: i64) -> OffsetCommitRequest {
    let partition = OffsetCommitRequestPartition::default().with_committed_offset(offset);
    let topic = OffsetCommitRequestTopic::default().with_name(TopicName(text(topic)));
    OffsetCommitRequest::default()
        .with_member_id(text(id))
        .with_generation_id_or_member_epoch(generation)
        .with_topics(vec![topic.with_partitions(vec![partition])])
}
