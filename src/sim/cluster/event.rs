//! The faults and recoveries that the cluster simulation counts.

use crate::sim::tally::events;

events! {
    Kill, "fault: kill";
    KillAll, "fault: kill of all nodes";
    Stop, "fault: clean stop";
    RollingRestart, "fault: rolling restart";
    InterruptedStart, "fault: interrupted startup";
    InterruptedConversion, "fault: interrupted conversion";
    Pause, "fault: pause";
    LongPause, "fault: pause beyond the session timeout";
    Partition, "fault: symmetric partition";
    OneWayPartition, "fault: one-way partition";
    BridgingPartition, "fault: bridging partition";
    ConnectionReset, "fault: connection reset";
    SlowDisk, "fault: slow disk";
    PowerLoss, "fault: power loss";
    PowerLossAll, "fault: power loss on all nodes";
    DiskReplaced, "fault: disk replaced";
    ReplicaRemoved, "fault: replica removed";
    ReplicaCorrupted, "fault: replica corrupted";
    SnapshotRestored, "fault: disk snapshot restored";
    HungDisk, "fault: hung disk";
    Isolation, "fault: node cut off from the other nodes";
    ClockStep, "fault: clock step";
    Acknowledged, "client: acks=all batch acknowledged";
    AcknowledgedByLeader, "client: acks=1 batch acknowledged";
    RetriedAcrossLeaders, "client: batch retried on another leader";
    LeaderRead, "client: read from a leader";
    FollowerRead, "client: read from a follower";
    LatestOffsetChecked, "client: latest offset checked";
    CommitAcknowledged, "client: offset commit acknowledged";
    CommitChecked, "client: offset commit checked";
    CommitSurvivedFailover, "client: offset commit checked after failover";
    TopicCreated, "admin: topic created";
    TopicDeleted, "admin: topic deleted";
    RecordsDeleted, "admin: records deleted";
    ReassignmentStarted, "admin: reassignment started";
    ReassignmentCancelled, "admin: reassignment cancelled";
    PreferredElection, "admin: preferred leader elected";
    LeaderChanged, "cluster: leader changed";
    IsrShrank, "cluster: ISR shrank";
    IsrExpanded, "cluster: ISR expanded";
    ElectedFromElr, "cluster: leader elected from the ELR";
    ElectedByLogEnd, "cluster: leader elected by log end";
    UncleanElection, "cluster: unclean election";
    ReplicaMoved, "cluster: replica removed by reassignment";
    Converted, "cluster: single node converted";
    Rebuilt, "cluster: in sync after a destroyed replica";
    Compacted, "cluster: record removed by compaction";
    LogStartAdvanced, "cluster: read below the log start";
    CandidateChecked, "check: ISR or ELR member has all committed records";
    ReplicasCompared, "check: replicas identical";
    LossForbidden, "check: partition that must lose nothing";
    LossPermitted, "check: partition that may lose records";
}
