//! What the transactional clients count.

use crate::tally::events;

events! {
    CommittedOld, "transaction: committed in the old protocol";
    CommittedV2, "transaction: committed in version 2";
    Aborted, "transaction: abort acknowledged";
    UnknownOutcome, "transaction: commit with an unknown outcome";
    Abandoned, "transaction: abandoned";
    CommitRejected, "transaction: commit rejected after a timeout or fencing";
    ZombieRejected, "transaction: zombie's commit rejected";
    EpochBumped, "transaction: epoch bumped by its producer";
    EndRepeated, "transaction: EndTxn repeated";
    Pipelined, "transaction: batches pipelined";
    LateAccepted, "transaction: late request accepted";
    LateRejected, "transaction: late request rejected";
    CommittedRead, "transaction: committed record read";
    AbortedSkipped, "transaction: aborted batch skipped";
    ReadHeldBack, "transaction: last stable offset below the high watermark";
    LogStartAdvanced, "transaction: read below the log start";
    Compacted, "transaction: read across a compacted range";
    StableOffset, "transaction: stable offset checked";
    UnstableOffset, "transaction: unstable offset withheld";
    Settled, "transaction: last stable offset reached the high watermark";
    Delivered, "queue: record delivered";
    Redelivered, "queue: record delivered again";
    LastDelivery, "queue: delivery count limit reached";
    Finished, "queue: acceptance or rejection confirmed";
    AcknowledgementFailed, "queue: acknowledgement failed";
    WorkerRestarted, "queue: worker restarted";
    DeadLetterCopy, "queue: dead letter with its record";
    DeadLetterOmission, "queue: dead letter without a value that was too large";
    QueueDrained, "queue: every committed record processed";
    LossPermitted, "transaction: partition that may lose records";
}
