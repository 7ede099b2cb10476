//! Fixed requests of an idempotent producer. Each batch has one record, and `acks=all`.

use super::{ACKS_ALL, BATCHES_REMEMBERED, Cast, Lane, Target, produce_request};

#[derive(Clone, Copy, Debug)]
pub(crate) enum Write {
    /// This many batches, five at a time.
    Batches(usize),
    /// One batch, twice.
    Retry,
    /// Three batches, of which the third overtakes the second.
    Gap,
    /// Two batches whose responses the checker does not see.
    Unacknowledged,
    /// A Produce and a Fetch with the ID of a deleted topic.
    DeletedId,
}

pub(in crate::clients) async fn run(cast: Cast, write: Write) {
    let mut lane = Lane::new(cast);
    let mut target = lane.choose().await.expect("a topic and a producer ID");
    target.acks = ACKS_ALL;
    let add_batches = |lane: &Lane, target: &mut Target| {
        (0..BATCHES_REMEMBERED).for_each(|_| lane.add_batch(target, 1));
    };
    add_batches(&lane, &mut target);
    match write {
        Write::Batches(count) => {
            for _ in 0..count / BATCHES_REMEMBERED {
                let all = (0..BATCHES_REMEMBERED).collect();
                lane.deliver(&mut target, all).await;
                add_batches(&lane, &mut target);
            }
        }
        Write::Retry => {
            lane.deliver(&mut target, vec![0]).await;
            lane.deliver(&mut target, vec![0]).await;
        }
        Write::Gap => {
            lane.deliver(&mut target, vec![0]).await;
            send_unchecked(&mut lane, &target, 2).await;
            lane.deliver(&mut target, vec![1]).await;
        }
        Write::Unacknowledged => {
            send_unchecked(&mut lane, &target, 0).await;
            send_unchecked(&mut lane, &target, 1).await;
        }
        Write::DeletedId => lane.try_old_id().await,
    }
}

async fn send_unchecked(lane: &mut Lane, target: &Target, index: usize) {
    let batch = target.sent[index].bytes.clone();
    let (version, request) = produce_request(target.acks, target.topic_id, target.partition, batch);
    let wire = lane.wire().await.expect("the broker serves");
    assert!(matches!(wire.call(version, &request).await, Ok(Ok(_))));
}
