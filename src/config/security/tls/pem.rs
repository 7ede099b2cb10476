//! PEM text. Line breaks are optional, because a value in a properties file has none.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

pub(super) const BEGIN: &str = "-----BEGIN ";
const DASHES: &str = "-----";

/// The longest label in use is "ENCRYPTED PRIVATE KEY".
const LABEL_SIZE_MAX: usize = 40;

/// Why PEM text cannot be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum PemError {
    #[error("a PEM BEGIN line is malformed; copy the PEM text again")]
    MalformedBegin,
    #[error(
        "the {label} block has no END line; copy the whole text, and in a properties file end \
         each of its lines but the last with a backslash"
    )]
    NoEnd { label: String },
    #[error("the {label} block is not valid Base64; copy the PEM text again")]
    Base64 { label: String },
}

/// The text between one `BEGIN` line and its `END` line.
pub(super) struct Block<'a> {
    pub(super) label: &'a str,
    body: &'a str,
}

/// Finds all blocks. Other text, such as OpenSSL's bag attributes, is skipped.
pub(super) fn blocks(text: &str) -> Result<Vec<Block<'_>>, PemError> {
    let (mut rest, mut blocks) = (text, Vec::new());
    while let Some((_, after)) = rest.split_once(BEGIN) {
        let is_label = |label: &str| {
            let is_allowed = |c: char| c.is_ascii_alphanumeric() || c == ' ';
            label.len() <= LABEL_SIZE_MAX && label.chars().all(is_allowed)
        };
        let (label, after) = (after.split_once(DASHES))
            .filter(|(label, _)| is_label(label))
            .ok_or(PemError::MalformedBegin)?;
        let end = format!("{DASHES}END {label}{DASHES}");
        let (body, after) = after.split_once(&end).ok_or_else(|| PemError::NoEnd {
            label: label.to_owned(),
        })?;
        blocks.push(Block { label, body });
        rest = after;
    }
    Ok(blocks)
}

impl Block<'_> {
    /// Returns whether the block uses OpenSSL's traditional encryption (RFC 1421).
    pub(super) fn has_legacy_encryption(&self) -> bool {
        self.body.contains("Proc-Type:")
    }

    pub(super) fn decode(&self) -> Result<Vec<u8>, PemError> {
        // Environment variables often carry line breaks as the two characters `\n`.
        let mut text = self.body.replace("\\n", "").replace("\\r", "");
        text.retain(|c| !c.is_whitespace());
        STANDARD.decode(text).map_err(|_| PemError::Base64 {
            label: self.label.to_owned(),
        })
    }
}
