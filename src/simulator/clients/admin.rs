//! The administrator, the only client that creates and deletes the planned topics. It repeats a
//! call until the outcome is known. Earlier attempts may still be applied while the same broker
//! runs, so it then leaves the name alone until the next broker starts.

use ringlog_client::client::{Admin, ClientError, OffsetSpec};
use ringlog_protocol::types::{KafkaErrorCode, Offset, TopicId};

use super::cast::Cast;
use super::{growth, settings};
use crate::checker::{Invariant, NameState, Seen, TopicListing};
use crate::scenario::TopicPlan;
use crate::tally::State;

/// Longest pause between two calls, ms.
const PAUSE_MS_MAX: u64 = 25;

pub(super) async fn run(cast: Cast) {
    let client = cast.connect(cast.options(5)).await;
    let admin = Administrator {
        admin: Admin::new(&client),
        cast,
    };
    for plan in admin.cast.ledger.scenario.topics.clone() {
        admin.create(&plan).await;
    }
    while !admin.cast.is_over() {
        admin.cast.ledger.step();
        admin.step().await;
        admin.cast.pause(PAUSE_MS_MAX).await;
    }
}

/// Lists all topics and checks the list; used by the administrator and by the last inspection.
pub(super) async fn list(cast: &Cast, admin: &Admin) -> Result<(), ClientError> {
    let ledger = &cast.ledger;
    let (alive, gone) = {
        let topics = ledger.topics.borrow();
        (topics.alive(), topics.gone())
    };
    cast.note(|| "lists".to_owned());
    let views = admin.describe_topics(None).await?;
    cast.note(|| format!("lists {views:?}"));
    let listings: Vec<_> = views
        .iter()
        .filter(|view| !view.error.is_error())
        .filter(|view| !ledger.scenario.groups.owns(&view.name))
        .filter(|view| *view.name != *crate::compaction::TOPIC)
        .map(|view| TopicListing {
            name: view.name.to_string(),
            topic_id: view.topic_id,
            partition_count: view.partitions.len(),
        })
        .collect();
    let checked = ledger.topics.borrow().check_list(&listings, &alive, &gone);
    for listing in ledger.check(checked).unwrap_or_default() {
        appeared(cast, &listing);
    }
    let mut topics = ledger.topics.borrow_mut();
    for listing in &listings {
        topics.has_partitions(listing.topic_id, listing.partition_count);
    }
    Ok(())
}

/// Records a topic that exists although its creation was not acknowledged.
fn appeared(cast: &Cast, listing: &TopicListing) {
    let ledger = &cast.ledger;
    let is_auto = ledger.scenario.auto_topics.contains(&listing.name);
    ledger.reached(if is_auto {
        State::TopicAutoCreated
    } else {
        State::TopicCreated
    });
    created(cast, listing);
}

fn created(cast: &Cast, listing: &TopicListing) {
    let ledger = &cast.ledger;
    let expected = ledger.scenario.expected(&listing.name);
    let Some((partition_count, is_power_safe)) = expected else {
        return ledger.violated(Invariant::Topics.broken(format!(
            "the creation of {} was never requested",
            listing.name
        )));
    };
    let mut topics = ledger.topics.borrow_mut();
    ledger.check(topics.created(listing, partition_count, is_power_safe));
}

/// A deletion under a regular load keeps fewer records than this, as at a retention limit.
const REGULAR_KEPT_COUNT_MAX: u64 = 64;

pub(super) struct Administrator {
    pub(super) cast: Cast,
    pub(super) admin: Admin,
}

impl Administrator {
    async fn step(&self) {
        let ledger = &self.cast.ledger;
        let plans = &ledger.scenario.topics;
        let plan = plans[ledger.below(plans.len() as u64) as usize].clone();
        let is_alive = ledger.name_state(&plan.name).is_some();
        // With turnover, a log lasts long and loses many segments.
        let has_turnover = ledger.scenario.has_turnover();
        match ledger.below(13) {
            0 | 8 | 9 if is_alive && has_turnover => self.delete_records(&plan).await,
            // More partitions would thin the load, and settings would change or reject its batches.
            7 | 10..=12 if is_alive && ledger.scenario.regular.is_some() => {
                self.delete_records(&plan).await
            }
            12 if ledger.scenario.regular.is_some() => {}
            0 if is_alive && ledger.scenario.groups.keeps(&plan.name) => {}
            0 if is_alive && self.may_touch(&plan.name) => {
                self.delete(&plan.name).await;
                if !ledger.one_in(4) && self.may_touch(&plan.name) {
                    self.cast.pause(PAUSE_MS_MAX).await;
                    self.create(&plan).await;
                }
            }
            1..=3 => {
                // The call fails if the broker does, and the next one checks the list.
                let _ = list(&self.cast, &self.admin).await;
            }
            4 | 5 if is_alive => self.list_offsets(&plan.name).await,
            6 if is_alive => self.delete_records(&plan).await,
            7 if is_alive => growth::grow(&self.cast, &self.admin, &plan.name).await,
            11 if is_alive && ledger.store.is_some() && ledger.one_in(2) => {
                settings::switch_tiering(&self.cast, &self.admin, &plan.name).await;
            }
            10 | 11 if is_alive => {
                settings::change_topic(&self.cast, &self.admin, &plan.name).await;
            }
            12 => settings::change_brokers(&self.cast, &self.admin).await,
            _ if !is_alive && self.may_touch(&plan.name) => self.create(&plan).await,
            _ => {}
        }
    }

    /// Whether nothing that was sent before may still create or delete the topic.
    fn may_touch(&self, name: &str) -> bool {
        let ledger = &self.cast.ledger;
        let topics = ledger.topics.borrow();
        !topics.may_change_by_itself(name, ledger.incarnation.get())
    }

    /// Records that a creation or deletion has an unknown outcome, and may still be applied.
    fn got_no_response(&self, name: &str) {
        let ledger = &self.cast.ledger;
        let mut topics = ledger.topics.borrow_mut();
        topics.got_no_response(name, ledger.incarnation.get());
    }

    pub(super) async fn create(&self, plan: &TopicPlan) {
        let ledger = &self.cast.ledger;
        let generation = ledger.topics.borrow().generation(&plan.name);
        let mut is_unknown = false;
        while ledger.name_state(&plan.name).is_none() && !self.has_stopped() {
            ledger.topics.borrow_mut().creating(&plan.name);
            let topic = plan.new_topic();
            let called = self.admin.create_topics(&[topic], false).await;
            let result = called.and_then(|mut results| results.remove(0).result);
            let name = &plan.name;
            self.cast.note(|| format!("creates {name}: {result:?}"));
            let code = result.as_ref().err().and_then(ClientError::broker_code);
            match result {
                Ok(topic_id) => self.acknowledged(plan, topic_id),
                Err(_) if code == Some(KafkaErrorCode::TOPIC_ALREADY_EXISTS) => {
                    if !is_unknown {
                        let name = &plan.name;
                        ledger.violated(
                            Invariant::Topics
                                .broken(format!("{name} exists, but no client created it")),
                        );
                    }
                    let _ = list(&self.cast, &self.admin).await;
                }
                Err(_) => {
                    self.got_no_response(&plan.name);
                    if !std::mem::replace(&mut is_unknown, true) {
                        ledger.reached(State::CreationUnknown);
                    }
                    self.cast.pause(PAUSE_MS_MAX).await;
                }
            }
        }
        if generation > 0 && ledger.name_state(&plan.name).is_some() {
            ledger.reached(State::TopicRecreatedUnderLoad);
        }
    }

    fn acknowledged(&self, plan: &TopicPlan, topic_id: TopicId) {
        self.cast.ledger.reached(State::TopicCreated);
        let listing = TopicListing {
            name: plan.name.clone(),
            topic_id,
            partition_count: plan.partition_count as usize,
        };
        created(&self.cast, &listing);
    }

    pub(super) async fn delete(&self, name: &str) {
        let ledger = &self.cast.ledger;
        if let (Some(store), Some(state)) = (&ledger.store, ledger.name_state(name)) {
            store.permit_removal(state.topic_id);
        }
        ledger.topics.borrow_mut().deleting(name);
        let mut is_unknown = false;
        while !self.has_stopped() {
            let called = self.admin.delete_topics(&[name]).await;
            let result = called.and_then(|mut results| results.remove(0).result);
            let code = result.as_ref().err().and_then(ClientError::broker_code);
            self.cast.note(|| format!("deletes {name}: {result:?}"));
            let is_gone = code == Some(KafkaErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
            if is_gone && !is_unknown {
                return ledger.violated(
                    Invariant::Topics
                        .broken(format!("{name} is missing, but no client deleted it")),
                );
            }
            if result.is_ok() || is_gone {
                ledger.topics.borrow_mut().deleted(name);
                return ledger.reached(State::TopicDeleted);
            }
            self.got_no_response(name);
            if !std::mem::replace(&mut is_unknown, true) {
                ledger.reached(State::DeletionUnknown);
            }
            self.cast.pause(PAUSE_MS_MAX).await;
        }
    }

    /// Deletes the oldest records of a random partition.
    async fn delete_records(&self, plan: &TopicPlan) {
        let ledger = &self.cast.ledger;
        let partition = ledger.below(plan.partition_count as u64) as i32;
        let draw_start = |end: Offset| match ledger.scenario.regular {
            Some(_) => (end - ledger.below(REGULAR_KEPT_COUNT_MAX) as i64).max(0),
            None => ledger.below(end as u64 + 1) as i64,
        };
        self.raise_start(&plan.name, partition, draw_start).await;
    }

    /// Deletes the records below the offset that `start_of` returns for the partition's end.
    pub(super) async fn raise_start(
        &self,
        name: &str,
        partition: i32,
        start_of: impl FnOnce(Offset) -> Offset,
    ) {
        let ledger = &self.cast.ledger;
        let Some(NameState { topic_id, .. }) = ledger.name_state(name) else {
            return;
        };
        let (before, known) = {
            let mut topics = ledger.topics.borrow_mut();
            let found = topics.partition_mut(topic_id, partition);
            let Some(checker) = ledger.check(found) else {
                return;
            };
            let before = start_of(checker.end_floor());
            checker.deleting(before);
            (before, checker.known_bounds())
        };
        let asked = [(partition, Some(before))];
        let called = self.admin.delete_records(name, &asked).await;
        self.cast
            .note(|| format!("deletes records of {name}-{partition} before {before}: {called:?}"));
        let mut topics = ledger.topics.borrow_mut();
        let Ok([Ok(start)]) = called.as_deref() else {
            return topics.deletion_strayed(name, before);
        };
        let found = topics.partition_mut(topic_id, partition);
        let deleted = found.and_then(|checker| checker.deleted(before, *start, known));
        ledger.check(deleted.map_err(|fault| topics.named(topic_id, partition, fault)));
        ledger.reached(State::RecordsDeleted);
    }

    /// Checks that no partition's high watermark has decreased, and that each log starts where
    /// deletions have left it.
    pub(super) async fn list_offsets(&self, name: &str) {
        let ledger = &self.cast.ledger;
        let Some(state) = ledger.name_state(name) else {
            return;
        };
        let losses = ledger.loss_count.get();
        // Use one call per lookup, because a call may name each partition only once.
        let asked: Vec<_> = {
            let topics = ledger.topics.borrow();
            let topic = topics.get(state.topic_id).expect("a name's topic is known");
            let partitions = (0..).zip(&topic.partitions);
            let specs = partitions.flat_map(|(partition, checker)| {
                let known = checker.known_bounds();
                [OffsetSpec::Latest, OffsetSpec::Earliest].map(|spec| (partition, spec, known))
            });
            specs.collect()
        };
        for (partition, spec, known) in asked {
            let listed = self.admin.list_offsets(name, &[(partition, spec)]).await;
            let Ok([Some(offset)]) = listed.as_deref() else {
                return;
            };
            let is_comparable =
                ledger.name_state(name) == Some(state) && ledger.loss_count.get() == losses;
            if !is_comparable {
                return;
            }
            let mut topics = ledger.topics.borrow_mut();
            let survives = topics.survives(state.topic_id, Seen::Read);
            let Some(checker) = ledger.check(topics.partition_mut(state.topic_id, partition))
            else {
                return;
            };
            let checked = match spec {
                OffsetSpec::Earliest => checker.observe_start(*offset, known),
                OffsetSpec::Latest => checker.observe_end(*offset, known.end, survives),
                _ => Ok(()),
            };
            let named = checked.map_err(|fault| topics.named(state.topic_id, partition, fault));
            ledger.check(named);
        }
        ledger.reached(State::ListedOffsets);
    }

    /// Returns whether a violation has been found, so that continuing is pointless.
    fn has_stopped(&self) -> bool {
        self.cast.ledger.is_violated()
    }
}
