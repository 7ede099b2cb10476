//! The value of `remote.storage.restored.from`: `DIRECTORY:GENERATION:END0,END1,...`, and for a
//! topic that borrows segments also `:DIRECTORY@GENERATION,...`.

use std::fmt;
use std::str::FromStr;

use ringlog_protocol::types::TopicId;
use serde::{Deserialize, Serialize};

pub const RESTORED_FROM: &str = "remote.storage.restored.from";

/// The limit of a file name.
const DIRECTORY_SIZE_MAX: usize = 255;

/// Leaves space for the offsets of new records, and for later generations.
const NUMBER_MAX: i64 = i64::MAX / 2;

/// The directory of the object store in which a restored topic writes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RestoreSource {
    /// One path component, directly under the store's URL.
    pub directory: String,
    /// Higher than the generation of every earlier owner of the directory. The first owner has 0.
    pub generation: u64,
    /// The offset at which each restored partition's local log starts. Partitions that were added
    /// later have no entry, and start at 0.
    pub end_offsets: Vec<i64>,
    /// In the order of their generations.
    pub lenders: Vec<Lender>,
}

/// Another topic's directory, whose segments a restored topic reads but never changes.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Lender {
    pub directory: String,
    /// The generation that borrowed from it. It holds the segments of lower generations, except
    /// those of earlier lenders.
    pub generation: u64,
}

impl Lender {
    fn parse(text: &str) -> Option<Lender> {
        let (directory, generation) = text.split_once('@')?;
        let generation = number(generation)?.unsigned_abs();
        is_topic_directory(directory).then(|| Lender {
            directory: directory.to_owned(),
            generation,
        })
    }
}

impl FromStr for RestoreSource {
    /// The reason, in the style of Kafka's `ConfigDef`.
    type Err = &'static str;

    fn from_str(text: &str) -> Result<RestoreSource, &'static str> {
        let parts: Vec<&str> = text.trim().splitn(4, ':').collect();
        let [directory, generation, end_offsets, ..] = parts[..] else {
            return Err("Value must have the form DIRECTORY:GENERATION:END0,END1,...");
        };
        if !is_topic_directory(directory) {
            return Err("The directory must be a single name of the form TOPIC.TOPIC_ID");
        }
        let generation = number(generation).filter(|&generation| generation > 0);
        let generation = generation.ok_or("The generation must be a number from 1 to 2^62 - 1")?;
        let end_offsets: Option<Vec<i64>> = end_offsets.split(',').map(number).collect();
        let lenders = parts.get(3).into_iter().flat_map(|it| it.split(','));
        let lenders: Option<Vec<Lender>> = lenders.map(Lender::parse).collect();
        let lenders = lenders.filter(|all| {
            let generations = all.iter().map(|it| it.generation);
            generations.chain([generation.unsigned_abs()]).is_sorted()
        });
        Ok(RestoreSource {
            lenders: lenders
                .ok_or("Borrowed directories must have the form DIRECTORY@GENERATION, in order")?,
            directory: directory.to_owned(),
            generation: generation.unsigned_abs(),
            end_offsets: end_offsets
                .ok_or("Each end offset must be a number from 0 to 2^62 - 1")?,
        })
    }
}

impl fmt::Display for RestoreSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:", self.directory, self.generation)?;
        for (index, offset) in self.end_offsets.iter().enumerate() {
            let separator = if index == 0 { "" } else { "," };
            write!(f, "{separator}{offset}")?;
        }
        for (index, lender) in self.lenders.iter().enumerate() {
            let separator = if index == 0 { ":" } else { "," };
            write!(f, "{separator}{}@{}", lender.directory, lender.generation)?;
        }
        Ok(())
    }
}

impl RestoreSource {
    /// Returns the ID of the topic that created the directory.
    pub fn topic_id(&self) -> Option<TopicId> {
        topic_id_of(&self.directory)
    }
}

fn topic_id_of(directory: &str) -> Option<TopicId> {
    let (topic, id) = directory.rsplit_once('.')?;
    TopicId::parse(id).filter(|_| !topic.is_empty())
}

fn is_topic_directory(name: &str) -> bool {
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    name.len() <= DIRECTORY_SIZE_MAX && name.bytes().all(is_legal) && topic_id_of(name).is_some()
}

fn number(text: &str) -> Option<i64> {
    let number = text.parse().ok();
    number.filter(|number| (0..=NUMBER_MAX).contains(number))
}
