//! Reads Java's JKS stores. All integers are big-endian.
//!
//! ```text
//! store        magic, version: u32 (1 or 2), count: u32, entry * count, SHA-1 checksum
//! entry        1: u32, alias, time: u64, key: bytes, count: u32, certificate * count
//!            | 2: u32, alias, time: u64, certificate
//! certificate  type (only in version 2), bytes
//! alias, type  size: u16, text
//! bytes        size: u32, content
//! ```

use aws_lc_rs::digest::{Context, Digest, SHA1_FOR_LEGACY_USE_ONLY, SHA1_OUTPUT_LEN};
use ringlog_protocol::types::{ByteReader, ReadFault};

use super::der;
use super::password::{Password, PasswordError};

pub(super) const MAGIC: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];

/// The maximum number of entries, and of certificates in a chain. `cacerts` has about 150 entries.
const COUNT_MAX: u32 = 10_000;

const KEY_ENTRY: u32 = 1;
const TRUSTED_ENTRY: u32 = 2;

/// The constant that the format mixes into the checksum.
const CHECKSUM_SALT: &[u8] = b"Mighty Aphrodite";

/// The content of the object identifier of Sun's key protection, 1.3.6.1.4.1.42.2.17.1.1.
const KEY_PROTECTION: &[u8] = &[0x2b, 6, 1, 4, 1, 42, 2, 17, 1, 1];

/// Why a JKS store cannot be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum JksError {
    #[error("the JKS store is truncated or corrupt; copy it again in binary mode")]
    Corrupt,
    #[error("the JKS store has more than {COUNT_MAX} entries; remove unused ones")]
    TooManyEntries,
    #[error("cannot open the JKS store: it was altered, or {0}")]
    Checksum(PasswordError),
    #[error("cannot decrypt the key {alias:?}; set `ssl.key.password` to its password")]
    KeyPassword { alias: String },
}

pub(super) struct Entry<'a> {
    alias: &'a [u8],
    /// An encrypted private key. `None` for a trusted certificate.
    key: Option<&'a [u8]>,
    /// The chain of the key, or the trusted certificate.
    pub(super) certificates: Vec<&'a [u8]>,
}

/// Parses a store. As in Java, the checksum is verified only if there is a password.
pub(super) fn entries<'a>(
    bytes: &'a [u8],
    password: &Password<'_>,
) -> Result<Vec<Entry<'a>>, JksError> {
    let mut reader = Reader(bytes);
    let entries = reader.entries()?;
    let content = &bytes[..bytes.len() - reader.0.len()];
    let checksum = reader.take(SHA1_OUTPUT_LEN)?;
    let is_right =
        |text: String| sha1(&[&utf16(&text), CHECKSUM_SALT, content]).as_ref() == checksum;
    if password.text.is_some() && !password.spellings().any(is_right) {
        return Err(JksError::Checksum(password.rejected()));
    }
    Ok(entries)
}

impl Entry<'_> {
    /// Returns the private key in PKCS#8, or `None` for a trusted certificate.
    pub(super) fn private_key(&self, password: &Password<'_>) -> Result<Option<Vec<u8>>, JksError> {
        let Some(key) = self.key else {
            return Ok(None);
        };
        let protected = protected_key(key).ok_or(JksError::Corrupt)?;
        let mut spellings = password.spellings();
        let recovered = spellings.find_map(|text| recover(protected, &utf16(&text)));
        recovered.map(Some).ok_or_else(|| {
            let alias: String = String::from_utf8_lossy(self.alias)
                .chars()
                .take(80)
                .collect();
            JksError::KeyPassword { alias }
        })
    }
}

/// Returns the encrypted data of an EncryptedPrivateKeyInfo.
fn protected_key(key: &[u8]) -> Option<&[u8]> {
    let [algorithm, data] = der::first(key)?.children()?[..] else {
        return None;
    };
    (der::first(algorithm.content)?.content == KEY_PROTECTION).then_some(data.content)
}

/// Removes the protection of a key, which consists of a salt, the masked key and a checksum. Each
/// block of the mask is the digest of the password and the previous block.
fn recover(protected: &[u8], password: &[u8]) -> Option<Vec<u8>> {
    let (salt, rest) = protected.split_first_chunk::<SHA1_OUTPUT_LEN>()?;
    let (masked, checksum) = rest.split_last_chunk::<SHA1_OUTPUT_LEN>()?;
    let mut mask = sha1(&[password, salt]);
    let mut key = Vec::with_capacity(masked.len());
    for block in masked.chunks(SHA1_OUTPUT_LEN) {
        key.extend(block.iter().zip(mask.as_ref()).map(|(a, b)| a ^ b));
        mask = sha1(&[password, mask.as_ref()]);
    }
    (sha1(&[password, &key]).as_ref() == checksum).then_some(key)
}

fn utf16(text: &str) -> Vec<u8> {
    text.encode_utf16().flat_map(u16::to_be_bytes).collect()
}

fn sha1(parts: &[&[u8]]) -> Digest {
    let mut context = Context::new(&SHA1_FOR_LEGACY_USE_ONLY);
    parts.iter().for_each(|part| context.update(part));
    context.finish()
}

/// The bytes that are not read yet.
struct Reader<'a>(&'a [u8]);

impl<'a> ByteReader<'a> for Reader<'a> {
    type Error = JksError;

    fn rest(&mut self) -> &mut &'a [u8] {
        &mut self.0
    }

    fn error(&self, _fault: ReadFault) -> JksError {
        JksError::Corrupt
    }
}

impl<'a> Reader<'a> {
    fn entries(&mut self) -> Result<Vec<Entry<'a>>, JksError> {
        self.take(MAGIC.len())?;
        let has_types = match self.u32()? {
            1 => false,
            2 => true,
            _ => return Err(JksError::Corrupt),
        };
        (0..self.count()?).map(|_| self.entry(has_types)).collect()
    }

    fn entry(&mut self, has_types: bool) -> Result<Entry<'a>, JksError> {
        let (kind, alias) = (self.u32()?, self.text()?);
        self.take(size_of::<u64>())?;
        let (key, count) = match kind {
            KEY_ENTRY => (Some(self.bytes()?), self.count()?),
            TRUSTED_ENTRY => (None, 1),
            _ => return Err(JksError::Corrupt),
        };
        let certificates = (0..count).map(|_| {
            if has_types {
                self.text()?;
            }
            self.bytes()
        });
        Ok(Entry {
            alias,
            key,
            certificates: certificates.collect::<Result<_, _>>()?,
        })
    }

    fn count(&mut self) -> Result<u32, JksError> {
        match self.u32()? {
            count @ ..=COUNT_MAX => Ok(count),
            _ => Err(JksError::TooManyEntries),
        }
    }

    fn text(&mut self) -> Result<&'a [u8], JksError> {
        let size = self.u16()?;
        self.take(size.into())
    }

    fn bytes(&mut self) -> Result<&'a [u8], JksError> {
        let size = self.u32()?;
        self.take(size as usize)
    }
}
