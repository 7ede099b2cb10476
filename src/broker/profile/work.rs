//! Descriptions and advice for delays that the broker's own work has caused.

use ringlog_protocol::Api;
use ringlog_protocol::metrics::Work;

use super::cause::Cause;
use super::report::{DiskLoad, Origin};

/// Returns the words for a work's name. One that only a newer broker knows keeps its name.
pub(super) fn work_text(name: &str) -> String {
    match Work::from_name(name) {
        Some(Work::Records) => "the producers' records".to_owned(),
        Some(Work::Fetches) => "reads of a backlog".to_owned(),
        Some(Work::ReplicaCopies) => "copies of replicas".to_owned(),
        Some(Work::TlsHandshakes) => "TLS handshakes".to_owned(),
        _ => name.replace('_', " "),
    }
}

/// Returns what helps a disk that the producers' records have filled to this limit.
pub(super) fn records_advice(limit: Option<&str>) -> &'static str {
    match limit {
        Some(DiskLoad::BYTES) => {
            "Compress the records, or add bandwidth with a faster disk or more log directories."
        }
        Some(DiskLoad::OPERATIONS) => {
            "Send larger batches, or use a disk that allows more operations per second."
        }
        _ => "Use a faster disk, or give the broker more log directories.",
    }
}

impl Origin {
    /// Returns the work or the requests that kept the disk or the shard busy.
    pub(super) fn occupant(&self) -> Option<String> {
        let requests = || self.requester.as_ref().map(ToString::to_string);
        self.work_text().or_else(requests)
    }

    pub(super) fn work_text(&self) -> Option<String> {
        self.work.as_deref().map(work_text)
    }

    /// Names the cause without its location.
    pub fn title(&self) -> String {
        match (self.cause, self.occupant()) {
            (cause, None) => cause.to_string(),
            (cause, Some(work)) if cause.is_disk() => format!("disk busy with {work}"),
            (_, Some(work)) => format!("shard held up by {work}"),
        }
    }

    /// Returns a sentence that says what to do.
    pub fn advice(&self) -> &'static str {
        self.advice_at(None)
    }

    pub(super) fn advice_at(&self, load: Option<&DiskLoad>) -> &'static str {
        use Work::*;
        let data_apis = [Api::Produce, Api::Fetch].map(Api::name);
        if self
            .requester
            .as_ref()
            .is_some_and(|it| !data_apis.contains(&it.api.as_str()))
        {
            return "Make that client send fewer or smaller requests, or limit its time with \
                    `ringlog quota`.";
        }
        let Some(work) = self.work.as_deref().and_then(Work::from_name) else {
            return self.cause.advice();
        };
        match (work, load.and_then(|it| it.limit.as_deref())) {
            (Records, limit) => records_advice(limit),
            (SecondWrites | JournalReleases | Rounds, _) => {
                "Put the journals on another disk with shard.journal.dir, or send larger batches."
            }
            (Fetches, _) => Cause::BacklogRead.advice(),
            (Checkpoints, _) => "Write to fewer partitions on each disk, or add log directories.",
            (Compaction, _) => "Limit the cleaner with log.cleaner.io.max.bytes.per.second.",
            (Verification, _) => "Lower log.verify.bytes.per.second.",
            (Uploads, _) => "Limit uploads with remote.log.manager.copy.max.bytes.per.second.",
            (DirectoryMoves, _) => {
                "Limit the move with replica.alter.log.dirs.io.max.bytes.per.second."
            }
            (Recovery, _) => "Wait until the broker has opened its logs.",
            (Preallocation, _) => {
                "Warm the broker up: it zeroes each journal ahead of its first lap."
            }
            (Deletion | SegmentRolls, _) => {
                "Raise segment.bytes, so that fewer files are created and deleted."
            }
            (ShardMoves, _) => {
                "If moves recur under a steady load, set shard.balance.enable=false."
            }
            (TopicCreation, _) => "Create fewer partitions at a time, or at a quiet hour.",
            (ReplicaCopies, _) => {
                "Wait until the replicas are in sync, or set follower.replication.throttled.rate."
            }
            (TlsHandshakes, _) => {
                "Find the clients that reconnect with `ringlog top`, and reuse their connections."
            }
            (PageFaults, _) => {
                "Check for swapping, and for a disk that is slow to write pages back."
            }
        }
    }
}
