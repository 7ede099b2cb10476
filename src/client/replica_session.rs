//! Builds the requests of a follower's or a mirror's [`FetchSession`].

use ringlog_protocol::messages::FetchRequest;
use ringlog_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use ringlog_protocol::to_uuid;
use ringlog_protocol::types::{LeaderEpoch, Offset, TopicIdPartition};

use crate::client::FetchSession;

/// What a follower asks of one partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Position {
    pub leader_epoch: LeaderEpoch,
    pub offset: Offset,
    /// The epoch of the record before `offset`, or -1.
    pub last_epoch: LeaderEpoch,
    pub log_start_offset: Offset,
    pub size_max: i32,
}

pub type Session = FetchSession<TopicIdPartition, Position>;

impl Session {
    /// Builds the request for these positions, which are in the order of their partitions.
    pub fn request(&mut self, wanted: &[(TopicIdPartition, Position)]) -> FetchRequest {
        let mut request = self.empty_request();
        for &(partition, position) in wanted {
            if self.set(&partition, position) {
                add(&mut request.topics, partition, position);
            }
        }
        if self.partition_count() > wanted.len() {
            let is_wanted = |key: &TopicIdPartition, _: &Position| {
                wanted.binary_search_by_key(key, |(it, _)| *it).is_ok()
            };
            for (partition, _) in self.forget_unless(is_wanted) {
                forget(&mut request.forgotten_topics_data, partition);
            }
        }
        request
    }

    /// Builds a request that changes only these partitions, in their order, and drops those without
    /// a position. Returns `None` if the request must be a full one.
    pub fn request_changes(
        &mut self,
        changes: impl Iterator<Item = (TopicIdPartition, Option<Position>)>,
    ) -> Option<FetchRequest> {
        let mut request = self.is_open().then(|| self.empty_request())?;
        for (partition, position) in changes {
            match position {
                Some(new) if self.set(&partition, new) => add(&mut request.topics, partition, new),
                None if self.forget(&partition) => {
                    forget(&mut request.forgotten_topics_data, partition)
                }
                _ => {}
            }
        }
        Some(request)
    }

    fn empty_request(&mut self) -> FetchRequest {
        let (id, epoch) = self.begin_request();
        FetchRequest::default()
            .with_session_id(id)
            .with_session_epoch(epoch)
    }
}

fn add(topics: &mut Vec<FetchTopic>, of: TopicIdPartition, position: Position) {
    let topic_id = to_uuid(of.topic_id);
    let partition = FetchPartition::default()
        .with_partition(of.partition)
        .with_current_leader_epoch(position.leader_epoch)
        .with_fetch_offset(position.offset)
        .with_last_fetched_epoch(position.last_epoch)
        .with_log_start_offset(position.log_start_offset)
        .with_partition_max_bytes(position.size_max);
    match topics.last_mut().filter(|it| it.topic_id == topic_id) {
        Some(topic) => topic.partitions.push(partition),
        None => {
            let topic = FetchTopic::default().with_topic_id(topic_id);
            topics.push(topic.with_partitions(vec![partition]));
        }
    }
}

fn forget(topics: &mut Vec<ForgottenTopic>, of: TopicIdPartition) {
    let topic_id = to_uuid(of.topic_id);
    match topics.last_mut().filter(|it| it.topic_id == topic_id) {
        Some(topic) => topic.partitions.push(of.partition),
        None => {
            let topic = ForgottenTopic::default().with_topic_id(topic_id);
            topics.push(topic.with_partitions(vec![of.partition]));
        }
    }
}

#[cfg(test)]
mod tests {
    use ringlog_protocol::types::TopicId;

    use super::*;

    fn at(partition: i32, offset: Offset) -> (TopicIdPartition, Position) {
        let topic_id = TopicId([1; 16]);
        let position = Position {
            leader_epoch: 3,
            offset,
            last_epoch: 2,
            log_start_offset: 0,
            size_max: 100,
        };
        (
            TopicIdPartition {
                topic_id,
                partition,
            },
            position,
        )
    }

    fn listed(request: &FetchRequest) -> Vec<i32> {
        let partitions = request.topics.iter().flat_map(|it| &it.partitions);
        partitions.map(|it| it.partition).collect()
    }

    #[test]
    fn changes_give_the_same_request_as_all_positions() {
        let (mut whole, mut partial) = (Session::default(), Session::default());
        assert!(partial.request_changes(std::iter::empty()).is_none());
        for session in [&mut whole, &mut partial] {
            session.request(&[at(0, 5), at(1, 5), at(2, 5), at(3, 5)]);
            session.responded(9);
        }
        let kept = [at(1, 5), at(2, 6)].map(|it| (it.0, Some(it.1)));
        let dropped = [at(3, 0), at(4, 0)].map(|it| (it.0, None));
        assert_eq!(
            partial.request_changes(kept.into_iter().chain(dropped)),
            Some(whole.request(&[at(0, 5), at(1, 5), at(2, 6)]))
        );
        for (key, _) in (0..5).map(|it| at(it, 0)) {
            assert_eq!(partial.position(&key), whole.position(&key));
        }
    }

    #[test]
    fn requests_list_only_changes_until_the_session_restarts() {
        let mut session = Session::default();
        assert_eq!(
            listed(&session.request(&[at(0, 5), at(1, 5), at(2, 5)])),
            [0, 1, 2]
        );
        session.responded(9);
        let request = session.request(&[at(0, 5), at(1, 6), at(3, 0)]);
        assert_eq!((request.session_id, request.session_epoch), (9, 1));
        assert_eq!(listed(&request), [1, 3]);
        assert_eq!(request.forgotten_topics_data[0].partitions, [2]);
        session.restart();
        let request = session.request(&[at(0, 5), at(1, 6)]);
        assert_eq!((request.session_id, request.session_epoch), (9, 0));
        assert_eq!(listed(&request), [0, 1]);
        assert!(request.forgotten_topics_data.is_empty());
    }
}
