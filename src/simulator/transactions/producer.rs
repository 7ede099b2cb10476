//! What producers do: they commit, abort, stall, restart, compete for an ID and send late requests.

use std::rc::Rc;

use ringlog_protocol::messages::ProduceRequest;
use ringlog_protocol::types::NodeId;

use super::event::Event;
use super::history::TransactionNumber;
use super::link::{Link, Target};
use super::plan::{GROUP_COUNT, Policy};
use super::session::{Batch, Failure, Session, new_batch, produce_code};
use crate::Invariant;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Intent {
    Commit,
    /// Commits after a pause that may exceed the transaction's timeout.
    CommitLate,
    Abort,
    /// Aborts while a write is still in flight.
    AbortEarly,
    Abandon,
}

/// What a transaction has written.
#[derive(Default)]
struct Written {
    batches: Vec<Batch>,
    group: Option<usize>,
}

struct Producer {
    session: Session,
    /// Whether the next transaction can begin without InitProducerId.
    is_ready: bool,
}

/// Runs transactions until one commits after the fault phase.
pub(super) async fn run(link: Link, id: usize) {
    let world = Rc::clone(&link.world);
    let mut producer = Producer::new(link, id);
    while !world.host.is_healed() {
        producer.run_any().await;
    }
    // A partition that has lost a marker or an epoch may reject this producer for good.
    while !world.may_lose_anything() && !producer.run(Intent::Commit).await {
        producer.session.link.back_off().await;
    }
    if world.one_in(2) {
        // Only its timeout can end this transaction.
        producer.run(Intent::Abandon).await;
    }
    producer.finish().await;
}

/// Takes over a transactional ID from time to time, which makes its other producer a zombie.
pub(super) async fn run_rival(link: Link, id: usize) {
    let world = Rc::clone(&link.world);
    let mut producer = Producer::new(link, id);
    while !world.host.is_healed() {
        producer.restart();
        for _ in 0..=world.below(4) {
            producer.run_any().await;
        }
        producer.session.link.sleep_up_to(&[300, 3_000]).await;
    }
    producer.finish().await;
}

/// Writes records outside of transactions with `acks=1`, once each.
pub(super) async fn run_plain(mut link: Link) {
    let mut partitions = link.world.partitions();
    partitions.retain(|it| link.world.policy(*it) != Policy::Compaction);
    while !link.world.host.is_healed() {
        link.sleep_up_to(&[300]).await;
        let batch = new_batch(&link, link.world.pick(&partitions), None);
        let target = Target::Leader(batch.partition);
        if let Some(node) = link.route(target).await
            && let Some(response) = link.call(node, 12, &batch.request).await
        {
            let _ = link.result::<ProduceRequest>(target, produce_code(&response), &[]);
        }
    }
}

impl Producer {
    fn new(link: Link, id: usize) -> Producer {
        Producer {
            session: Session::new(link, id),
            is_ready: false,
        }
    }

    fn restart(&mut self) {
        self.session.restart();
        self.is_ready = false;
    }

    async fn finish(self) {
        for task in self.session.late_requests {
            task.await;
        }
    }

    async fn run_any(&mut self) {
        let intent = match self.session.link.world.below(32) {
            0 => Intent::Abandon,
            1 => Intent::CommitLate,
            2..=6 => Intent::Abort,
            7..=10 => Intent::AbortEarly,
            _ => Intent::Commit,
        };
        self.run(intent).await;
        self.session.link.sleep_up_to(&[1, 1, 50, 300]).await;
    }

    fn is_fenced(&self) -> bool {
        let history = self.session.link.world.history.borrow();
        history.is_fenced(self.session.identity)
    }

    /// Gets an epoch if necessary, and returns whether a transaction can begin.
    async fn prepare(&mut self) -> bool {
        let is_zombie = self.session.identity.epoch >= 0 && self.is_fenced();
        if self.is_ready || (is_zombie && self.session.link.world.one_in(2)) {
            return true;
        }
        match self.session.initialize().await {
            Ok(()) => return true,
            Err(Failure::GaveUp) => {}
            Err(_) => self.restart(),
        }
        false
    }

    /// Runs one transaction, and returns whether its commit was acknowledged.
    async fn run(&mut self, intent: Intent) -> bool {
        if !self.prepare().await {
            return false;
        }
        self.is_ready = false;
        let (world, identity) = (Rc::clone(&self.session.link.world), self.session.identity);
        world.host.step();
        let number = world.history.borrow_mut().begin(identity);
        let is_v2 = self.session.is_v2;
        self.session.link.log(format_args!(
            "transaction {number} of {identity:?} begins: {intent:?}, version 2: {is_v2}"
        ));
        let written = self.write(number, intent).await;
        if matches!(intent, Intent::CommitLate | Intent::Abandon) {
            let limit_ms = 2 * self.session.timeout_ms;
            self.session.link.sleep_up_to(&[20, limit_ms]).await;
        }
        if intent == Intent::Abandon {
            world.count(Event::Abandoned);
            self.restart();
            return false;
        }
        // A zombie tries to commit even if its writes failed.
        let may_commit = written.is_ok() || self.is_fenced();
        let is_commit = may_commit && matches!(intent, Intent::Commit | Intent::CommitLate);
        let is_intact = written.is_ok();
        let has_ended = self.end(number, is_commit, written.ok()).await;
        // In the old protocol, only a new epoch resets sequence numbers and stops late requests.
        self.is_ready = has_ended && (is_v2 || (is_intact && !self.session.has_stray_request));
        if has_ended && is_commit {
            world.host.committed(identity.id);
        }
        has_ended && is_commit
    }

    async fn write(
        &mut self,
        number: TransactionNumber,
        intent: Intent,
    ) -> Result<Written, Failure> {
        let (session, mut written) = (&mut self.session, Written::default());
        let world = Rc::clone(&session.link.world);
        let partitions = world.partitions();
        let mut group = (!world.one_in(3)).then(|| world.below(GROUP_COUNT as u64) as usize);
        let late_group = group.take_if(|_| intent == Intent::AbortEarly && world.one_in(2));
        for _ in 0..world.below(3) + u64::from(group.is_none()) {
            let partition = world.pick(&partitions);
            session.add_partition(partition).await?;
            let batches = (0..world.pick(&[1, 1, 2, 4])).map(|_| session.batch(number, partition));
            let batches: Vec<_> = batches.collect();
            session.produce(&batches).await?;
            if batches.len() > 1 {
                world.count(Event::Pipelined);
            }
            written.batches.extend(batches);
            session.link.sleep_up_to(&[1, 1, 40]).await;
        }
        if let Some(group) = group {
            session.add_group(group).await?;
            session.commit_offset(number, group).await?;
            written.group = Some(group);
        }
        if let Some(group) = late_group {
            session.add_group(group).await?;
            session.commit_offset_late(number, group);
        } else if intent == Intent::AbortEarly {
            let partition = world.pick(&partitions);
            session.add_partition(partition).await?;
            let batch = session.batch(number, partition);
            session.produce_late(batch);
        }
        session.link.sleep_up_to(&[1, 1, 40]).await;
        Ok(written)
    }

    /// Sends EndTxn, and returns whether it was acknowledged.
    async fn end(
        &mut self,
        number: TransactionNumber,
        is_commit: bool,
        written: Option<Written>,
    ) -> bool {
        let world = Rc::clone(&self.session.link.world);
        world.observe(|history| {
            if is_commit {
                history.request_commit(number);
                Ok(())
            } else {
                history.aborted(number, || "its producer aborted it".to_owned())
            }
        });
        let is_zombie = self.is_fenced();
        let mut result = self.session.end(is_commit).await;
        self.session.link.log(format_args!(
            "transaction {number} ends, commit: {is_commit}: {result:?}"
        ));
        // A deposed coordinator can take the request for a retry of an earlier one of this epoch.
        if (!self.session.is_v2 || is_zombie) && result.is_ok_and(|it| !self.is_current(it.0)) {
            result = Err(Failure::GaveUp);
        }
        world.count(match result {
            Ok(_) if !is_commit => Event::Aborted,
            Err(_) if !is_commit => return false,
            Ok(_) if self.session.is_v2 => Event::CommittedV2,
            Ok(_) => Event::CommittedOld,
            Err(Failure::Rejected(_)) if is_zombie => Event::ZombieRejected,
            Err(Failure::Rejected(_)) => Event::CommitRejected,
            Err(_) => Event::UnknownOutcome,
        });
        world.observe(|history| match result {
            Ok(_) if is_commit => history.committed(number, || "EndTxn succeeded".to_owned()),
            Err(Failure::Rejected(error)) => history.aborted(number, || {
                format!("EndTxn failed with {}", error.camel_case_name())
            }),
            _ => Ok(()),
        });
        let Ok((_, (producer_id, epoch))) = result else {
            return false;
        };
        self.repeat_requests(number, is_commit, written).await;
        if self.session.is_v2 {
            self.session.adopt(producer_id, epoch);
        }
        true
    }

    fn is_current(&self, coordinator: NodeId) -> bool {
        let world = &self.session.link.world;
        let partition = world.state_partition(self.session.identity.id);
        world.host.epoch_led_by(coordinator, partition).is_some()
    }

    /// Sometimes sends requests of a transaction again after it has ended.
    async fn repeat_requests(
        &mut self,
        number: TransactionNumber,
        is_commit: bool,
        written: Option<Written>,
    ) {
        let world = Rc::clone(&self.session.link.world);
        let mut written = written.unwrap_or_default();
        let session = &mut self.session;
        match (world.below(16), written.batches.pop(), written.group) {
            (0, Some(batch), _) => session.produce_late(batch),
            (1, _, Some(group)) => session.commit_offset_late(number, group),
            (2 | 3, ..) if session.is_v2 => session.end_late(is_commit),
            (4 | 5, ..) => {
                // The producer acts as if the response had been lost.
                session.link.sleep_up_to(&[1, 20, 200]).await;
                let (result, identity) = (session.end(is_commit).await, session.identity);
                world.count(Event::EndRepeated);
                let is_alone = !world.plan.has_rival[identity.id] && !session.has_stray_init;
                // In the old protocol, a stray request may have started another transaction.
                if let Err(Failure::Rejected(error)) = result
                    && is_alone
                    && (session.is_v2 || !session.has_stray_request)
                {
                    let text = format!(
                        "a repeated EndTxn of {identity:?} failed with {}",
                        error.camel_case_name()
                    );
                    world.fail(Invariant::NotRefused.broken(text));
                }
            }
            _ => {}
        }
    }
}
