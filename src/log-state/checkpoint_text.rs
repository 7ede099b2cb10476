//! Kafka's small text files.

use std::collections::BTreeMap;
use std::fmt::Write;

use ringlog_config::properties;
use ringlog_protocol::types::{DirectoryId, NodeId, Offset, Release, TopicId, TopicPartition};

use super::FormatError;
use super::first_quorum::FirstQuorum;
use super::format_version::{
    CLUSTER_FORMAT_VERSION, DATA_FORMAT_KEY, FORMAT_KEY, INITIAL_FORMAT_VERSION,
    JOURNAL_FOLDER_FORMAT_VERSION, JOURNAL_FOLDER_KEY, JOURNAL_FORMAT_VERSION, RELEASE,
    RELEASE_KEY, data_format_version, has_journal, journal_folder, requested_release,
    requested_release_line,
};

/// The text of a per-directory checkpoint (`recovery-point-offset-checkpoint`,
/// `log-start-offset-checkpoint`, `replication-offset-checkpoint`).
pub fn encode_offsets<'a>(
    offsets: impl ExactSizeIterator<Item = (&'a TopicPartition, Offset)>,
) -> String {
    let mut text = format!("0\n{}\n", offsets.len());
    for (partition, offset) in offsets {
        let _ = writeln!(text, "{} {} {offset}", partition.topic, partition.partition);
    }
    text
}

/// Reads the text of a per-directory checkpoint. An empty file, as Kafka makes it before its first
/// checkpoint, holds nothing.
pub fn decode_offsets(text: &str) -> Result<BTreeMap<TopicPartition, Offset>, FormatError> {
    let mut offsets = BTreeMap::new();
    parse_checkpoint(text, |fields| {
        let [topic, partition, offset] = fields[..] else {
            return Err("expected a topic, a partition and an offset".to_owned());
        };
        let partition = partition
            .parse()
            .map_err(|_| format!("invalid partition {partition:?}"))?;
        let offset = offset
            .parse()
            .map_err(|_| format!("invalid offset {offset:?}"))?;
        offsets.insert(TopicPartition::new(topic, partition), offset);
        Ok(())
    })?;
    Ok(offsets)
}

/// Walks a checkpoint file: version 0, number of entries, one entry a line.
pub(super) fn parse_checkpoint<'a>(
    text: &'a str,
    mut entry: impl FnMut(Vec<&'a str>) -> Result<(), String>,
) -> Result<(), FormatError> {
    let mut lines = text.lines();
    let Some(version) = lines.next() else {
        return Ok(());
    };
    let version: i64 = parse_number(version, 1)?;
    if version != 0 {
        return Err(FormatError::Version(version));
    }
    let count = parse_number(lines.next().ok_or(FormatError::Truncated("the header"))?, 2)?;
    let mut found = 0;
    for (index, line) in lines.enumerate() {
        let fields = line.split_whitespace().collect();
        entry(fields).map_err(|fault| FormatError::Line {
            line: index + 3,
            fault,
        })?;
        found += 1;
    }
    if found != count {
        return Err(FormatError::Content(format!(
            "expected {count} entries, found {found}"
        )));
    }
    Ok(())
}

fn parse_number(text: &str, line: usize) -> Result<i64, FormatError> {
    text.trim().parse().map_err(|_| FormatError::Line {
        line,
        fault: format!("invalid number {text:?}"),
    })
}

/// The text of `partition.metadata` (KIP-516).
pub fn encode_partition_metadata(topic_id: TopicId) -> String {
    format!("version: 0\ntopic_id: {topic_id}")
}

/// Reads the topic id out of `partition.metadata`.
pub fn decode_partition_metadata(text: &str) -> Result<TopicId, FormatError> {
    let mut lines = text.lines();
    let version = lines
        .next()
        .and_then(|line| line.strip_prefix("version: "))
        .ok_or(FormatError::Truncated("the version"))?;
    let version = parse_number(version, 1)?;
    if version != 0 {
        return Err(FormatError::Version(version));
    }
    let topic_id = lines
        .next()
        .and_then(|line| line.strip_prefix("topic_id: "))
        .ok_or(FormatError::Truncated("the topic id"))?;
    TopicId::parse(topic_id.trim()).ok_or_else(|| FormatError::Line {
        line: 2,
        fault: format!("invalid topic id {topic_id:?}"),
    })
}

/// Ringlog's key in `meta.properties` for the CRC32C of all lines before it; Kafka ignores it.
/// Directories that were formatted before the key existed lack it.
const CHECKSUM_KEY: &str = "ringlog.crc32c";

/// Marks a file of ours whose cluster ID has Java's escapes, as Kafka's files always have. Without
/// the key, the ID is literal, which is how every release reads it.
const ESCAPED_KEY: &str = "ringlog.cluster.id.escaped";

/// Returns the line of the cluster ID, with escapes only if a literal one would not be read back.
fn cluster_id_lines(id: &str) -> String {
    if id.trim() == id && !id.contains('\n') {
        return format!("cluster.id={id}\n");
    }
    let mut escaped = String::new();
    for unit in id.encode_utf16() {
        write!(escaped, "\\u{unit:04X}").expect("writing to a string cannot fail");
    }
    format!("cluster.id={escaped}\n{ESCAPED_KEY}=true\n")
}

/// Resolves the escapes of the cluster ID, such as the `\=` that Kafka writes for base64 padding.
fn unescaped_cluster_id(text: &str) -> Result<String, FormatError> {
    let parsed = properties::parse(text).map_err(|error| FormatError::Line {
        line: error.line,
        fault: error.reason.to_owned(),
    })?;
    let found = parsed.into_iter().rfind(|it| it.key == "cluster.id");
    let missing = || FormatError::Content("cluster.id is missing".to_owned());
    Ok(found.ok_or_else(missing)?.value)
}

fn check_sum(text: &str) -> Result<(), FormatError> {
    let Some((before, stored)) = text.rsplit_once(CHECKSUM_KEY) else {
        return Ok(());
    };
    let stored = stored.trim_start_matches('=').trim();
    let computed = format!("{:08x}", crc32c::crc32c(before.as_bytes()));
    if stored == computed {
        return Ok(());
    }
    Err(FormatError::Content(format!(
        "{CHECKSUM_KEY} is {stored}, but the preceding lines have checksum {computed}: the file \
         was edited or is corrupt; correct its contents and remove the checksum line"
    )))
}

/// `meta.properties`: the cluster and node that own a log directory (version 1, KIP-858).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MetaProperties {
    pub cluster_id: String,
    pub node_id: NodeId,
    /// The ID of this directory.
    pub directory_id: DirectoryId,
}

impl MetaProperties {
    /// The text of the file, as Kafka reads it, with the initial format version and a checksum.
    pub fn encode(&self) -> String {
        self.encode_with_format(INITIAL_FORMAT_VERSION)
    }

    /// Works like [`MetaProperties::encode`] for any format version.
    pub fn encode_with_format(&self, format: u32) -> String {
        self.encode_with(format, "")
    }

    /// Returns the text for a cluster member's directory.
    pub fn encode_for_cluster(&self, first_quorum: &FirstQuorum) -> String {
        self.encode_with(CLUSTER_FORMAT_VERSION, &first_quorum.line())
    }

    /// Returns `text` with another data format version, and with or without the journal's.
    pub fn with_format(
        text: &str,
        data_format: u32,
        has_journal: bool,
    ) -> Result<String, FormatError> {
        let journal = has_journal.then(|| journal_folder(text));
        MetaProperties::rewrite(text, data_format, journal, requested_release(text))
    }

    /// Returns `text` with journals in `folder`, or else in the directory itself.
    pub fn with_journal(text: &str, folder: Option<&str>) -> Result<String, FormatError> {
        let format = data_format_version(text)?;
        MetaProperties::rewrite(text, format, Some(folder), requested_release(text))
    }

    /// Returns `text` with an earlier release's feature levels as the initial ones.
    pub fn for_release(text: &str, release: Release) -> Result<String, FormatError> {
        let format = data_format_version(text)?;
        let journal = has_journal(text).then(|| journal_folder(text));
        MetaProperties::rewrite(text, format, journal, Some(release))
    }

    /// `journal` is `None` without journals, and otherwise their [`journal_folder`].
    fn rewrite(
        text: &str,
        data_format: u32,
        journal: Option<Option<&str>>,
        requested: Option<Release>,
    ) -> Result<String, FormatError> {
        let data_line = format!("{DATA_FORMAT_KEY}={data_format}\n");
        let (format, mut more_lines) = match journal {
            None => (data_format, String::new()),
            Some(None) => (JOURNAL_FORMAT_VERSION, data_line),
            Some(Some(folder)) => (
                JOURNAL_FOLDER_FORMAT_VERSION,
                format!("{data_line}{JOURNAL_FOLDER_KEY}={folder}\n"),
            ),
        };
        more_lines += &FirstQuorum::read(text)?.line();
        more_lines.extend(requested.map(requested_release_line));
        Ok(MetaProperties::decode(text)?.encode_with(format, &more_lines))
    }

    fn encode_with(&self, format: u32, more_lines: &str) -> String {
        let text = format!(
            "version=1\n{}node.id={}\ndirectory.id={}\n\
             {RELEASE_KEY}={RELEASE}\n{FORMAT_KEY}={format}\n{more_lines}",
            cluster_id_lines(&self.cluster_id),
            self.node_id,
            self.directory_id
        );
        format!(
            "{text}{CHECKSUM_KEY}={:08x}\n",
            crc32c::crc32c(text.as_bytes())
        )
    }

    /// Reads Kafka's or Ringlog's file: `key=value` lines in any order, `#` comments. The lines
    /// before a checksum must match it.
    pub fn decode(text: &str) -> Result<MetaProperties, FormatError> {
        check_sum(text)?;
        let mut values = BTreeMap::new();
        for line in text.lines().map(str::trim) {
            if !line.is_empty()
                && !line.starts_with('#')
                && let Some((key, value)) = line.split_once('=')
            {
                values.insert(key.trim(), value.trim());
            }
        }
        let get = |key: &str| {
            values
                .get(key)
                .copied()
                .ok_or_else(|| FormatError::Content(format!("{key} is missing")))
        };
        let wrong = |key: &str, value: &str| {
            FormatError::Content(format!("invalid value in {key}={value}"))
        };
        let version = get("version")?;
        if version != "1" {
            return Err(FormatError::Version(version.parse().unwrap_or(-1)));
        }
        let (node_id, directory_id) = (get("node.id")?, get("directory.id")?);
        let cluster_id = if values.contains_key(FORMAT_KEY) && !values.contains_key(ESCAPED_KEY) {
            get("cluster.id")?.to_owned()
        } else {
            unescaped_cluster_id(text)?
        };
        Ok(MetaProperties {
            cluster_id,
            node_id: node_id.parse().map_err(|_| wrong("node.id", node_id))?,
            directory_id: DirectoryId::parse(directory_id)
                .ok_or_else(|| wrong("directory.id", directory_id))?,
        })
    }
}

#[cfg(test)]
mod tests;
