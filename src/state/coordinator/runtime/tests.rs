//! Tests of the runtime, with a state machine that writes as many records as it is asked to.

use super::*;
use crate::coordinator::machine::{StoredRecord, Unreadable};

const TIMEOUT: Duration = Duration::from_secs(5);

struct Writer;

/// Writes `count` records of `size` bytes.
#[derive(Clone, Copy, Default)]
struct Write {
    count: usize,
    size: usize,
    may_split: bool,
}

const READ: Write = Write {
    count: 0,
    size: 0,
    may_split: false,
};
const SMALL: Write = Write { count: 1, ..READ };

impl StateMachine for Writer {
    type Request = Write;
    type Response = ();

    fn handle(&mut self, _: Now, token: Token, write: Write, output: &mut Output<()>) {
        for _ in 0..write.count {
            let (key, value) = (vec![1], Some(vec![0; write.size]));
            output.write(Record { key, value });
            if write.may_split {
                output.allow_split();
            }
        }
        output.respond(token, Ok(()));
    }

    fn on_metadata(
        &mut self,
        _: Now,
        _: Arc<MetadataImage>,
        _: &MetadataDelta,
        _: &mut Output<()>,
    ) {
    }

    fn check_invariants(&self) {}

    fn memory_size(&self) -> usize {
        0
    }

    fn on_timer(&mut self, _: Now, _: &mut Output<()>) {}

    fn next_deadline(&self) -> Monotonic {
        Monotonic::MAX
    }
}

impl Loader for Writer {
    type Machine = Writer;

    fn replay(&mut self, _: StoredRecord<'_>) -> Result<(), Unreadable> {
        Ok(())
    }

    fn end_transaction(&mut self, _: i64, _: bool) {}

    fn finish(self, _: Now, _: Arc<MetadataImage>, _: &mut Output<()>) -> Writer {
        self
    }
}

fn at(time: Duration) -> Now {
    Now {
        monotonic: Monotonic(0) + time,
        wall: 0,
        may_expire: true,
    }
}

fn start() -> (Runtime<Writer>, Now) {
    let now = at(Duration::ZERO);
    (Runtime::new(Writer, now, Arc::default(), TIMEOUT), now)
}

/// Appends everything, and returns the record count of each batch.
fn append(runtime: &mut Runtime<Writer>) -> Vec<i64> {
    let next = || {
        let (_, batch) = runtime.next_batch()?;
        runtime.batch_appended();
        Some(batch.offset_count())
    };
    std::iter::from_fn(next).collect()
}

fn responses(runtime: &mut Runtime<Writer>) -> Vec<(Token, bool)> {
    let all = std::iter::from_fn(|| runtime.next_response());
    all.map(|(token, outcome)| (token, outcome.is_ok()))
        .collect()
}

#[test]
fn writes_and_later_reads_wait_for_the_commit() {
    let (mut runtime, now) = start();
    runtime.handle(now, 1, READ);
    assert_eq!(responses(&mut runtime), [(1, true)]);
    runtime.handle(now, 2, SMALL);
    runtime.handle(now, 3, SMALL);
    assert_eq!(append(&mut runtime), [2]);
    runtime.handle(now, 4, READ);
    runtime.handle(now, 5, SMALL);
    assert_eq!(append(&mut runtime), [1]);
    assert_eq!(responses(&mut runtime), []);
    runtime.batch_committed(1);
    assert_eq!(responses(&mut runtime), [(2, true), (3, true), (4, true)]);
    runtime.batch_committed(2);
    assert_eq!(responses(&mut runtime), [(5, true)]);
    assert_eq!(runtime.next_deadline(), Monotonic::MAX);
}

#[test]
fn an_operation_is_split_only_where_it_allows() {
    let (mut runtime, now) = start();
    let large = Write {
        count: 5,
        size: BATCH_SIZE_MAX / 2,
        may_split: false,
    };
    runtime.handle(now, 1, SMALL);
    runtime.handle(now, 2, large);
    assert_eq!(append(&mut runtime), [1, 5]);
    let may_split = true;
    runtime.handle(now, 3, Write { may_split, ..large });
    assert_eq!(append(&mut runtime), [2, 2, 1]);
    runtime.batch_committed(4);
    assert_eq!(responses(&mut runtime), [(1, true), (2, true)]);
}

#[test]
fn a_stalled_log_fails_requests_until_it_commits() {
    let (mut runtime, now) = start();
    runtime.handle(now, 1, SMALL);
    let late = at(TIMEOUT);
    assert_eq!(runtime.next_deadline(), late.monotonic);
    runtime.on_timer(late);
    runtime.handle(late, 2, SMALL);
    assert_eq!(responses(&mut runtime), [(1, false), (2, false)]);
    assert_eq!(append(&mut runtime), [1]);
    runtime.batch_committed(1);
    runtime.handle(late, 3, READ);
    assert_eq!(responses(&mut runtime), [(3, true)]);
}

#[test]
fn uncommitted_records_are_bounded() {
    let (mut runtime, now) = start();
    let size = UNCOMMITTED_SIZE_MAX;
    runtime.handle(now, 1, Write { size, ..SMALL });
    runtime.handle(now, 2, SMALL);
    assert_eq!(responses(&mut runtime), [(2, false)]);
    assert_eq!(append(&mut runtime), [1]);
}

#[test]
fn a_transaction_has_its_own_batches_and_a_status_until_they_are_appended() {
    let (mut runtime, now) = start();
    let write = |runtime: &mut Runtime<Writer>, token, epoch| {
        runtime.update(now, |writer, output| {
            output.write_in_transaction(7, epoch);
            writer.handle(now, token, SMALL, output);
        });
    };
    runtime.handle(now, 1, SMALL);
    write(&mut runtime, 2, 0);
    runtime.update(now, |_, output| {
        output.write_marker(TransactionMarker {
            producer_id: 7,
            producer_epoch: 1,
            coordinator_epoch: 4,
            is_commit: true,
            is_epoch_bumped: true,
        });
        output.respond(3, Ok(()));
    });
    write(&mut runtime, 4, 1);
    runtime.handle(now, 5, SMALL);
    let expected = TransactionStatus {
        producer_epoch: 1,
        coordinator_epoch: 4,
        is_open: true,
    };
    let mut batches = Vec::new();
    while let Some((number, batch)) = runtime.next_batch() {
        let status = runtime.unappended_status(7);
        assert_eq!(status, (number <= 4).then_some(expected));
        let header = batch.header();
        batches.push((
            header.producer_epoch,
            header.is_transactional(),
            header.is_control(),
        ));
        runtime.batch_appended();
    }
    let (plain, marker) = ((-1, false, false), (1, true, true));
    let (first, second) = ((0, true, false), (1, true, false));
    assert_eq!(batches, [plain, first, marker, second, plain]);
    runtime.batch_committed(2);
    assert_eq!(responses(&mut runtime), [(1, true), (2, true)]);
    runtime.batch_committed(3);
    assert_eq!(responses(&mut runtime), [(3, true)]);
}
