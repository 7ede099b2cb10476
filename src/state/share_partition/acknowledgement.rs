//! Validates the acknowledgement batches of a request.

use std::ops::Range;

use ringlog_protocol::types::Offset;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum AcknowledgeType {
    /// The offset has no record.
    Gap,
    Accept,
    Release,
    Reject,
    /// Extends the lock (KIP-1222).
    Renew,
}

/// Consecutive offsets with one acknowledge type.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Acknowledgement {
    pub(super) offsets: Range<Offset>,
    pub(super) kind: AcknowledgeType,
}

impl Acknowledgement {
    pub fn is_renewal(&self) -> bool {
        self.kind == AcknowledgeType::Renew
    }
}

fn acknowledge_type(code: i8) -> Option<AcknowledgeType> {
    use AcknowledgeType::{Accept, Gap, Reject, Release, Renew};
    let index = usize::try_from(code).ok()?;
    [Gap, Accept, Release, Reject, Renew].get(index).copied()
}

/// Converts the batches of one partition, each a first offset, a last offset and its types. Returns
/// `None` unless they ascend and have one valid type, or one for each offset.
pub fn parse_acknowledgements(
    batches: &[(Offset, Offset, Vec<i8>)],
) -> Option<Vec<Acknowledgement>> {
    let mut parsed = Vec::with_capacity(batches.len());
    let mut previous_last = -1;
    for (first, last, codes) in batches {
        let (mut next, end) = (*first, last.checked_add(1)?);
        if first > last || *first < previous_last {
            return None;
        }
        if codes.len() != 1 && last - first != codes.len() as i64 - 1 {
            return None;
        }
        for run in codes.chunk_by(|a, b| a == b) {
            let run_end = match codes.len() {
                1 => end,
                _ => next + run.len() as i64,
            };
            parsed.push(Acknowledgement {
                offsets: next..run_end,
                kind: acknowledge_type(run[0])?,
            });
            next = run_end;
        }
        previous_last = *last;
    }
    Some(parsed)
}
