//! The invariants of a partition's records. They do no I/O.

use std::collections::BTreeMap;

use ringlog_protocol::types::{MirrorStop, Offset};

use super::contents::{Contents, Entry};
use super::pair::Verdict;

/// What is known of a partition in both clusters.
#[derive(Default)]
pub(super) struct History {
    pub(super) is_compacted: bool,
    /// The copy may start at or below this offset.
    pub(super) deletable_end: Offset,
    /// The stop that a surprise calls for.
    pub(super) stop: Option<MirrorStop>,
    /// The latest read of the copy.
    pub(super) copy: Contents,
    /// Every record that either cluster has served.
    served: BTreeMap<Offset, Entry>,
}

impl History {
    pub(super) fn new(is_compacted: bool) -> History {
        History {
            is_compacted,
            ..History::default()
        }
    }

    /// Checks that an offset has the same record in both clusters, at all times.
    pub(super) fn observe(&mut self, contents: &Contents) -> Verdict {
        for (offset, entry) in &contents.records {
            let known = self.served.entry(*offset).or_insert(*entry);
            if known != entry {
                return Err(format!("offset {offset} has both {known:?} and {entry:?}"));
            }
        }
        Ok(())
    }

    /// Checks a read of the copy against the earlier ones.
    pub(super) fn observe_copy(&mut self, copy: &Contents) -> Verdict {
        self.observe(copy)?;
        if copy.start > self.deletable_end {
            return Err(format!(
                "the copy has deleted the records below {}",
                copy.start
            ));
        }
        // A new leader's high watermark may lag.
        if copy.end < self.copy.end {
            return Ok(());
        }
        if self.stop.is_some() && copy.end > self.copy.end {
            return Err(format!(
                "the copy went on from {} despite {:?}",
                self.copy.end, self.stop
            ));
        }
        let lost = if self.is_compacted {
            let (latest, mut earlier) = (copy.latest(), self.copy.latest().into_iter());
            earlier
                .find(|(key, offset)| latest.get(key) < Some(offset))
                .map(|it| it.1)
        } else {
            // The first batches may arrive before the log start has followed the source's.
            (self.deletable_end..copy.end).find(|it| !copy.records.contains_key(it))
        };
        self.copy = copy.clone();
        lost.map_or(Ok(()), |offset| {
            Err(format!("the copy has lost offset {offset}"))
        })
    }
}

/// Checks that the last stable offset and the aborted transactions agree with the markers.
pub(super) fn check_isolation(contents: &Contents) -> Verdict {
    for (offset, _, is_committed) in contents.outcomes().filter(|it| it.0 < contents.stable_end) {
        if is_committed != Some(!contents.aborted.contains(&offset)) {
            return Err(format!(
                "read_committed contradicts the markers at offset {offset}: {is_committed:?}"
            ));
        }
    }
    Ok(())
}

/// Succeeds if the copy has all that a consumer needs of the source. [`History`] compares the
/// records themselves.
pub(super) fn check_complete(source: &Contents, copy: &Contents) -> Verdict {
    if copy.end != source.end {
        return Err(format!(
            "the copy ends at {}, and the source at {}",
            copy.end, source.end
        ));
    }
    let [mut ours, mut theirs] = [copy, source].map(Contents::latest);
    for latest in [&mut ours, &mut theirs] {
        latest.retain(|_, offset| *offset >= source.start.max(copy.start));
    }
    if ours != theirs {
        return Err(format!(
            "the copy has its keys at {ours:?}, and the source at {theirs:?}"
        ));
    }
    Ok(())
}
