//! The faults, changes and checks that the mirror's simulation counts.

use crate::tally::events;

events! {
    SingleNode, "destination: one node";
    ThreeNodes, "destination: three nodes";
    Tiered, "destination: tiered";
    SourceFault, "fault: in the source";
    DestinationFault, "fault: in the destination";
    Disconnected, "fault: partition between the clusters";
    Denied, "fault: access denied";
    NodeMoved, "operator: node moved to another disk";
    MetadataRestored, "operator: metadata restored after the promotion";
    Paused, "operator: pause";
    GapsAccepted, "operator: gaps accepted";
    CopiedAgain, "operator: topic deleted and copied again";
    NodeRestored, "operator: backup restored after the promotion";
    TopicAdded, "source: topic added";
    PartitionAdded, "source: partition added";
    Trimmed, "source: records deleted";
    Purged, "source: purge passes the copy";
    FirstCopyPassed, "source: retention passes a first copy";
    Expiring, "source: retention under faults";
    Split, "operator: split";
    Truncated, "surprise: truncation";
    Deleted, "surprise: deletion";
    Recreated, "surprise: recreation";
    OtherCluster, "surprise: another cluster";
    RecordsExpired, "surprise: expired records";
    TombstonesExpired, "surprise: expired tombstones";
    OldFormat, "surprise: old message format";
    Promoted, "promotion: verified";
    Forced, "promotion: forced";
    Interrupted, "promotion: interrupted";
    WrittenLate, "promotion: late write noticed";
    AbortedByPromotion, "promotion: open transaction aborted";
    ProducerIdReused, "promotion: producer ID of the source reused";
    RetryRecognized, "promotion: retry recognized after a fault";
    CommitRepeated, "promotion: commit repeated";
    CommitRejected, "promotion: repeated commit rejected";
    Compared, "check: copy equals source";
    StartInsideBatch, "check: log start inside a batch";
    Gap, "check: copy with gaps";
    Aborted, "check: copy with an aborted transaction";
    Open, "check: copy with an open transaction";
    OffsetBounded, "check: group offset within the copy";
    WriteRejected, "check: write rejected";
}
