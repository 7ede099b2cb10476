//! Tests of the gate: the races between writes, enlistments and markers.

use ringlog_protocol::types::KafkaErrorCode;

use super::*;

const PRODUCER: ProducerId = 7;

/// A partition with one producer. A write is its epoch and a name.
struct Partition {
    gate: TransactionGate<(ProducerEpoch, char)>,
    status: TransactionStatus,
    leader_epoch: LeaderEpoch,
    /// The names of the appended writes, and `|` for each marker.
    log: String,
    rejected: Vec<(char, KafkaErrorCode)>,
    /// The epoch of the enlistment in progress.
    asked: Option<ProducerEpoch>,
}

impl Partition {
    fn new() -> Partition {
        Partition {
            gate: TransactionGate::default(),
            status: TransactionStatus::UNKNOWN,
            leader_epoch: 0,
            log: String::new(),
            rejected: Vec::new(),
            asked: None,
        }
    }

    /// A partition where write `a` has opened a transaction.
    fn open(epoch: ProducerEpoch) -> Partition {
        let mut it = Partition::new();
        it.write(epoch, 'a');
        it.respond(Ok(()));
        it
    }

    fn write(&mut self, epoch: ProducerEpoch, name: char) {
        self.submit((epoch, name), None);
    }

    fn submit(&mut self, (epoch, name): (ProducerEpoch, char), verdict: Option<Verdict>) {
        let producer = (PRODUCER, epoch);
        match self.gate.admit(producer, self.status, verdict) {
            Admission::Append => {
                (self.status.producer_epoch, self.status.is_open) = (epoch, true);
                self.log.push(name);
            }
            Admission::Reject(error) => self.rejected.push((name, error)),
            Admission::Wait => {
                if self.gate.wait(producer, self.leader_epoch, (epoch, name)) {
                    assert_eq!(self.asked.replace(epoch), None);
                }
            }
        }
    }

    fn respond(&mut self, response: Verdict) {
        self.asked.take().expect("the coordinator was asked");
        let leader_epoch = Some(self.leader_epoch);
        for (write, verdict) in self.gate.finish(PRODUCER, leader_epoch, response) {
            self.submit(write, verdict);
        }
    }

    fn end(&mut self, marker: TransactionMarker) -> Result<(), KafkaErrorCode> {
        if self.gate.admit_marker(&marker, self.status)? {
            self.status = TransactionStatus {
                producer_epoch: marker.producer_epoch,
                coordinator_epoch: marker.coordinator_epoch,
                is_open: false,
            };
            self.log.push('|');
        }
        Ok(())
    }
}

fn marker(producer_epoch: ProducerEpoch, is_epoch_bumped: bool) -> TransactionMarker {
    TransactionMarker {
        producer_id: PRODUCER,
        producer_epoch,
        coordinator_epoch: 3,
        is_commit: true,
        is_epoch_bumped,
    }
}

#[test]
fn one_enlistment_serves_a_transaction_and_holds_up_only_its_producer() {
    let mut it = Partition::new();
    it.write(0, 'a');
    it.write(0, 'b');
    let open = Partition::open(0).status;
    assert_eq!(it.gate.admit((8, 0), open, None), Admission::Append);
    assert_eq!(it.log, "");
    it.respond(Ok(()));
    it.write(0, 'c');
    assert_eq!((it.log.as_str(), it.asked), ("abc", None));
}

#[test]
fn a_marker_during_the_enlistment_fails_the_late_write() {
    for (marker, error) in [
        (marker(0, false), KafkaErrorCode::CONCURRENT_TRANSACTIONS),
        (marker(1, true), KafkaErrorCode::INVALID_PRODUCER_EPOCH),
    ] {
        let mut it = Partition::new();
        it.write(0, 'a');
        it.end(marker).unwrap();
        it.respond(Ok(()));
        assert_eq!((it.log.as_str(), it.rejected), ("|", vec![('a', error)]));
    }
}

#[test]
fn a_new_leader_epoch_during_the_enlistment_fails_the_write() {
    let mut it = Partition::new();
    it.write(0, 'a');
    it.leader_epoch = 2;
    it.respond(Ok(()));
    assert_eq!(it.rejected, [('a', KafkaErrorCode::NOT_LEADER_OR_FOLLOWER)]);
}

#[test]
fn the_next_transaction_begins_after_the_previous_marker() {
    let mut it = Partition::open(0);
    it.write(1, 'b');
    it.end(marker(1, true)).unwrap();
    it.respond(Ok(()));
    assert_eq!(it.log, "a|b");
    it.write(2, 'c');
    it.respond(Ok(()));
    assert_eq!(
        it.rejected,
        [('c', KafkaErrorCode::CONCURRENT_TRANSACTIONS)]
    );
}

#[test]
fn a_duplicate_marker_does_not_end_the_next_transaction() {
    let mut it = Partition::open(1);
    assert_eq!(it.end(marker(1, true)), Ok(()));
    assert_eq!(it.log, "a");
    // An administrator aborts with the transaction's own epoch.
    assert_eq!(it.end(marker(1, false)), Ok(()));
    assert_eq!(it.log, "a|");
}

#[test]
fn markers_are_fenced_by_both_epochs() {
    let mut it = Partition::open(1);
    assert_eq!(
        it.end(marker(0, false)),
        Err(KafkaErrorCode::INVALID_PRODUCER_EPOCH)
    );
    it.end(marker(1, false)).unwrap();
    let zombie = TransactionMarker {
        coordinator_epoch: 2,
        ..marker(1, false)
    };
    assert_eq!(
        it.end(zombie),
        Err(KafkaErrorCode::TRANSACTION_COORDINATOR_FENCED)
    );
    assert_eq!(it.log, "a|");
}

#[test]
fn only_a_temporary_error_is_shared_with_later_writes() {
    let mut it = Partition::new();
    it.write(0, 'a');
    it.write(0, 'b');
    it.write(1, 'c');
    it.write(1, 'd');
    it.respond(Err(KafkaErrorCode::NOT_COORDINATOR));
    assert_eq!(it.asked, Some(1));
    it.respond(Err(KafkaErrorCode::TRANSACTION_ABORTABLE));
    it.respond(Ok(()));
    let errors = [
        KafkaErrorCode::NOT_COORDINATOR,
        KafkaErrorCode::NOT_COORDINATOR,
        KafkaErrorCode::TRANSACTION_ABORTABLE,
    ];
    assert_eq!(it.rejected, Vec::from_iter("abc".chars().zip(errors)));
    assert_eq!(it.log, "d");
}

#[test]
fn waiting_writes_are_bounded() {
    let mut it = Partition::new();
    (0..=WAITING_WRITES_MAX).for_each(|_| it.write(0, 'a'));
    assert_eq!(
        it.rejected,
        [('a', KafkaErrorCode::COORDINATOR_LOAD_IN_PROGRESS)]
    );
    it.respond(Ok(()));
    assert_eq!(it.log.len(), WAITING_WRITES_MAX);
}

/// A coordinator ends transactions at random moments, while writes of current and past epochs,
/// responses and repeated markers arrive late.
#[test]
fn no_order_of_events_leaves_a_transaction_hanging() {
    for seed in 0..400 {
        let (mut random, bumps) = (fastrand::Rng::with_seed(seed), seed % 2 == 0);
        let (mut it, mut epoch, mut is_added) = (Partition::new(), 0, false);
        let (mut response, mut unsent, mut sent) = (None, None, None);
        for _ in 0..200 {
            match random.u8(..7) {
                0 | 1 => it.write(random.i16(0.max(epoch - 1)..=epoch), 'w'),
                2 if response.is_none() && it.asked.is_some() => {
                    response = Some(if it.asked == Some(epoch) {
                        if unsent.is_some() {
                            Err(KafkaErrorCode::CONCURRENT_TRANSACTIONS)
                        } else if bumps || random.bool() {
                            Ok(())
                        } else {
                            Err(KafkaErrorCode::TRANSACTION_ABORTABLE)
                        }
                    } else {
                        Err(KafkaErrorCode::INVALID_PRODUCER_EPOCH)
                    });
                    is_added |= response == Some(Ok(()));
                }
                3 if response.is_some() => it.respond(response.take().unwrap()),
                4 if is_added => {
                    (epoch, is_added) = (epoch + i16::from(bumps), false);
                    unsent = Some(marker(epoch, bumps));
                }
                5 if unsent.is_some() => {
                    sent = unsent.take();
                    it.end(sent.unwrap()).unwrap();
                }
                6 if bumps && sent.is_some() => {
                    let was_open = it.status.is_open;
                    it.end(sent.unwrap()).unwrap();
                    assert_eq!(it.status.is_open, was_open, "seed {seed}");
                }
                _ => {}
            }
            let gets_marker = is_added || unsent.is_some();
            assert!(!it.status.is_open || gets_marker, "seed {seed}");
        }
        assert!(it.log.contains('|'), "seed {seed}");
    }
}
