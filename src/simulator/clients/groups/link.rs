//! A connection to the coordinator of one group, with access to that group's checkers.

use std::cell::RefMut;
use std::time::Duration;

use kafka_protocol::protocol::Request;
use ringlog_protocol::StrBytes;
use ringlog_protocol::messages::{FindCoordinatorRequest, GroupId, TopicName};
use ringlog_protocol::types::{KafkaErrorCode, TopicId};

use crate::checker::{GroupChecker, Invariant, Lifecycle, Tick, Violation, Window};
use crate::clients::cast::Cast;
use crate::group_plan::GroupPlan;
use crate::tally::State;
use crate::wire::{RESPONSE_TIME_MAX, Wire};

/// The shortest pause before a retry, in milliseconds.
const BACKOFF_MS: u64 = 10;

pub(super) fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

pub(super) fn topic_name(name: &str) -> TopicName {
    TopicName(text(name))
}

pub(super) struct Link {
    pub(super) cast: Cast,
    pub(super) group: usize,
    wire: Option<Wire>,
    /// Whether a request timed out and may still reach the broker.
    pub(super) has_timed_out: bool,
    /// The number of brokers that had started when the last request was sent.
    pub(super) sent_in_incarnation: u64,
}

impl Link {
    pub(super) fn new(cast: &Cast, group: usize) -> Link {
        Link {
            cast: cast.clone(),
            group,
            wire: None,
            has_timed_out: false,
            sent_in_incarnation: 0,
        }
    }

    pub(super) fn plan(&self) -> &GroupPlan {
        &self.cast.ledger.scenario.groups.groups[self.group]
    }

    pub(super) fn group_id(&self) -> GroupId {
        GroupId(text(&self.plan().id))
    }

    pub(super) fn checker(&self) -> RefMut<'_, GroupChecker> {
        let history = self.cast.ledger.groups.borrow_mut();
        RefMut::map(history, |history| history.group(self.group))
    }

    pub(super) fn tick(&self) -> Tick {
        self.cast.ledger.groups.borrow_mut().tick()
    }

    /// Ends the window of a request now.
    pub(super) fn window(&self, sent: Tick) -> Window {
        let received = self.tick();
        Window { sent, received }
    }

    /// Reports a violation with the group's ID.
    pub(super) fn check<T>(&self, result: Result<T, Violation>) -> Option<T> {
        let named = |v: Violation| (v.invariant).broken(format!("{}: {}", self.plan().id, v.text));
        self.cast.ledger.check(result.map_err(named))
    }

    pub(super) fn violated(&self, invariant: Invariant, text: String) {
        self.check::<()>(Err(invariant.broken(text)));
    }

    pub(super) fn reached(&self, state: State) {
        self.cast.ledger.reached(state);
    }

    pub(super) fn one_in(&self, count: u64) -> bool {
        self.cast.ledger.one_in(count)
    }

    /// Draws a version from `low` to `high`, both included. Half of the draws return `high`.
    pub(super) fn version(&self, low: i16, high: i16) -> i16 {
        if self.one_in(2) {
            high
        } else {
            low + self.cast.ledger.below((high - low + 1) as u64) as i16
        }
    }

    /// Sleeps for half of `ms` to one and a half times `ms`.
    pub(super) async fn sleep_about(&self, ms: u64) {
        let micros = ms * 500 + self.cast.ledger.below(ms * 1_000);
        self.cast.reactor.sleep(Duration::from_micros(micros)).await;
    }

    /// Returns the names of the topics that groups consume.
    pub(super) fn topic_names(&self) -> Vec<String> {
        let plans = self.cast.ledger.scenario.topics.iter();
        plans.map(|plan| plan.name.clone()).collect()
    }

    /// Returns a topic's ID and partition count, unless it is absent or being deleted.
    pub(super) fn topic(&self, name: &str) -> Option<(TopicId, i32)> {
        let topics = self.cast.ledger.topics.borrow();
        let topic_id = topics.state_of(name)?.topic_id;
        let topic = topics.get(topic_id)?;
        (topic.lifecycle == Lifecycle::Alive).then_some((topic_id, topic.partition_count as i32))
    }

    pub(super) fn topic_id(&self, name: &str) -> Option<TopicId> {
        self.topic(name).map(|(topic_id, _)| topic_id)
    }

    /// Returns a topic's name, unless it is unknown or being deleted.
    pub(super) fn name_of(&self, topic_id: TopicId) -> Option<String> {
        let topics = self.cast.ledger.topics.borrow();
        let topic = topics.get(topic_id)?;
        (topic.lifecycle == Lifecycle::Alive).then(|| topic.name.clone())
    }

    /// Connects if necessary. Returns whether there is a connection.
    pub(super) async fn connect(&mut self) -> bool {
        if self.wire.is_none() {
            let address = self.cast.ledger.scenario.address;
            self.wire = Wire::connect(&self.cast.reactor, address).await.ok();
        }
        if self.wire.is_none() {
            self.back_off().await;
        }
        self.wire.is_some()
    }

    /// Sends a request once. Returns `None` if no response arrived.
    pub(super) async fn call<R>(&mut self, version: i16, request: &R) -> Option<R::Response>
    where
        R: Request + std::fmt::Debug,
        R::Response: std::fmt::Debug,
    {
        self.sent_in_incarnation = self.cast.ledger.incarnation.get();
        if !self.connect().await {
            return None;
        }
        let sent = self.cast.reactor.now();
        let result = self.wire.as_mut()?.call(version, request).await;
        let response = self.check(result).and_then(Result::ok);
        let note = || {
            format!(
                "v{version} sent at {} ns: {request:?} -> {response:?}",
                sent.0
            )
        };
        self.cast.note(note);
        if response.is_none() {
            self.has_timed_out |= self.cast.reactor.now().since(sent) >= RESPONSE_TIME_MAX;
            self.disconnect();
        }
        response
    }

    /// Records that the last response came from a coordinator that has finished loading.
    pub(super) fn saw_loaded_coordinator(&self) {
        let mut checker = self.checker();
        checker.loaded_in_incarnation = checker.loaded_in_incarnation.max(self.sent_in_incarnation);
    }

    /// Backs off after an error that any group request may return. Any other error is a violation.
    pub(super) async fn failed(&mut self, api: &str, error: KafkaErrorCode) {
        match error {
            KafkaErrorCode::COORDINATOR_LOAD_IN_PROGRESS => self.reached(State::CoordinatorLoading),
            KafkaErrorCode::REQUEST_TIMED_OUT => {}
            KafkaErrorCode::NOT_COORDINATOR | KafkaErrorCode::COORDINATOR_NOT_AVAILABLE => {
                self.find_coordinator().await;
            }
            _ => self.violated(
                Invariant::NotRefused,
                format!("{api} returned {}", error.camel_case_name()),
            ),
        }
        self.back_off().await;
    }

    /// Asks for the coordinator, which makes the broker create `__consumer_offsets`.
    pub(super) async fn find_coordinator(&mut self) {
        let request = FindCoordinatorRequest::default().with_key(self.group_id().0);
        self.call(self.version(0, 3), &request).await;
    }

    pub(super) async fn back_off(&self) {
        self.sleep_about(2 * BACKOFF_MS).await;
        self.cast.pause(1).await;
    }

    fn disconnect(&mut self) {
        if let Some(wire) = self.wire.take() {
            wire.close();
        }
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.disconnect();
    }
}
