//! The changes and outcomes that the operator's simulation counts.

use crate::tally::events;

events! {
    Stop, "fault: clean stop";
    Kill, "fault: kill";
    PowerLoss, "fault: power loss";
    InterruptedStart, "fault: interrupted recovery";
    PartitionMoved, "operator: partition moved";
    PartitionOmitted, "operator: partition omitted";
    PartitionRestored, "operator: partition restored from a snapshot";
    PartitionCloned, "operator: partition cloned";
    JournalsMoved, "operator: journals moved";
    JournalsOmitted, "operator: journals omitted";
    JournalsRestored, "operator: removed journals restored";
    JournalsCloned, "operator: journals cloned";
    RingOmitted, "operator: one file of a journal omitted";
    DirectoryMoved, "operator: log directory moved";
    DirectoryRetired, "operator: log directory retired";
    DirectoryOmitted, "operator: log directory omitted";
    DirectoryRestored, "operator: log directory restored from a snapshot";
    DirectoryCloned, "operator: log directory cloned";
    Served, "check: all records served";
    Offline, "check: partition offline and reported";
    Rejected, "check: startup rejected";
    Kept, "check: record kept and reported";
}
