//! A log directory's `ringlog-verification` file. `docs/disk-format.md` gives its layout.

use std::fmt::Write;
use std::ops::Range;

use ringlog_protocol::types::{DirectoryId, Offset, Timestamp, TopicId, TopicIdPartition};

use super::FormatError;

pub const VERIFICATION_FILE: &str = "ringlog-verification";

const VERSION: i64 = 0;

/// The offsets of a log that the current pass has yet to verify.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct UnverifiedRange {
    pub partition: TopicIdPartition,
    pub offsets: Range<Offset>,
}

/// How far background verification has come in one log directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct VerificationProgress {
    pub directory_id: DirectoryId,
    /// Every sealed segment was verified or sealed at or after this time.
    pub verified_since: Timestamp,
    pub pass_began_at: Timestamp,
    /// The pass has skipped a segment that it could not read.
    pub has_skipped: bool,
    /// In the order of verification. Empty between passes.
    pub logs: Vec<UnverifiedRange>,
}

impl VerificationProgress {
    pub fn encode(&self) -> String {
        let mut text = format!(
            "{VERSION}\n{} {} {} {}\n",
            self.directory_id, self.verified_since, self.pass_began_at, self.has_skipped
        );
        for UnverifiedRange { partition, offsets } in &self.logs {
            let (topic_id, index) = (partition.topic_id, partition.partition);
            let _ = writeln!(text, "{topic_id} {index} {} {}", offsets.start, offsets.end);
        }
        format!("{text}{:08x}\n", crc32c::crc32c(text.as_bytes()))
    }

    pub fn decode(text: &str) -> Result<VerificationProgress, FormatError> {
        let truncated = || FormatError::Truncated("the checksum");
        let (before, last) = text.trim_end().rsplit_once('\n').ok_or_else(truncated)?;
        let stored = u32::from_str_radix(last, 16).map_err(|_| truncated())?;
        let computed = crc32c::crc32c(&text.as_bytes()[..=before.len()]);
        if stored != computed {
            return Err(FormatError::Crc { stored, computed });
        }
        let invalid = |line| FormatError::Line {
            line,
            fault: "invalid fields".to_owned(),
        };
        let mut lines = before.lines();
        let version = lines.next().and_then(|it| it.parse().ok());
        let version = version.ok_or_else(|| invalid(1))?;
        if version != VERSION {
            return Err(FormatError::Version(version));
        }
        let header = lines.next().and_then(decode_header);
        let mut progress = header.ok_or_else(|| invalid(2))?;
        for (line, number) in lines.zip(3..) {
            let range = decode_range(line).ok_or_else(|| invalid(number))?;
            progress.logs.push(range);
        }
        Ok(progress)
    }
}

fn fields(line: &str) -> Option<[&str; 4]> {
    Vec::from_iter(line.split(' ')).try_into().ok()
}

fn decode_header(line: &str) -> Option<VerificationProgress> {
    let [directory_id, verified_since, pass_began_at, has_skipped] = fields(line)?;
    Some(VerificationProgress {
        directory_id: DirectoryId::parse(directory_id)?,
        verified_since: verified_since.parse().ok()?,
        pass_began_at: pass_began_at.parse().ok()?,
        has_skipped: has_skipped.parse().ok()?,
        logs: Vec::new(),
    })
}

fn decode_range(line: &str) -> Option<UnverifiedRange> {
    let [topic_id, partition, start, end] = fields(line)?;
    Some(UnverifiedRange {
        partition: TopicIdPartition {
            topic_id: TopicId::parse(topic_id)?,
            partition: partition.parse().ok()?,
        },
        offsets: start.parse().ok()?..end.parse().ok()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const GOLDEN: &str = "0\n\
        AQEBAQEBAQEBAQEBAQEBAQ 1767225600000 1767830400000 false\n\
        AgICAgICAgICAgICAgICAg 3 58120 90000\n\
        734ae155\n";

    #[test]
    fn the_format_is_stable() {
        let progress = VerificationProgress {
            directory_id: DirectoryId([1; 16]),
            verified_since: 1_767_225_600_000,
            pass_began_at: 1_767_830_400_000,
            has_skipped: false,
            logs: vec![UnverifiedRange {
                partition: TopicIdPartition {
                    topic_id: TopicId([2; 16]),
                    partition: 3,
                },
                offsets: 58_120..90_000,
            }],
        };
        assert_eq!(progress.encode(), GOLDEN);
        assert_eq!(VerificationProgress::decode(GOLDEN), Ok(progress));
    }

    #[test]
    fn a_truncated_or_changed_file_is_rejected() {
        for position in 0..GOLDEN.len() - 1 {
            let truncated = VerificationProgress::decode(&GOLDEN[..position]);
            assert!(truncated.is_err(), "{position} bytes");
            let mut changed = GOLDEN.as_bytes().to_vec();
            changed[position] ^= 1;
            let changed = VerificationProgress::decode(&String::from_utf8_lossy(&changed));
            assert!(changed.is_err(), "byte {position}");
        }
    }

    #[test]
    fn a_later_version_is_rejected() {
        let text = format!("1\n{:08x}\n", crc32c::crc32c(b"1\n"));
        let decoded = VerificationProgress::decode(&text);
        assert_eq!(decoded, Err(FormatError::Version(1)));
    }
}
