//! The contents of values other than the default letters: from a file, or partly random.

use std::path::PathBuf;

use anyhow::{Result, ensure};
use clap::Args;
use ringlog_node_cli::units::binary_size;

use crate::base::input_file;
use crate::records::payload::{head_size, next_random};

pub(crate) const POOL_SIZE_MAX: usize = 256 << 20;
/// Larger than usual batches, so that a compressor does not see a value twice.
const RANDOM_POOL_SIZE: usize = 8 << 20;

#[derive(Args, Clone, Debug)]
pub(crate) struct PayloadArgs {
    /// Cut the values from this file of at most 256 MiB, in order and repeatedly [default: random
    /// capital letters]
    #[arg(long, value_name = "FILE")]
    payload_file: Option<PathBuf>,
    /// Fill this share of each value with zeros, from 0 to 1, and the rest with random bytes
    #[arg(long, value_name = "SHARE", value_parser = share, conflicts_with = "payload_file")]
    compressibility: Option<f64>,
}

pub(crate) fn share(text: &str) -> Result<f64, String> {
    let share = text.parse().ok().filter(|it| (0.0..=1.0).contains(it));
    share.ok_or_else(|| "expected a number from 0 to 1, such as 0.5".to_owned())
}

impl PayloadArgs {
    /// Returns `None` for the default letters.
    pub(crate) fn content(&self) -> Option<Content> {
        let random = self.compressibility.map(|share| Content::Random {
            random_share: 1.0 - share,
            value_count: None,
        });
        self.payload_file.clone().map(Content::File).or(random)
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Content {
    File(PathBuf),
    /// Random bytes followed by zeros.
    Random {
        random_share: f64,
        /// The number of distinct values; by default, as many as fill [`RANDOM_POOL_SIZE`].
        value_count: Option<usize>,
    },
}

/// Prepared values of one size, which all producers of a run share.
pub(crate) struct PayloadPool {
    bytes: Vec<u8>,
    value_size: usize,
    /// The CRC of each value, without the bytes that the header replaces.
    crcs: Vec<u32>,
    pub(crate) description: String,
}

impl PayloadPool {
    pub(crate) fn new(content: &Content, value_size: usize, is_stamped: bool) -> Result<Self> {
        let (bytes, description) = match content {
            Content::File(path) => {
                let bytes = input_file::read(path, POOL_SIZE_MAX as u64)?;
                ensure!(
                    bytes.len() >= value_size,
                    "{} has {} bytes, less than one value; use a larger file or lower \
                     --record-size {value_size}",
                    path.display(),
                    bytes.len()
                );
                let name = path.file_name().unwrap_or_default().display();
                (bytes, format!("from {name}"))
            }
            Content::Random {
                random_share,
                value_count,
            } => {
                let count = value_count.unwrap_or(RANDOM_POOL_SIZE.div_ceil(value_size));
                ensure!(
                    count.saturating_mul(value_size) <= POOL_SIZE_MAX,
                    "{count} random values of {value_size} bytes exceed {}",
                    binary_size(POOL_SIZE_MAX as u64)
                );
                let random_size = (value_size as f64 * random_share).round() as usize;
                let description = format!("{random_size} random bytes, then zeros");
                (random_values(count, value_size, random_size), description)
            }
        };
        Ok(PayloadPool {
            description,
            ..PayloadPool::of_bytes(bytes, value_size, is_stamped)
        })
    }

    /// Cuts `bytes` into values. The pool has no description.
    pub(crate) fn of_bytes(bytes: Vec<u8>, value_size: usize, is_stamped: bool) -> PayloadPool {
        let values = bytes.chunks_exact(value_size);
        let crcs = values.map(|value| crc32c::crc32c(&value[head_size(is_stamped)..]));
        PayloadPool {
            crcs: crcs.collect(),
            bytes,
            value_size,
            description: String::new(),
        }
    }

    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub(crate) fn value_count(&self) -> usize {
        self.crcs.len()
    }

    /// Copies a value to `target` and returns its CRC.
    pub(crate) fn copy(&self, index: usize, target: &mut [u8]) -> u32 {
        target.copy_from_slice(&self.bytes[index * self.value_size..][..self.value_size]);
        self.crcs[index]
    }
}

fn random_values(count: usize, value_size: usize, random_size: usize) -> Vec<u8> {
    let (mut bytes, mut state) = (vec![0; count * value_size], 0x9e37_79b9_7f4a_7c15);
    for value in bytes.chunks_exact_mut(value_size) {
        for word in value[..random_size].chunks_mut(8) {
            word.copy_from_slice(&next_random(&mut state).to_le_bytes()[..word.len()]);
        }
    }
    bytes
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::records::payload::{PayloadHeader, PayloadWriter};

    #[test]
    fn a_file_is_cut_into_values_that_pass_verification() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, [[b'a'; 40], [b'b'; 40], [b'c'; 40]].concat()).unwrap();
        let content = Content::File(file.path().to_owned());
        for stamp in [None, Some(5)] {
            // The last 20 bytes are less than a value.
            let pool = Arc::new(PayloadPool::new(&content, 50, stamp.is_some()).unwrap());
            let mut writer = PayloadWriter::with_stamp(7, 0, 50, stamp).with_pool(Some(pool));
            for (sequence, last) in (0..).zip(*b"bcb") {
                let value = writer.value(1, sequence);
                assert_eq!((value.len(), value[49]), (50, last));
                assert_eq!(PayloadHeader::read(value).unwrap().sequence, sequence);
            }
        }
        let error = PayloadPool::new(&content, 121, false).err().unwrap();
        assert!(error.to_string().contains("less than one value"), "{error}");
    }

    #[test]
    fn random_values_differ_and_end_in_zeros() {
        let bytes = random_values(2, 100, 61);
        assert_ne!(bytes[..61], bytes[100..161]);
        assert_eq!([&bytes[61..100], &bytes[161..]], [[0; 39]; 2]);
    }
}
