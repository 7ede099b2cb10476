//! The tagged fields of a Fetch request with which one broker measures another.
//!
//! Such a request has no partitions. Only a cluster that has finalized release 0.8.0 sends it.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::json_tag::JsonTag;
use crate::types::{DirectoryId, NodeId};

/// A request has a [`SpeedTest`]. The response has the microseconds that the broker needed for it,
/// or `null` if it could not run the test.
pub const TAG: JsonTag = JsonTag(10_103);

/// Bytes that only occupy the link.
const PADDING_TAG: i32 = 10_104;

/// The bytes that one test sends over a link, or writes to a disk.
pub const TEST_SIZE: usize = 256 << 10;

static ZEROS: [u8; TEST_SIZE / 2] = [0; TEST_SIZE / 2];

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SpeedTest {
    /// Respond at once. The sender measures the time.
    Link,
    /// Write to this log directory's disk and to that of its journals, and flush both.
    Disk(DirectoryId),
    /// Measure the link to this broker.
    LinkTo(NodeId),
}

impl SpeedTest {
    /// Returns the request's fields. `padding_size` is at most half of [`TEST_SIZE`].
    pub fn to_tags(self, padding_size: usize) -> BTreeMap<i32, Bytes> {
        let mut tags = TAG.write(&self);
        tags.insert(PADDING_TAG, Bytes::from_static(&ZEROS[..padding_size]));
        tags
    }
}
