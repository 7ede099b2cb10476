//! The names of objects. Numbers have a fixed width, so that listings return them in order.

use std::fmt;
use std::ops::Range;

use ringlog_config::Lender;
use ringlog_protocol::types::{LeaderEpoch, Offset, PartitionIndex, TopicId};

/// Bytes of a topic's name in its directory's name, which must fit a file name with the ID.
const NAME_SIZE_MAX: usize = 200;

/// Orders the writers of a partition. Each one names its objects after its own term.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub struct Term {
    /// 0 for the original topic, and higher for each topic that was restored from it.
    pub generation: u64,
    pub leader_epoch: LeaderEpoch,
    /// Orders the claims in one leader epoch, which can span several openings of a log.
    pub claim: u32,
}

/// One upload of a segment.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct SegmentId {
    pub base_offset: Offset,
    pub term: Term,
    /// Counts the uploads of the term.
    pub number: u32,
}

/// An object in `manifests/` or `quarantine/`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ManifestName {
    pub term: Term,
    /// `None` for the term's claim, which is an empty object.
    pub sequence: Option<u64>,
}

/// The keys of one partition.
#[derive(Clone, Debug)]
pub struct PartitionKeys {
    /// `TOPIC.TOPIC_ID/PARTITION/`
    pub(super) prefix: String,
    /// The prefixes of borrowed segments, each with the generation that follows those segments.
    borrowed: Vec<(u64, String)>,
}

/// Returns the first component of a topic's keys.
pub fn topic_directory(name: &str, topic_id: TopicId) -> String {
    let name = &name[..name.floor_char_boundary(NAME_SIZE_MAX)];
    format!("{name}.{topic_id}")
}

pub(super) fn topic_id_of(directory: &str) -> Option<TopicId> {
    TopicId::parse(directory.rsplit_once('.')?.1)
}

/// Parses a key of [`PartitionKeys::gap`].
pub fn parse_gap(key: &str) -> Option<Range<Offset>> {
    let (from, to) = key.rsplit_once("/manifests/gap-")?.1.split_once('-')?;
    Some(from.parse().ok()?..to.parse().ok()?)
}

impl Term {
    /// Parses the first three of `fields`.
    fn parse<'a>(fields: &mut impl Iterator<Item = &'a str>) -> Option<Term> {
        Some(Term {
            generation: fields.next()?.parse().ok()?,
            leader_epoch: fields.next()?.parse().ok()?,
            claim: fields.next()?.parse().ok()?,
        })
    }
}

impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (generation, epoch, claim) = (self.generation, self.leader_epoch, self.claim);
        write!(f, "{generation:013}-{epoch:010}-{claim:06}")
    }
}

impl SegmentId {
    /// Parses the key of any object of a segment.
    pub fn parse(key: &str) -> Option<SegmentId> {
        let mut fields = key.rsplit('/').nth(1)?.split('-');
        let id = SegmentId {
            base_offset: fields.next()?.parse().ok()?,
            term: Term::parse(&mut fields)?,
            number: fields.next()?.parse().ok()?,
        };
        fields.next().is_none().then_some(id)
    }
}

impl ManifestName {
    pub fn parse(key: &str) -> Option<ManifestName> {
        let (stem, extension) = key.rsplit('/').next()?.split_once('.')?;
        let mut fields = stem.split('-');
        let term = Term::parse(&mut fields)?;
        let sequence = match extension {
            "claim" => None,
            "manifest" => Some(fields.next()?.parse().ok()?),
            _ => return None,
        };
        let name = ManifestName { term, sequence };
        fields.next().is_none().then_some(name)
    }
}

impl fmt::Display for ManifestName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.sequence {
            None => write!(f, "{}.claim", self.term),
            Some(sequence) => write!(f, "{}-{sequence:012}.manifest", self.term),
        }
    }
}

impl PartitionKeys {
    pub fn new(directory: &str, partition: PartitionIndex) -> PartitionKeys {
        PartitionKeys {
            prefix: format!("{directory}/{partition}/"),
            borrowed: Vec::new(),
        }
    }

    pub fn borrowing(
        directory: &str,
        partition: PartitionIndex,
        lenders: &[Lender],
    ) -> PartitionKeys {
        let prefix = |it: &Lender| PartitionKeys::new(&it.directory, partition).prefix;
        PartitionKeys {
            borrowed: lenders
                .iter()
                .map(|it| (it.generation, prefix(it)))
                .collect(),
            ..PartitionKeys::new(directory, partition)
        }
    }

    /// An empty object, which records that a leader's log lacks records of the manifest.
    pub fn dispute(&self) -> String {
        format!("{}disputed", self.manifests())
    }

    /// An empty object, which records that a backup of a node has started, and that no leader has
    /// confirmed a manifest since.
    pub(super) fn unverified(&self) -> String {
        format!("{}unverified", self.manifests())
    }

    /// An empty object, which records that a leader found `offsets` neither in the store nor in its
    /// log. A manifest's start does not prove that they were deleted.
    pub fn gap(&self, offsets: Range<Offset>) -> String {
        format!("{}gap-{}-{}", self.manifests(), offsets.start, offsets.end)
    }

    pub fn quarantined(&self, name: ManifestName) -> String {
        format!("{}{name}", self.quarantine())
    }

    pub(crate) fn manifests(&self) -> String {
        format!("{}manifests/", self.prefix)
    }

    pub fn manifest(&self, name: ManifestName) -> String {
        format!("{}{name}", self.manifests())
    }

    pub fn quarantine(&self) -> String {
        format!("{}quarantine/", self.prefix)
    }

    pub fn segments(&self) -> String {
        format!("{}segments/", self.prefix)
    }

    /// Returns a string that sorts just before the segments at and after `base_offset`.
    pub(super) fn before_segments(&self, base_offset: Offset) -> String {
        format!("{}{base_offset:020}", self.segments())
    }

    fn of_segment(&self, id: SegmentId, name: fmt::Arguments<'_>) -> String {
        let SegmentId {
            base_offset,
            term,
            number,
        } = id;
        let lender = self.borrowed.iter().find(|it| term.generation < it.0);
        let prefix = lender.map_or(&self.prefix, |it| &it.1);
        format!("{prefix}segments/{base_offset:020}-{term}-{number}/{name}")
    }

    pub fn part(&self, id: SegmentId, part: u32) -> String {
        self.of_segment(id, format_args!("{part:05}.log"))
    }

    pub fn index(&self, id: SegmentId) -> String {
        self.of_segment(id, format_args!("index"))
    }

    pub fn snapshot(&self, id: SegmentId) -> String {
        self.of_segment(id, format_args!("snapshot"))
    }
}
